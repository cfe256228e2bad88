"""A model of a group of keys with a collection of every type, and random changes to it."""

import random
from collections.abc import Callable
from typing import Any, NamedTuple

Command = tuple[Any, ...]
#: Changes keep a collection near this many elements, which fill about 15 pages.
LENGTH = 40
#: The longest elements have a page of their own.
ELEMENT_BYTES = (20, 60, 100, 1_200)
#: Added to each value of a hash. In database 0, a hash gets pages only above 32 KiB.
HASH_PADDING = b"." * 900


class Contents(NamedTuple):
    """The value of each key of a group. Changes replace a value and never modify it."""

    list: tuple[bytes, ...] = ()
    set: frozenset[bytes] = frozenset()
    zset: dict[bytes, int] = {}  # noqa: RUF012
    hash: dict[bytes, bytes] = {}  # noqa: RUF012
    #: The value of the only field of each entry, by ID, in order.
    stream: dict[bytes, bytes] = {}  # noqa: RUF012
    #: The only field of a small hash, which `KV.GET` returns with its sequencer.
    receipt: bytes | None = None

    def __str__(self) -> str:
        return f"receipt {self.receipt!r}, " + ", ".join(f"{len(getattr(self, kind))} in the {kind}" for kind in TYPES)


TYPES = Contents._fields[:-1]


class Edit(NamedTuple):
    commands: list[Command]
    #: The right reply to each command, in RESP2.
    replies: list[Any]
    after: Contents


def _without(mapping: dict[bytes, Any], keys: list[bytes]) -> dict[bytes, Any]:
    return {key: value for key, value in mapping.items() if key not in keys}


def _pairs(flat: list[bytes]) -> list[tuple[bytes, bytes]]:
    return list(zip(flat[::2], flat[1::2], strict=True))


def _ranked(scores: dict[bytes, int]) -> list[bytes]:
    return sorted(scores, key=lambda member: (scores[member], member))


def read_commands(prefix: str) -> list[Command]:
    """They visit every page of a group, including both trees of the sorted set, and every stored length."""
    key = {kind: prefix + kind for kind in Contents._fields}
    return [("LRANGE", key["list"], 0, -1), ("SMEMBERS", key["set"]), ("ZRANGE", key["zset"], 0, -1, "WITHSCORES"),
            ("HGETALL", key["hash"]), ("XRANGE", key["stream"], "-", "+"), ("HGET", key["receipt"], "step"),
            ("ZSCAN", key["zset"], 0, "COUNT", 10_000),
            *((length, key[kind]) for length, kind in zip(("LLEN", "SCARD", "ZCARD", "HLEN", "XLEN"), TYPES, strict=True))]


def contents_from(replies: list[Any]) -> Contents:
    """Fails if a reply to `read_commands` is an error, or contradicts another."""
    errors = [str(reply) for reply in replies if isinstance(reply, Exception)]
    assert not errors, errors
    elements, members, ranked, fields, entries, receipt, (_, scanned), *lengths = replies
    contents = Contents(tuple(elements), frozenset(members), {member: int(score) for member, score in _pairs(ranked)},
                        dict(_pairs(fields)), {id: value for id, (_, value) in entries}, receipt)
    returned = [len(elements), len(members), len(ranked) // 2, len(fields) // 2, len(entries)]
    assert lengths == returned == [len(one) for one in contents[:-1]], f"lengths {lengths}, but {returned} were returned"
    assert sorted(_pairs(scanned)) == sorted(_pairs(ranked)), "ZSCAN and ZRANGE differ"
    assert ranked[::2] == _ranked(contents.zset), "ZRANGE is out of order"
    return contents


class Editor:
    """Draws edits of the keys that begin with `prefix`. Every element is new, and no collection becomes empty."""

    def __init__(self, prefix: str, generator: random.Random) -> None:
        self._prefix, self._generator, self._serial = prefix, generator, 0

    def fill(self) -> Edit:
        """Creates the collections."""
        return self._chain(Contents(), [lambda now, kind=kind: self._add(now, kind, LENGTH) for kind in TYPES])

    def ballast(self) -> Edit:
        """A list with three levels of pages, which makes its shard large enough to be copied in slices."""
        elements = tuple(b"%0200d" % number for number in range(1_500))
        return Edit([("RPUSH", self._prefix + "list", *elements)], [len(elements)], Contents(elements))

    def command(self, now: Contents) -> Edit:
        """One command."""
        kind, count = self._generator.choice(TYPES), self._generator.randint(1, 8)
        if self._generator.random() < 0.3:
            return self._update(now, kind)
        grows = len(getattr(now, kind)) < LENGTH + self._generator.randint(-10, 10)
        return (self._add if grows else self._remove)(now, kind, count)

    def transaction(self, now: Contents) -> Edit:
        """Several commands, with a new receipt at any position among them."""
        parts = self._generator.choices((self.command, self._rebuild, self._relocate), (20, 1, 1),
                                        k=self._generator.randint(2, 6))
        parts.insert(self._generator.randint(0, len(parts)), self._sign)
        return self._chain(now, parts)

    @staticmethod
    def _chain(now: Contents, parts: list[Callable[[Contents], Edit]]) -> Edit:
        whole = Edit([], [], now)
        for part in parts:
            edit = part(whole.after)
            whole = Edit(whole.commands + edit.commands, whole.replies + edit.replies, edit.after)
        return whole

    def _edit(self, now: Contents, kind: str, value: Any, reply: Any, name: str, *arguments: Any) -> Edit:
        return Edit([(name, self._prefix + kind, *arguments)], [reply], now._replace(**{kind: value}))

    def _element(self) -> bytes:
        self._serial += 1
        return (b"%d" % self._serial).ljust(self._generator.choice(ELEMENT_BYTES), b"x")

    def _sign(self, now: Contents) -> Edit:
        self._serial += 1
        receipt = b"%d" % self._serial
        return self._edit(now, "receipt", receipt, int(now.receipt is None), "HSET", "step", receipt)

    def _add(self, now: Contents, kind: str, count: int) -> Edit:
        if kind == "stream":
            # XADD takes one entry.
            return self._chain(now, [self._append_entry] * (count if count == LENGTH else 1))
        new = [self._element() for _ in range(count)]
        if kind == "list" and self._generator.random() < 0.5:
            return self._edit(now, kind, (*reversed(new), *now.list), len(now.list) + count, "LPUSH", *new)
        if kind == "list":
            return self._edit(now, kind, (*now.list, *new), len(now.list) + count, "RPUSH", *new)
        if kind == "set":
            return self._edit(now, kind, now.set | set(new), count, "SADD", *new)
        if kind == "zset":
            scores = {member: self._generator.randrange(100) for member in new}
            return self._edit(now, kind, now.zset | scores, count, "ZADD",
                              *(word for member, score in scores.items() for word in (score, member)))
        fields = {value[:20]: value + HASH_PADDING for value in new}
        return self._edit(now, kind, now.hash | fields, count, "HSET", *(word for pair in fields.items() for word in pair))

    def _append_entry(self, now: Contents) -> Edit:
        value = self._element()
        id = b"%d-1" % self._serial
        return self._edit(now, "stream", now.stream | {id: value}, id, "XADD", id, "field", value)

    def _remove(self, now: Contents, kind: str, count: int) -> Edit:
        is_at_the_front = self._generator.random() < 0.5
        if kind == "list" and is_at_the_front:
            return self._edit(now, kind, now.list[count:], list(now.list[:count]), "LPOP", count)
        if kind == "list":
            return self._edit(now, kind, now.list[:-count], b"OK", "LTRIM", 0, -count - 1)
        if kind == "zset" and is_at_the_front:
            return self._edit(now, kind, _without(now.zset, _ranked(now.zset)[:count]), count, "ZREMRANGEBYRANK", 0, count - 1)
        if kind == "stream" and is_at_the_front:
            kept = _without(now.stream, list(now.stream)[:count])
            return self._edit(now, kind, kept, count, "XTRIM", "MAXLEN", len(kept))
        old = getattr(now, kind)
        gone = self._generator.sample(sorted(old), count)
        name = {"set": "SREM", "zset": "ZREM", "hash": "HDEL", "stream": "XDEL"}[kind]
        return self._edit(now, kind, old - set(gone) if kind == "set" else _without(old, gone), count, name, *gone)

    def _update(self, now: Contents, kind: str) -> Edit:
        """Changes the middle of a collection, where its type allows that."""
        if kind == "list":
            index, new = self._generator.randrange(len(now.list)), self._element()
            return self._edit(now, kind, (*now.list[:index], new, *now.list[index + 1:]), b"OK", "LSET", index, new)
        if kind == "zset":
            member = self._generator.choice(sorted(now.zset))
            score = now.zset[member] + 7
            return self._edit(now, kind, now.zset | {member: score}, b"%d" % score, "ZINCRBY", 7, member)
        if kind == "hash":
            field, new = self._generator.choice(sorted(now.hash)), self._element() + HASH_PADDING
            return self._edit(now, kind, now.hash | {field: new}, 0, "HSET", field, new)
        return self._add(now, kind, 1)

    def _rebuild(self, now: Contents) -> Edit:
        """The pages of the deleted collection are removed in the background, beside those of the new one."""
        kind = self._generator.choice(TYPES)
        return self._chain(now, [lambda now: self._edit(now, kind, getattr(Contents(), kind), 1, "DEL"),
                                 lambda now: self._add(now, kind, LENGTH)])

    def _relocate(self, now: Contents) -> Edit:
        """The same elements end up in new pages."""
        key, copy = self._prefix + self._generator.choice(TYPES), self._prefix + "copy"
        return Edit([("COPY", key, copy), ("RENAME", copy, key)], [1, b"OK"], now)
