"""Consumer groups: random commands against a redis-server, and copies from it, through a file and from the backup."""

import random
import socket

import pytest
import redis
from test_key_transfer import backed_up, exported, keys, now
from test_redis_import import load, redis_server

KEYS, GROUPS, CONSUMERS = ["{s}1", "{s}2"], ["g", "group"], ["a", "ab", "b" * 150]
#: Fields that depend on the clock, or on how Redis stores a stream. Redis 7.0 only estimates the lag.
VARYING = (b"idle", b"seen-time", b"lag", b"radix-tree-keys", b"radix-tree-nodes")
#: The times that Redis 7.2 has added. They are -1 for a consumer that was never active.
ACTIVITY = (b"inactive", b"active-time")
ODD_WORDS = ["$", ">", "-", "+", "(1", "x", "-1", "0", "COUNT", "FORCE", "IDLE", "STREAMS", "NOACK", "18446744073709551615"]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    yield from backed_up(tmp_path_factory.mktemp("groups"))


@pytest.fixture
def port(tmp_path):
    with redis_server(tmp_path) as port:
        yield port


def read_reply(stream):
    """Keeps the type of each aggregate and null, as the first element of a list."""
    line = stream.readline().rstrip(b"\r\n")
    kind, rest = line[:1], line[1:]
    if kind == b"$" and rest != b"-1":
        return stream.read(int(rest) + 2)[:-2]
    if kind in b"*%" and rest != b"-1":
        return [kind, *(read_reply(stream) for _ in range(int(rest) * (2 if kind == b"%" else 1)))]
    return line


def converse(port, commands):
    with socket.create_connection(("127.0.0.1", port), timeout=60) as connection, connection.makefile("rb") as stream:
        connection.sendall("".join(" ".join(words) + "\r\n" for words in commands).encode())
        return [read_reply(stream) for _ in commands]


def parse_id(text):
    return [int(part) for part in text.split(b"-")]


def bridge_to_7_2(reference, words):
    """Before a read or claim that will succeed, makes the changes in Redis 7.0 that the command itself makes in 7.2."""
    if words[0] != "XREADGROUP":
        reference.xgroup_createconsumer(*words[1:4])
        return
    streams = words[words.index("STREAMS", 4) + 1:]
    for key, start in zip(streams[:len(streams) // 2], streams[len(streams) // 2:], strict=True):
        reference.xgroup_createconsumer(key, *words[2:4])
        [last] = [group["last-delivered-id"] for group in reference.xinfo_groups(key) if group["name"] == words[2].encode()]
        if start != ">" or not reference.xrange(key, b"(" + last, count=1):
            continue
        # The count of read entries is derived anew if the group has missed a trimmed or deleted one.
        stream = reference.xinfo_stream(key)
        if parse_id(last) < parse_id(stream["first-entry"][0]) or parse_id(last) <= parse_id(stream["max-deleted-entry-id"]):
            reference.execute_command("XGROUP", "SETID", key, words[2], last, "ENTRIESREAD", -1)


def converse_with_7_0(port, commands, found):
    """The replies of Redis 7.0, bridged to those of 7.2. `found` tells which commands succeed, and is compared later."""
    reference, replies = redis.Redis("127.0.0.1", port, db=1), []
    with socket.create_connection(("127.0.0.1", port), timeout=60) as connection, connection.makefile("rb") as stream:
        for words, ours in zip(commands, found, strict=True):
            if words[0] in ("XREADGROUP", "XCLAIM", "XAUTOCLAIM") and ours[:1] != b"-":
                bridge_to_7_2(reference, words)
            connection.sendall((" ".join(words) + "\r\n").encode())
            reply = read_reply(stream)
            if reply[:21] == b"-ERR Unbalanced XREAD":
                reply = reply.replace(b"XREAD", b"'xreadgroup'").replace(b"'$'", b"'>'")
            replies.append(reply)
    return replies


def without_activity(reply):
    if not isinstance(reply, list):
        return reply
    return [without_activity(part) for before, part in zip([None, *reply], reply, strict=False)
            if part not in ACTIVITY and before not in ACTIVITY]


def without_times(reply):
    if not isinstance(reply, list):
        return reply
    parts = [b"?" if before in VARYING or before in ACTIVITY and part != b":-1" else without_times(part)
             for before, part in zip([None, *reply], reply, strict=False)]
    # A pending entry is an ID, perhaps a consumer, a time and a count.
    if parts[0] == b"*" and len(parts) in (4, 5) and all(isinstance(part, bytes) and part[:1] == b":" for part in parts[-2:]):
        parts[-2] = b"?"
    return parts


def draw_commands(generator, count):
    added = dict.fromkeys(KEYS, 0)
    choose = generator.choice

    def maybe(*words):
        return list(words) if generator.random() < 0.3 else []

    for _ in range(count):
        key, group, consumer, limit = choose(KEYS), choose(GROUPS), choose(CONSUMERS), generator.randint(0, 8)
        ids = [f"{max(0, added[key] + generator.randint(-30, 2))}-1" for _ in range(4)]
        start, several = choose(["-", "0", ids[0], "(" + ids[0]]), ids[:generator.randint(1, 4)]
        read = ["XREADGROUP", "GROUP", group, consumer, *maybe("COUNT", limit), *maybe("NOACK"), "STREAMS"]
        weights, forms = zip(
            (30, ["XADD", key, f"{added[key] + 1}-1", "f", "v" * choose([1, 200])]),
            (3, ["XDEL", key, ids[0]]),
            (1, ["XTRIM", key, "MAXLEN", choose([0, 10, 40])]),
            (0.2, ["DEL", key]),
            (4, ["XGROUP", "CREATE", key, group, choose(["0", "$", ids[0]]), *maybe("MKSTREAM"), *maybe("ENTRIESREAD", limit - 1)]),
            (2, ["XGROUP", "SETID", key, group, choose(["0", "$", ids[0]]), *maybe("ENTRIESREAD", limit - 1)]),
            (0.5, ["XGROUP", "DESTROY", key, group]),
            (2, ["XGROUP", choose(["CREATECONSUMER", "DELCONSUMER"]), key, group, consumer]),
            (12, [*read, key, ">"]),
            (4, [*read, key, choose(["0", ids[0]])]),
            (3, [*read, key, choose(KEYS), choose([">", "0"]), ">"]),
            (6, ["XACK", key, group, *several]),
            (3, ["XPENDING", key, group]),
            (5, ["XPENDING", key, group, *maybe("IDLE", choose([0, 10**7])), start, choose(["+", ids[1]]), limit, *maybe(consumer)]),
            (7, ["XCLAIM", key, group, consumer, choose([0, 0, 10**7]), *several, *maybe("IDLE", choose([5, 10**8])),
                 *maybe("TIME", choose([-5, 10**15, 1000])), *maybe("RETRYCOUNT", limit - 1), *maybe("FORCE"),
                 *maybe("JUSTID"), *maybe("LASTID", ids[3])]),
            (5, ["XAUTOCLAIM", key, group, consumer, choose([0, 10**7]), start, *maybe("COUNT", limit), *maybe("JUSTID")]),
            (6, ["XINFO", "GROUPS", key]),
            (2, ["XINFO", "CONSUMERS", key, group]),
            (2, ["XINFO", "STREAM", key, *choose([[], ["FULL"], ["FULL", "COUNT", limit]])]),
            strict=True)
        words = [str(word) for word in generator.choices(forms, weights)[0]]
        if words[0] == "XADD":
            added[key] += 1
        elif len(words) > 3 and words[0] != "XTRIM" and generator.random() < 0.12:
            place = generator.randrange(3, len(words))
            words[place:place + generator.randint(0, 1)] = choose([[], [choose(ODD_WORDS)]])
        yield words
        if words[:2] == ["XINFO", "GROUPS"]:
            yield ["XRANGE", key, "-", "+"]


def check_lags(groups, entries):
    """Compares a reply to XINFO GROUPS with the entries of its stream."""
    for group in groups[1:]:
        fields = dict(zip(group[1::2], group[2::2], strict=True))
        assert fields[b"lag"] == b":%d" % sum(parse_id(entry[1]) > parse_id(fields[b"last-delivered-id"]) for entry in entries[1:])


@pytest.mark.parametrize("seed,protocol", [(1, 2), (2, 3)])
def test_random_commands_get_the_replies_of_redis(cluster, port, seed, protocol):
    # A small minimum idle time would make the replies depend on the clock.
    commands = [words for words in draw_commands(random.Random(seed), 3_000)
                if words[0] not in ("XCLAIM", "XAUTOCLAIM") or not words[4].isdigit() or not 0 < int(words[4]) < 10**7]
    setup = [["HELLO", str(protocol)], ["SELECT", "1"], ["DEL", *KEYS]]
    router = cluster.redis().connection_pool.connection_kwargs["port"]
    found = converse(router, setup + commands)
    if redis.Redis("127.0.0.1", port).info()["redis_version"].startswith("7.0."):
        expected, found = converse_with_7_0(port, setup + commands, found), without_activity(found)
    else:
        expected = converse(port, setup + commands)
    expected, found = expected[len(setup):], found[len(setup):]
    for number, words in enumerate(commands):
        assert without_times(found[number]) == without_times(expected[number]), (number, " ".join(words))
        if words[:2] == ["XINFO", "GROUPS"] and isinstance(found[number], list):
            check_lags(found[number], expected[number + 1])
    assert sum(isinstance(reply, list) for reply in found) > 1_000


def groups(client, key):
    """The groups with their consumers and pending entries. Idle times are in minutes."""
    found = {}
    for group in client.xinfo_groups(key):
        name = group["name"]
        # Redis 7.0 does not know it after a deletion.
        if group["lag"] is None:
            group["lag"] = len(client.xrange(key, b"(" + group["last-delivered-id"]))
        found[name] = (
            group, [(one["name"], one["pending"]) for one in client.xinfo_consumers(key, name)],
            [(one["message_id"], one["consumer"], one["times_delivered"], one["time_since_delivered"] // 600_000)
             for one in client.xpending_range(key, name, "-", "+", 10_000)])
    return found, client.xrange(key)


def test_groups_are_imported_exported_and_restored(cluster, port, tmp_path):
    old, client = redis.Redis("127.0.0.1", port, db=2), cluster.redis(db=2)
    old.xgroup_create("empty", b"\xff", mkstream=True)
    for name in ("readers", "idle"):
        old.xgroup_create("jobs", name, mkstream=True)
    old.xgroup_createconsumer("jobs", "readers", "spare")
    for number in range(1, 701):
        old.xadd("jobs", {"n": number}, id=f"{number}-0")
    old.xreadgroup("readers", "ann", {"jobs": ">"}, count=650)
    old.xclaim("jobs", "readers", "bob", 0, ["7-0"], idle=3_600_000, retrycount=5)
    # It stays pending.
    old.xdel("jobs", "8-0")
    expected = [groups(old, key) for key in ("empty", "jobs")]

    [done] = load(cluster, port)["databases"]
    assert (done["verified"], done["obstacles"]) == (2, [])
    file, moment = tmp_path / "keys.jsonl", now(cluster)
    keys(cluster, "export", "*", file, "--database", 2)
    assert all(entry["type"] == "stream" for entry in exported(file.read_text()))
    keys(cluster, "import", file, "--database", 2, "--prefix", "file:")
    keys(cluster, "restore", "*", "--database", 2, "--at", moment, "--prefix", "backup:")
    for prefix in ("", "file:", "backup:"):
        assert [groups(client, prefix + key) for key in ("empty", "jobs")] == expected, prefix
