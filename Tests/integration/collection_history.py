"""The states that groups of collections went through, and so the states that a read or a restore may find."""

from collections.abc import Callable
from math import inf
from typing import NamedTuple

from collection_model import TYPES, Contents

#: Seconds by which the sequencers of two Raft groups may disagree about the order of writes, because clocks differ.
SKEW = 10


class Version(NamedTuple):
    contents: Contents
    #: When its write was sent and acknowledged. A write with an unknown outcome may take effect at any later time.
    start: float
    end: float = inf


class KeyGroup:
    """Keys with one hash tag and one writer. After a write with an unknown outcome, nobody writes them again."""

    def __init__(self, prefix: str) -> None:
        self.prefix = prefix
        self.versions = [Version(Contents(), -inf, -inf)]

    def check(self, found: Contents, start: float = inf, end: float = inf) -> None:
        """Fails unless the keys had these contents, all at once, at some time from `start` to `end`."""
        first = max(index for index, version in enumerate(self.versions) if version.end < start)
        possible = [version.contents for version in self.versions[first:] if version.start < end]
        if found in possible:
            return
        # For each key, the versions in which it had the value that was found.
        origins = {kind: [index for index, version in enumerate(self.versions) if getattr(version.contents, kind) == value]
                   for kind, value in zip((*TYPES, "receipt"), found, strict=True)}
        spans = {kind: f"{indices[0]}..{indices[-1]}" if indices else "never" for kind, indices in origins.items()}
        raise AssertionError(f"{self.prefix}* has {found}, but must be one of the versions "
                             f"{first}..{first + len(possible) - 1}; its keys are as in {spans}")


class RecoveryPoint(NamedTuple):
    """The sequencer of one record that a transaction wrote."""

    history: "History"
    sequencer: str
    group: KeyGroup
    version: Version


class History:
    """Of one database."""

    def __init__(self, database: int, is_sharded: bool) -> None:
        self.database, self.is_sharded = database, is_sharded
        self.table = f"_db{database}" if database else "_keys"
        self.groups: list[KeyGroup] = []
        self.points: list[RecoveryPoint] = []

    def check(self, read: Callable[[str], Contents], point: RecoveryPoint | None = None) -> list[Contents]:
        """Compares what `read` finds under each prefix with the present, or with a recovery point. Returns it."""
        found = [read(group.prefix) for group in self.groups]
        for group, contents in zip(self.groups, found, strict=True):
            if point is None:
                group.check(contents)
            elif group is point.group:
                # The whole transaction, and nothing after it.
                group.check(contents, point.version.end + 1e-9, point.version.end)
            else:
                margin = SKEW if self.is_sharded else 0
                group.check(contents, point.version.start - margin, point.version.end + margin)
        return found
