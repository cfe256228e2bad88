"""Decides which tests run in which tier, part and worker, and in which order.

Tests of one file that share a module fixture form a unit, which one worker runs in file order. Every other test is a
unit of its own. Long units start first, so that no worker is left with one at the end.
"""

import argparse
import gc
import os
import re
import subprocess
from collections import defaultdict

import pytest

from harness import durations


def _part(text: str) -> tuple[int, int]:
    match = re.fullmatch(r"(\d+)/(\d{1,3})", text)
    if not match or not 1 <= int(match[1]) <= int(match[2]):
        raise argparse.ArgumentTypeError(f"'{text}' is not k/n with 1 <= k <= n < 1000")
    return int(match[1]), int(match[2])


def pytest_addoption(parser):
    parser.addoption("--part", type=_part, default=(1, 1), metavar="k/n",
                     help="divide the selected tests into n parts of about equal duration, and run part k")


def pytest_configure(config):
    # Linux shares the CPU among sessions, and each daemon has its own. In a common session, all workers together
    # would get one daemon's share, and the client threads of one test would starve the other tests.
    if hasattr(config, "workerinput"):
        # This shell stays behind in the terminal's session, and passes Ctrl-C on.
        relay = subprocess.Popen(["sh", "-c", "trap 'kill -INT $PPID' INT TERM HUP; read _"], stdin=subprocess.PIPE)
        config.add_cleanup(relay.stdin.close)
        os.setsid()


@pytest.hookimpl(wrapper=True)
def pytest_collection():
    """What is collected lives until the end. Each full garbage collection would scan it, and stop all client threads."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()


def divide(seconds: dict[str, float], count: int) -> list[list[str]]:
    """Puts each unit into exactly one part, longest first. The result depends on the arguments alone."""
    parts, totals = [[] for _ in range(count)], [0.0] * count
    for unit in sorted(seconds, key=lambda unit: (-seconds[unit], unit)):
        shortest = totals.index(min(totals))
        parts[shortest].append(unit)
        totals[shortest] += seconds[unit]
    return parts


def _mark(item) -> None:
    for marker in item.iter_markers("extended_cases"):
        if item.callspec.id in marker.args:
            item.add_marker("extended")
    if any(definitions[-1].scope == "module" for definitions in item._fixtureinfo.name2fixturedefs.values()):
        item.add_marker("shares_fixtures")
    if item.get_closest_marker("shares_fixtures"):
        item.add_marker(pytest.mark.xdist_group("shared-" + item.path.stem.removeprefix("test_")))


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(config, items):
    for item in items:
        _mark(item)
    # -m and -k select here.
    yield
    units = defaultdict(list)
    for item in items:
        units[item.path.name if item.get_closest_marker("shares_fixtures") else durations.key(item.nodeid)].append(item)
    number, count = config.getoption("part")
    seconds = {unit: sum(durations.expected(item.nodeid) for item in tests) for unit, tests in units.items()}
    items[:] = [item for unit in divide(seconds, count)[number - 1] for item in units.pop(unit)]
    config.hook.pytest_deselected(items=[item for tests in units.values() for item in tests])


def pytest_sessionfinish(session, exitstatus):
    # There may be more parts than tests.
    if exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED and session.config.getoption("part")[1] > 1:
        session.exitstatus = pytest.ExitCode.OK
