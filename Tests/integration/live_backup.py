"""Copies a metadata backup that a controller is still writing to."""

import contextlib
from pathlib import Path

from conftest import wait_for


def copy_backup(source: Path, target: Path) -> None:
    """Copies one complete listing. The controller may delete a superseded object before it is read."""
    def read_all() -> dict[str, bytes] | None:
        with contextlib.suppress(FileNotFoundError):
            return {path.name: path.read_bytes() for path in source.iterdir()}
        return None

    target.mkdir()
    for name, content in wait_for(read_all, what="a complete copy of the backup").items():
        (target / name).write_bytes(content)
