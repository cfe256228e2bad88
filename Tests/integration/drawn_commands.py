"""Commands for a router, drawn from what it says that there are (COMMAND DOCS, COMMAND INFO): what is added is drawn from then on."""

import hashlib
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
SCRIPTS = [b"return #ARGV", b"return KEYS[1] and redis.call('type', KEYS[1])", b"return KEYS[1] and redis.call('append', KEYS[1], 1)"]
INDEXES, SCORES = [b"0", b"1", b"-1"], [b"1", b"2", b"-0.5"]
#: The shortest timeout of a blocking pop, in seconds, and of XREAD, in milliseconds.
SHORT_SECONDS, SHORT_MILLISECONDS = b"0.001", b"1"
#: By name of the argument: where only some words are right, and no answer shows them.
RIGHT = {
    b"age": [b"100ms", b"5s"], b"category": [b"read", b"hash"], b"command": [b"get", b"type"], b"type": [b"normal", b"string"],
    b"sequencer": [b"0000000000000001-00000000-00000001"], b"cursor": [b"0"], b"replicas": [b"1", b"3"], b"n": [b"3", b"4"],
    b"bit": [b"0", b"1"], b"length": [b"0", b"2"], b"limit": [b"0", b"2"], b"threshold": [b"0", b"2"], b"rank": [b"1", b"-1"],
    b"score": SCORES, b"weight": SCORES, b"nosort": [b"nosort"], b"timeout": [SHORT_SECONDS], b"script": SCRIPTS,
    b"group": [b"k"],
    b"sha1": [hashlib.sha1(script).hexdigest().encode() for script in SCRIPTS],
    **{name: [*INDEXES, b"-", b"+"] for name in (b"start", b"stop", b"end")},
    **{name: [b"1", b"(2", b"-inf", b"-", b"+", b"[k"] for name in (b"min", b"max")},
}
#: By the beginning of a command's name: arguments that mean something else there.
RIGHT_IN = {
    b"bit": {b"type": [b"u8", b"i5", b"i64"], b"value": INDEXES, b"start": INDEXES, b"end": INDEXES},
    b"setbit": {b"value": [b"0", b"1"]},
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
    #: None: any word of its type.
    right: list[bytes] | None

    @classmethod
    def read(cls, told: list[Any], right: dict[bytes, list[bytes]]) -> "Argument":
        argument = fields(told)
        flags = argument.get(b"flags", [])
        return cls(argument[b"name"], argument[b"type"], argument.get(b"token"), b"optional" in flags, b"multiple" in flags,
                   [cls.read(part, right) for part in argument.get(b"arguments", [])], right.get(argument[b"name"]))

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
                usual = self.right or [b"1", b"2", b"3"]
                return [source.choice(usual if source.random() < 0.8 else NUMBERS)]
            case b"pattern":
                return [source.choice([b"*", b"a:*", b"[a-", b"?", b"\\", b"*" * 30 + b"b"])]
            case b"string":
                return [source.choice((self.right or WORDS) if source.random() < 0.9 else NUMBERS)]
            case other:
                raise AssertionError(f"nobody knows what to write for a {other!r}: {self}")


@dataclass
class Command:
    #: `[b"client", b"id"]`
    path: list[bytes]
    group: bytes
    summary: bytes
    arguments: list[Argument]
    arity: int
    is_write: bool
    keys: tuple[int, int, int]
    #: Its arguments determine where its keys are.
    has_movable_keys: bool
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
        return self.summary.startswith(b"not supported") or self.name == "script kill"

    @property
    def has_keys(self) -> bool:
        return bool(self.keys[0]) or self.has_movable_keys

    @property
    def is_subscription(self) -> bool:
        """It gets a confirmation for each name instead of one reply, and may restrict the connection."""
        return self.name.endswith("subscribe")

    def draw(self, source: random.Random, wanted: bytes | None = None, times: int | None = None) -> list[bytes]:
        drawn, times = [], times or source.randint(1, 3)
        for argument, following in zip(self.arguments, [*self.arguments[1:], None]):
            # It says how many come.
            counts = argument.name == b"count" and following is not None and following.is_multiple
            drawn.append([b"%d" % times] if counts and source.random() < 0.9 else argument.draw(source, wanted, times))
        if (index := self._index(b"numkeys")) is not None and source.random() < 0.9:
            drawn[index] = [b"%d" % len(drawn[index + 1])]
        words = [*self.path, *(word for part in drawn for word in part)]
        for place in self.names(words):
            words[place] = source.choice(NAMES)
        return self.with_short_timeout(words)

    def with_short_timeout(self, words: list[bytes]) -> list[bytes]:
        """Call again after changing the words of a command that may block."""
        index = self._index(b"timeout")
        if self.name in ("xread", "xreadgroup"):
            return [SHORT_MILLISECONDS if before == b"BLOCK" and word.isdigit() else word for before, word in zip([b"", *words], words)]
        if index is None or self.group not in (b"list", b"sorted-set") or len(words) < 2:
            return words
        place = 1 if index == 0 else len(words) - 1
        # The rest are invalid timeouts.
        is_number = re.search(rb"\d", words[place]) and words[place] not in (b"-1", b"-0.5")
        return [*words[:place], SHORT_SECONDS, *words[place + 1:]] if is_number else words

    def names(self, words: list[bytes]) -> list[int]:
        """Where names of keys, tables and channels stand."""
        first, last, step = self.keys
        fixed = range(first, min(len(words), (len(words) + last if last < 0 else last) + 1), step) if first else []
        return sorted({*fixed, *self._movable_names(words)})

    def _movable_names(self, words: list[bytes]) -> range:
        if (index := self._index(b"numkeys")) is not None:
            first = len(self.path) + index + 1
            count = int(words[first - 1]) if first <= len(words) and re.fullmatch(rb"[1-9]\d{0,8}", words[first - 1]) else 0
            return range(first, first + count) if first + count <= len(words) else range(0)
        if self.name == "bitop":
            return range(2, len(words))
        if self.name == "sort" and b"STORE" in words[:-1]:
            return range(words.index(b"STORE") + 1, words.index(b"STORE") + 2)
        if self.name in ("xread", "xreadgroup") and b"STREAMS" in words:
            first = words.index(b"STREAMS") + 1
            return range(first, (first + len(words)) // 2)
        return range(0)

    def _index(self, name: bytes) -> int | None:
        return next((index for index, argument in enumerate(self.arguments) if argument.name == name), None)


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
                right = RIGHT | next((own for start, own in RIGHT_IN.items() if name.startswith(start)), {})
                self.commands.append(Command(
                    name.split(b"|"), told[b"group"], told[b"summary"], [Argument.read(one, right) for one in told[b"arguments"]],
                    int(arity), b"write" in flags and told[b"group"] != b"pubsub", (int(first), int(last), int(step)),
                    b"movablekeys" in flags))

    def named(self, words: list[bytes]) -> Command | None:
        path = [word.lower() for word in words[:2]]
        found = [one for one in self.commands if one.path == path[:len(one.path)]]
        return max(found, key=lambda one: len(one.path), default=None)
