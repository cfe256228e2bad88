"""The version and the format version of this source tree, and those of the releases in Tests/releases.txt."""

import re
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[3]
_RELEASES = [line.split() for line in (REPOSITORY / "Tests/releases.txt").read_text().splitlines()
             if line and not line.startswith("#")]

#: The commit of each release, oldest first.
COMMITS = {version: commit for version, commit, _ in _RELEASES}
#: The highest format version of each release.
FORMATS = {version: int(highest) for version, _, highest in _RELEASES}
FIRST, *_, LATEST = COMMITS
#: The lowest format version at which daemons run.
LOWEST_FORMAT = FORMATS[LATEST]


def _declared(pattern: str, file: str) -> list[str]:
    return re.findall(pattern, (REPOSITORY / "Sources/base/KVBase" / file).read_text())


[VERSION] = _declared(r'static let version = "(.+)"', "Product.swift")
HIGHEST_FORMAT = max(map(int, _declared(r"case \w+ = (\d+)", "FormatVersion.swift")))
