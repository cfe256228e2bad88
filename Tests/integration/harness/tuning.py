"""Keeps the controller's automation out of tests that are not about it.

Several clusters share a few cores, so a healthy daemon can miss a sub-second timer, and a slow test can run into a
repair or an automatic split. By default a playground therefore gets relaxed timers and no rules. The markers `rules`,
`real_timers`, `timing` and `long` restore production behavior. A fixture follows the markers of its own scope: a
module's shared cluster follows `pytestmark`.
"""

from dataclasses import dataclass

import pytest

#: The other rules start nothing unless a test lowers their thresholds.
RULES = ("repair", "split.hot", "rebalance")


@dataclass(frozen=True)
class Tuning:
    """The defaults are those of production, which scripts outside pytest get."""

    rules: tuple[str, ...] = RULES
    real_timers: bool = True

    @property
    def environment(self) -> dict[str, str]:
        """Settings of the daemons."""
        settings = {}
        if not self.real_timers:
            # Below the routers' request timeout of 5 s. A killed node is still noticed at once, by its connection.
            settings["KVCONTROLLERD_NODE_SUSPECT_AFTER"] = "3s"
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


def _of(node) -> Tuning:
    if node.get_closest_marker("long"):
        return Tuning()
    rules = tuple(rule for marker in node.iter_markers("rules") for rule in marker.args or RULES)
    if unknown := set(rules) - set(RULES):
        raise ValueError(f"unknown rules {sorted(unknown)}; there are {', '.join(RULES)}")
    return Tuning(rules, real_timers=any(map(node.get_closest_marker, ("real_timers", "timing"))))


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
