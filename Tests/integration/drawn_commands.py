"""Commands for a router, drawn from what it says that there are (COMMAND DOCS, COMMAND INFO): what is added is drawn from then on."""

import random
import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

LIMITS = Path(__file__).resolve().parents[2] / "Sources/base/KVBase/Limits.swift"

#: Names that commands share, so that they meet: of tables and small hashes, and what no table may be called.
NAMES = [b"t", b"users", b"a:1", b"a:2", b"{cart}:1", b"{cart}:2", b"\xff\0 \r\n:", b"with space"]
WORDS = [b"k", b"l", b"m", b"1", b"41", b"v", b"", b"\xff\0\r\n", b"-0.5", b"f" * 200]
#: Numbers in the form that is asked for, and in others.
NUMBERS = [b"0", b"-1", b"4", b"100", b"9223372036854775807", b"9223372036854775808", b"-9223372036854775808", b"2147483648",
           b"4294967296", b"+1", b"01", b" 1", b"1.0", b"0x10", b"1e3", b"nan", "٣".encode(), b""]
#: By name of the argument: where only some words are right, and no answer shows them.
RIGHT = {
    b"age": [b"100ms", b"5s"], b"category": [b"read", b"hash"], b"command": [b"get", b"type"], b"type": [b"normal", b"string"],
    b"sequencer": [b"0000000000000001-00000000-00000001"], b"cursor": [b"0"], b"replicas": [b"1", b"3"], b"n": [b"3", b"4"],
}


def resp(arguments: list[bytes]) -> bytes:
    return b"*%d\r\n" % len(arguments) + b"".join(
        b"$%d\r\n%s\r\n" % (len(argument), argument) for argument in arguments)


def accepted_limits() -> dict[str, int]:
    """Every bound of what is accepted, by its name in the code."""
    text = LIMITS.read_text().partition("// MARK: Carriers")[0]
    found: dict[str, int] = {}
    for name, value in re.findall(r"static let (\w+) = (.+)", text):
        found[name] = eval(value, {"__builtins__": {}}, dict(found))
    return found


def fields(flat: list[Any]) -> dict[bytes, Any]:
    return dict(zip(flat[0::2], flat[1::2]))


@dataclass
class Argument:
    name: bytes
    type: bytes
    token: bytes | None
    is_optional: bool
    is_multiple: bool
    parts: list["Argument"]

    @classmethod
    def read(cls, told: list[Any]) -> "Argument":
        argument = fields(told)
        flags = argument.get(b"flags", [])
        return cls(argument[b"name"], argument[b"type"], argument.get(b"token"), b"optional" in flags, b"multiple" in flags,
                   [cls.read(part) for part in argument.get(b"arguments", [])])

    def tokens(self) -> Iterator[bytes]:
        if self.token:
            yield self.token
        for part in self.parts:
            yield from part.tokens()

    def draw(self, source: random.Random, wanted: bytes | None = None, times: int = 1) -> list[bytes]:
        """Its words. `wanted`: an option that has to be among them, if it is one of these. `times`: if it may be repeated."""
        if self.is_optional and wanted not in set(self.tokens()) and source.random() < 0.85:
            return []
        words = [self.token] if self.token else []
        for _ in range(times if self.is_multiple else 1):
            words += self._draw_once(source, wanted)
        return words

    def _draw_once(self, source: random.Random, wanted: bytes | None) -> list[bytes]:
        match self.type:
            case b"pure-token":
                return []
            case b"oneof":
                fitting = [part for part in self.parts if wanted in set(part.tokens())]
                return source.choice(fitting or self.parts).draw(source, wanted)
            case b"block":
                return [word for part in self.parts for word in part.draw(source, wanted)]
            case b"integer" | b"double":
                usual = RIGHT.get(self.name, [b"1", b"2", b"3"])
                return [source.choice(usual if source.random() < 0.8 else NUMBERS)]
            case b"pattern":
                return [source.choice([b"*", b"a:*", b"[a-", b"?", b"\\", b"*" * 30 + b"b"])]
            case b"string":
                return [source.choice(RIGHT.get(self.name, WORDS) if source.random() < 0.9 else NUMBERS)]
            case other:
                raise AssertionError(f"nobody knows what to write for a {other!r}: {self}")


@dataclass
class Command:
    #: `[b"client", b"id"]`
    path: list[bytes]
    summary: bytes
    arguments: list[Argument]
    arity: int
    is_write: bool
    keys: tuple[int, int, int]
    #: None: the command without any option.
    options: list[bytes | None] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.options = [None, *dict.fromkeys(token for argument in self.arguments for token in argument.tokens())]

    @property
    def name(self) -> str:
        return b" ".join(self.path).decode()

    @property
    def takes_many(self) -> bool:
        return any(argument.is_multiple for argument in self.arguments)

    @property
    def is_refused(self) -> bool:
        """It is there for its error."""
        return self.summary.startswith(b"not supported")

    def draw(self, source: random.Random, wanted: bytes | None = None, times: int | None = None) -> list[bytes]:
        words, times = [*self.path], times or source.randint(1, 3)
        for argument, following in zip(self.arguments, [*self.arguments[1:], None]):
            # It says how many come.
            counts = argument.name == b"count" and following is not None and following.is_multiple
            words += [b"%d" % times] if counts and source.random() < 0.9 else argument.draw(source, wanted, times)
        for place in self.names(words):
            words[place] = source.choice(NAMES)
        return words

    def names(self, words: list[bytes]) -> range:
        """Where names of keys and tables stand."""
        first, last, step = self.keys
        return range(first, min(len(words), (len(words) + last if last < 0 else last) + 1), step) if first else range(0)


class CommandTable:
    def __init__(self, ask: Callable[..., Any]) -> None:
        """`ask`: sends words, returns the answer, maps flat."""
        self.commands: list[Command] = []
        self._read(fields(ask(b"COMMAND", b"DOCS")), ask(b"COMMAND"))

    def _read(self, docs: dict[bytes, Any], infos: list[Any]) -> None:
        for name, arity, flags, first, last, step, *_, subcommands in infos:
            told = fields(docs[name])
            if subcommands:
                self._read(fields(told[b"subcommands"]), subcommands)
            # What only holds others together is an error without them.
            if not subcommands or int(arity) == -1:
                self.commands.append(Command(
                    name.split(b"|"), told[b"summary"], [Argument.read(one) for one in told[b"arguments"]], int(arity),
                    b"write" in flags, (int(first), int(last), int(step))))

    def named(self, words: list[bytes]) -> Command | None:
        path = [word.lower() for word in words[:2]]
        found = [one for one in self.commands if one.path == path[:len(one.path)]]
        return max(found, key=lambda one: len(one.path), default=None)
