"""Reads what Linux tells about the threads of a process, which may end at any time."""

from collections.abc import Iterator
from pathlib import Path


def thread_files(pid: int, *names: str) -> Iterator[list[str]]:
    """The content of these files for each thread, oldest first. A thread that ends meanwhile is left out."""
    for task in sorted(Path(f"/proc/{pid}/task").iterdir(), key=lambda path: int(path.name)):
        try:
            yield [(task / name).read_text() for name in names]
        except (FileNotFoundError, ProcessLookupError):
            continue
