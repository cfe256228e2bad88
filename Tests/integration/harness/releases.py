"""Released versions, for compatibility and mixed-version tests. Tests/releases.txt lists them."""

import os
import subprocess
from pathlib import Path

import pytest

from harness.shared import made_once
from harness.skips import ExpectedSkip
from harness.versions import COMMITS, FIRST, LATEST, REPOSITORY

#: Published packages and the data that they stored, in one directory per commit. Optional.
ARCHIVE = Path(os.environ.get("RELEASED", REPOSITORY.parent / "shared/released"))
#: Where `make released` puts the packages that it builds from git history.
BUILT = REPOSITORY / ".build/released"


def packages_of(version: str) -> list[Path]:
    """Empty if they are not on this machine."""
    commit = COMMITS[version]
    return sorted((ARCHIVE / commit).glob("*.deb")) or sorted((BUILT / commit).glob("*.deb"))


def require_release(version: str) -> None:
    if not packages_of(version):
        raise ExpectedSkip(f"no packages of release {version}: `make released` builds them from git history")


def _unpacked(version: str, factory: pytest.TempPathFactory) -> Path:
    require_release(version)

    def unpack(directory: Path) -> None:
        for package in packages_of(version):
            subprocess.run(["dpkg-deb", "-x", package, directory], check=True)
        # kvctl looks for the daemons beside itself.
        (directory / "programs").mkdir()
        for program in [*directory.glob("usr/bin/*"), *directory.glob("usr/sbin/*")]:
            program.rename(directory / "programs" / program.name)
    return made_once(version, factory, unpack)


def programs_of(version: str, factory: pytest.TempPathFactory) -> Path:
    """The directory of a release's programs."""
    return _unpacked(version, factory) / "programs"


@pytest.fixture(params=COMMITS)
def released(request, tmp_path_factory):
    """Each release in turn: its unpacked packages, in a directory named after the version, with `programs` in it."""
    return _unpacked(request.param, tmp_path_factory)


@pytest.fixture
def first_release(tmp_path_factory):
    """As `released`, for tests of what only the first release stored."""
    return _unpacked(FIRST, tmp_path_factory)


@pytest.fixture
def latest_release(tmp_path_factory):
    """As `released`, for mixed clusters, rolling upgrades and rollbacks, which only the latest release takes part in."""
    return _unpacked(LATEST, tmp_path_factory)
