"""What a few commands of Redis answer and do, for tests that draw commands. A value is None, bytes, a dict of fields, a list,
a frozenset, or a tuple with what was read of another type.
"""

import re

from drawn_commands import accepted_limits

#: Nobody knows: whatever it is counts as right.
ANY = object()
#: Errors, by their first word.
ERROR, WRONG_TYPE, TOO_LARGE = "ERR", "WRONGTYPE", "TOOLARGE"
VALUE_MAX, FIELDS_MAX = (accepted_limits()[name] for name in ("valueBytesMax", "commandFieldsMax"))
#: Of a set; docs/develop/collections.md.
MEMBER_MAX = 256 << 10


def number(count):
    return b"%d" % count


def add(value, amount):
    value, most = b"0" if value is None else value, 1 << 63
    if not re.fullmatch(rb"0|-?[1-9]\d{0,18}", value) or not re.fullmatch(rb"0|-?[1-9]\d{0,18}", amount):
        return ERROR, value
    total = int(value) + int(amount)
    return (number(total), number(total)) if -most <= total < most else (ERROR, value)


def hset(value, *pairs):
    fields = dict(zip(pairs[0::2], pairs[1::2]))
    return number(len(fields.keys() - (value or {}).keys())), (value or {}) | fields


def hdel(value, *names):
    left = {name: field for name, field in (value or {}).items() if name not in names}
    gone = len(value or {}) - len(left)
    # A table stays without its records, a small hash does not.
    return number(gone), (left or ANY) if gone else value


def push(left, value, right):
    after = [*reversed(left), *(value or []), *right]
    return number(len(after)), after


def change_set(value, change, members):
    before = value or frozenset()
    after = change(before, members)
    return number(abs(len(after) - len(before))), after or None


#: By name: the words that it has without options, and its answer with the value that is there then.
STRINGS = {
    "get": (2, lambda value: (value, value)),
    "getdel": (2, lambda value: (value, None)),
    "getset": (3, lambda value, new: (value, new)),
    "append": (3, lambda value, more: (number(len(value or b"") + len(more)), (value or b"") + more)),
    "strlen": (2, lambda value: (number(len(value or b"")), value)),
    "incr": (2, lambda value: add(value, b"1")),
    "decr": (2, lambda value: add(value, b"-1")),
    "incrby": (3, add),
}
HASHES = {
    "hget": (3, lambda value, name: ((value or {}).get(name), value)),
    "hmget": (-3, lambda value, *names: ([(value or {}).get(name) for name in names], value)),
    "hexists": (3, lambda value, name: (number(name in (value or {})), value)),
    "hstrlen": (3, lambda value, name: (number(len((value or {}).get(name, b""))), value)),
    "hlen": (2, lambda value: (number(len(value or {})), value)),
    "hset": (-4, hset),
    "hdel": (-3, hdel),
}
LISTS = {
    "llen": (2, lambda value: (number(len(value or [])), value)),
    "lpush": (-3, lambda value, *elements: push(elements, value, [])),
    "rpush": (-3, lambda value, *elements: push([], value, elements)),
}
SETS = {
    "scard": (2, lambda value: (number(len(value or ())), value)),
    "sismember": (3, lambda value, member: (number(member in (value or ())), value)),
    "sadd": (-3, lambda value, *members: change_set(value, frozenset.union, members)),
    "srem": (-3, lambda value, *members: change_set(value, frozenset.difference, members)),
}


def foresee(words, values):
    """The answer (of errors their first word) and the values that change, of a command that is known; else None."""
    name = words[0].lower().decode("latin-1")
    if len(words) < 2 or any(len(word) > VALUE_MAX for word in words) or values.get(words[1], ANY) is ANY:
        return None
    value = values[words[1]]
    if name == "set" and len(words) == 3 and not isinstance(value, dict):
        return b"OK", {words[1]: words[2]}
    for commands, kind in ((STRINGS, bytes), (HASHES, dict), (LISTS, list), (SETS, frozenset)):
        if name not in commands:
            continue
        count, act = commands[name]
        if len(words) != count if count > 0 else len(words) < -count or name == "hset" and len(words) % 2:
            return ERROR, {}
        if kind in (list, frozenset) and (len(words) > 2_000 or any(len(word) > MEMBER_MAX for word in words)):
            return None
        if (len(words) - 2) // (2 if name == "hset" else 1) > FIELDS_MAX:
            return TOO_LARGE, {}
        # Whether so much fits depends on what kind of hash it is.
        if sum(len(word) + 16 for word in words) > VALUE_MAX:
            return None
        # Arguments that are wrong whatever there is are so first.
        if value is not None and not isinstance(value, kind) and act(None, *words[2:])[0] != ERROR:
            return WRONG_TYPE, {}
        answer, after = act(value if isinstance(value, kind) else None, *words[2:])
        return answer, {} if after is value or answer == ERROR else {words[1]: after}
    return None
