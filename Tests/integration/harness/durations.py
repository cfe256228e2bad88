"""How long tests take. Each run writes a JUnit report; `make durations` runs this file on those reports.

The figures order the tests and balance the parts. Stale ones do no harm, but all parts of a run must use the same.
"""

import functools
import json
import sys
from pathlib import Path
from xml.etree import ElementTree

FILE = Path(__file__).with_name("durations.json")
#: Seconds. Shorter tests are not listed.
LISTED_FROM = 5
UNLISTED = 0.5


def key(nodeid: str) -> str:
    """Without the group that pytest-xdist appends."""
    return nodeid.partition("@shared-")[0]


@functools.cache
def _recorded() -> dict[str, int]:
    return json.loads(FILE.read_text())


def expected(nodeid: str) -> float:
    """Seconds, including setup and teardown."""
    return _recorded().get(key(nodeid), UNLISTED)


def update(reports: list[Path]) -> None:
    seconds = dict(_recorded())
    for report in sorted(reports, key=lambda path: path.stat().st_mtime):
        for case in ElementTree.parse(report).iter("testcase"):
            if not any(child.tag in ("failure", "error", "skipped") for child in case):
                seconds[key(f"{case.get('classname')}.py::{case.get('name')}")] = round(float(case.get("time")))
    listed = {test: took for test, took in seconds.items() if took >= LISTED_FROM}
    FILE.write_text(json.dumps(listed, indent=0, sort_keys=True) + "\n")


if __name__ == "__main__":
    update([Path(argument) for argument in sys.argv[1:]])
