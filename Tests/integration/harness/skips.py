"""With CI=true a skipped test fails, unless it lacks something that `make test` cannot install."""

import functools
import os
import subprocess

import pytest


class ExpectedSkip(pytest.skip.Exception):
    """For missing privileges, cores or releases. The summary of the run lists the reason."""


@functools.cache
def is_privileged() -> bool:
    """False for ordinary users, and for root in an unprivileged container."""
    probe = ["unshare", "--mount", "--net", "true"]
    return os.geteuid() == 0 and subprocess.run(probe, capture_output=True, check=False).returncode == 0


def require_privileges() -> None:
    if not is_privileged():
        raise ExpectedSkip("needs root with the right to create mount and network namespaces")


def _fail_in_ci(report) -> None:
    if report.skipped and not hasattr(report, "wasxfail") and os.environ.get("CI") == "true":
        report.outcome = "failed"
        report.longrepr = f"unexpected skip with CI=true: {report.longrepr[2]}"


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(call):
    report = yield
    if not (call.excinfo and call.excinfo.errisinstance(ExpectedSkip)):
        _fail_in_ci(report)
    return report


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report():
    report = yield
    _fail_in_ci(report)
    return report
