"""Keeps the controller's automation out of tests that are not about it.

Several clusters share a few cores, so a healthy daemon can miss a sub-second timer, and a slow test can run into a
repair or an automatic split. By default a playground therefore gets relaxed timers, no disk syncs and no rules; the
markers in pytest.ini restore them. A fixture follows the markers of its own scope: a module's shared cluster follows
`pytestmark`. Clusters in network namespaces exist to test failure detection, and keep all but
gray failure and traffic detection.
"""

import os
import platform
from dataclasses import dataclass
from pathlib import Path

import pytest

#: The other rules start nothing unless a test lowers their thresholds.
RULES = ("repair", "split.hot", "rebalance")
#: A test that fails a node again and again would have to wait out its probation.
NO_GRAY_DETECTION = {"KVCONTROLLERD_GRAY_DETECTION": "off"}
#: Latency depends on the tests that run alongside, and findings about errors outlast a fault by seconds.
NO_TRAFFIC_DETECTION = {"KVCONTROLLERD_TRAFFIC_DETECTION": "off"}
#: Most tests of moves watch, pause or disturb a copy. Released controllers ignore the variable.
NO_HANDOVERS = {"KVCONTROLLERD_MOVES_HANDOVER": "off"}
#: A cluster's health must not depend on how full this machine's disk is.
NO_DISK_NOTICE = {"KVCONTROLLERD_DISK_NOTICE_PERCENT": "95"}
NO_SYNC = next(Path("/usr/lib").glob(f"{platform.machine()}-*/libeatmydata.so"), None)


@dataclass(frozen=True)
class Tuning:
    """The defaults are those of production, which scripts outside pytest get."""

    rules: tuple[str, ...] = RULES
    real_timers: bool = True
    real_syncs: bool = True
    gray_detection: bool = True
    traffic_detection: bool = True
    handovers: bool = True

    @property
    def environment(self) -> dict[str, str]:
        """Settings of the daemons."""
        settings = dict(NO_DISK_NOTICE)
        if not self.real_timers:
            # Below the routers' request timeout of 5 s. A killed node is still noticed at once, by its connection.
            settings["KVCONTROLLERD_NODE_SUSPECT_AFTER"] = "3s"
        # A sync waits for other tests' writes to the same disk, at times for a second.
        # Data is not lost without it: the page cache survives kill -9. `make sanitize` has a preload of its own.
        if not self.real_syncs and NO_SYNC and "LD_PRELOAD" not in os.environ:
            settings["LD_PRELOAD"] = str(NO_SYNC)
        if not self.gray_detection:
            settings |= NO_GRAY_DETECTION
        if not self.traffic_detection:
            settings |= NO_TRAFFIC_DETECTION
        if not self.handovers:
            settings |= NO_HANDOVERS
        if "repair" not in self.rules:
            # Postponed rather than off, which `kvctl doctor` would report.
            settings |= {"KVCONTROLLERD_REPAIR_AFTER": "10m", "KVCONTROLLERD_ILL_AFTER": "10m"}
        return settings

    @property
    def rules_to_disable(self) -> list[str]:
        """By `kvctl config set`: they have no daemon setting."""
        return [rule for rule in RULES if rule != "repair" and rule not in self.rules]


_stack = [Tuning()]


def current() -> Tuning:
    """For a cluster that the running test or fixture creates."""
    return _stack[-1]


def pytest_addoption(parser):
    parser.addoption("--untuned", action="store_true", help="treat every test as if it were marked shipped_defaults")
    parser.addoption("--copies", action="store_true", help="with --untuned: only tests marked handovers get those")


def _of(node) -> Tuning:
    handovers = node.get_closest_marker("handovers") is not None
    if node.get_closest_marker("shipped_defaults"):
        return Tuning()
    if node.config.getoption("untuned"):
        return Tuning(handovers=handovers or not node.config.getoption("copies"))
    gray_detection = node.get_closest_marker("gray_detection") is not None
    traffic_detection = node.get_closest_marker("traffic_detection") is not None
    if node.get_closest_marker("long"):
        return Tuning(gray_detection=gray_detection, traffic_detection=traffic_detection, handovers=handovers)
    rules = tuple(rule for marker in node.iter_markers("rules") for rule in marker.args or RULES)
    if unknown := set(rules) - set(RULES):
        raise ValueError(f"unknown rules {sorted(unknown)}; there are {', '.join(RULES)}")
    markers = {marker.name for marker in node.iter_markers()}
    real_timers = bool(markers & {"real_timers", "timing"})
    real_syncs = "real_syncs" in markers or (real_timers and bool(markers & {"fault", "extended"}))
    return Tuning(rules, real_timers, real_syncs, gray_detection, traffic_detection, handovers)


def _apply(node):
    _stack.append(_of(node))
    try:
        return (yield)
    finally:
        _stack.pop()


@pytest.hookimpl(wrapper=True)
def pytest_fixture_setup(request):
    return (yield from _apply(request.node))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item):
    return (yield from _apply(item))
