"""Additions to pytest-timeout."""

import pytest

#: Seconds, for tests marked `long`. The others have the `timeout` of pytest.ini.
LONG_TIMEOUT = 1_800
_TIMER = pytest.StashKey[tuple]()


def pytest_itemcollected(item):
    if item.get_closest_marker("long") and item.config.getoption("timeout") is None:
        item.add_marker(pytest.mark.timeout(LONG_TIMEOUT))


@pytest.hookimpl(wrapper=True)
def pytest_exception_interact(node):
    """pytest-timeout stops its timer at a failure, for debuggers. The teardown that follows needs one too."""
    yield
    if settings := node.stash.get(_TIMER, None):
        node.config.hook.pytest_timeout_set_timer(item=node, settings=settings)


@pytest.hookimpl(tryfirst=True)
def pytest_timeout_set_timer(item, settings):
    item.stash[_TIMER] = settings
