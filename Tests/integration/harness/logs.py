"""Adds the end of each daemon's log to the report of a test that failed or timed out."""

import re
from collections.abc import Iterable
from pathlib import Path

import pytest

LINES = 25
#: Segments of the replication log have the same suffix.
SEGMENT = re.compile(r"[0-9a-f]{16}\.log")
_STARTED = pytest.StashKey[float]()


def tails(logs: Iterable[Path], lines: int = LINES) -> str:
    parts = []
    for log in sorted(logs):
        with log.open("rb") as file:
            file.seek(max(0, log.stat().st_size - (256 << 10)))
            parts += [f"--- {log}", *file.read().decode(errors="replace").splitlines()[-lines:]]
    return "\n".join(parts)


def _logs_in(directory: Path) -> set[Path]:
    # Bounded depth: further down are the engines' files and the file systems of containers.
    found = (log for pattern in ("*.log", "*/*.log", "*/logs/*.log") for log in directory.glob(pattern))
    return {log for log in found if log.is_file() and not SEGMENT.fullmatch(log.name)}


def _directories(item) -> set[Path]:
    """The test's own, those of its fixtures, and those of a shared fixture whose setup did not finish."""
    values = item.funcargs or {}
    named = [values.get("tmp_path"), *(getattr(value, "directory", None) for value in values.values())]
    created = [path for path in item.config._tmp_path_factory.getbasetemp().iterdir()
               if not path.is_symlink() and path.stat().st_mtime >= item.stash[_STARTED] - 0.05]
    return {path for path in named + created if isinstance(path, Path)}


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item, call):
    report = yield
    item.stash.setdefault(_STARTED, call.start)
    if report.failed:
        try:
            text = tails(set().union(*map(_logs_in, _directories(item))))
        except OSError as error:
            text = f"cannot be read: {error}"
        if text:
            report.sections.append(("daemon logs", text))
    return report
