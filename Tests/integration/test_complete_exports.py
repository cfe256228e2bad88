"""An export has each key as it was at one instant, and an import refuses what is left of a truncated one."""

import contextlib
import csv
import json
import socket
import threading
import zipfile

import pytest
from conftest import run, wait_for
from fake_router import FakeRouter, array, bulk
from test_key_transfer import LATER, exported
from test_redis_import import redis_server, source

FAILURE, USAGE, REFUSED = 1, 2, 7


@pytest.fixture
def client(cluster):
    cluster.wait_until_risen()
    client = cluster.redis(db=7, timeout=60)
    yield client
    client.flushdb()


@contextlib.contextmanager
def repeating(step):
    """Calls `step` with 0, 1 and so on, from before the block until its end."""
    stop, steps = threading.Event(), []

    def work():
        while not stop.wait(0.001):
            step(len(steps))
            steps.append(None)

    thread = threading.Thread(target=work)
    thread.start()
    try:
        wait_for(lambda: steps, what="the first step")
        yield
        assert thread.is_alive()
    finally:
        stop.set()
        thread.join()


def export(cluster, pattern):
    result = cluster.kvctl("keys", "export", pattern, "--database", 7)
    assert result.returncode == 0, result.stderr
    return exported(result.stdout)


#: Of each type: Lua that adds the element `n`, Lua that removes it, and the numbers in a line of the export.
TYPES = {
    "list": ("redis.call('RPUSH', k, n)", "redis.call('LPOP', k)", lambda line: line["elements"]),
    "set": ("redis.call('SADD', k, n)", "redis.call('SREM', k, n)", lambda line: line["members"]),
    "zset": ("redis.call('ZADD', k, n, n)", "redis.call('ZREM', k, n)", lambda line: [one["member"] for one in line["members"]]),
    "hash": (f"redis.call('HSETEX', k, 'PXAT', {LATER} + n, 'FIELDS', 1, n, 'v')", "redis.call('HDEL', k, n)",
             lambda line: [one["field"] for one in line["fields"] if one["expires"] == LATER + int(one["field"])]),
    "stream": ("redis.call('XADD', k, n .. '-1', 'n', n)", "redis.call('XDEL', k, n .. '-1')",
               lambda line: [one["fields"][0]["value"] for one in line["entries"]]),
}


@pytest.mark.parametrize("kind", TYPES)
def test_a_busy_key_is_exported_as_it_was_at_one_instant(cluster, client, kind):
    """Each step replaces the lowest number by the next higher one, and records the lowest in the key's TTL."""
    add, remove, numbers = TYPES[kind]
    sizes = {"small": 20, "large": 2_000}
    for key, size in sizes.items():
        client.eval(f"local k = KEYS[1] for n = 0, {size} - 1 do {add} end", 1, key)
    script = (f"local k, n = KEYS[1], ARGV[1] + ARGV[2] {add} n = ARGV[1] + 0 {remove} "
              f"redis.call('PEXPIREAT', k, {LATER} + n + 1)")
    with repeating(lambda step: [client.eval(script, 1, key, step, size) for key, size in sizes.items()]):
        lines = export(cluster, "*")
    for key, size in sizes.items():
        own = [line for line in lines if line["key"] == key]
        lowest = own[0]["expires"] - LATER
        assert sorted(int(number) for line in own for number in numbers(line)) == list(range(lowest, lowest + size))


def test_numbers_beyond_those_of_lua_are_exact(cluster, client):
    client.set("far", "v", pxat=(1 << 62) + 1)
    assert export(cluster, "far")[0]["expires"] == (1 << 62) + 1


def raw_reply(stream):
    line = stream.readline()
    count = int(line[1:]) if line[:1] in b"*$" else -1
    if line[:1] == b"$" and count >= 0:
        return line + stream.read(count + 2)
    return line + b"".join(raw_reply(stream) for _ in range(count))


@pytest.mark.parametrize("changes", [False, True])
def test_a_key_too_large_for_one_reply_is_exported_only_if_it_rests(cluster, client, tmp_path, changes):
    """A relay overstates the length of the list, and can pop from it before each page."""
    client.rpush("huge", *range(2_000))
    file = tmp_path / "keys.jsonl"
    with socket.create_connection(("127.0.0.1", cluster.resp_port), timeout=60) as link, link.makefile("rb") as stream:
        def relay(words):
            if words[0] == b"EVAL_RO":
                return b":2000000\r\n"
            if words[0] == b"LRANGE" and changes:
                client.lpop("huge")
            link.sendall(array(map(bulk, words)))
            return raw_reply(stream)

        with FakeRouter(fault=relay) as router:
            result = run("kvctl", "keys", "export", "huge", file, "--database", 7, *router.flags)
    if changes:
        assert result.returncode == REFUSED and "'huge'" in result.stderr and not list(tmp_path.iterdir()), result
    else:
        assert result.returncode == 0, result
        assert [int(one) for line in exported(file.read_text()) for one in line["elements"]] == list(range(2_000))


def test_a_queue_that_is_consumed_fails_the_copy_from_redis(cluster, client, tmp_path):
    with redis_server(tmp_path) as port:
        old = source(port)
        old.rpush("jobs", *range(5_000))
        with repeating(lambda step: old.lmove("jobs", "jobs")):
            result = cluster.kvctl("database", "import", "--from", f"redis://127.0.0.1:{port}/1", "--database", 7)
    assert result.returncode == FAILURE and "'jobs'" in result.stdout, result


def test_a_queue_that_is_drained_during_verification_fails_the_copy_from_redis(cluster, client, tmp_path):
    """A job is taken between two pages of the copy, and the rest after the verification has read them."""
    names = []
    with (redis_server(tmp_path) as port,
          socket.create_connection(("127.0.0.1", port), timeout=60) as link, link.makefile("rb") as stream):
        old = source(port)
        old.rpush("jobs", *range(300))

        def relay(words):
            names.append(words[0])
            if names.count(b"SCAN") == 2 and words[0] == b"LRANGE" and words[2] != b"0":
                old.lpop("jobs")
            if names.count(b"SCAN") == 3 and words[0] == b"TIME":
                old.delete("jobs")
            link.sendall(array(map(bulk, words)))
            return raw_reply(stream)

        with FakeRouter(fault=relay) as relayed:
            result = cluster.kvctl("database", "import", "--from", f"redis://127.0.0.1:{relayed.port}/1", "--database", 7)
    assert b"250" not in client.lrange("jobs", 0, -1)
    assert result.returncode == FAILURE and "'jobs'" in result.stdout, result


@pytest.mark.parametrize("command", ["table", "keys"])
def test_a_record_is_exported_with_its_own_ttl(cluster, tmp_path, command):
    """A relay rewrites two records after they are listed, and before their expiry times are read."""
    cluster.wait_until_risen()
    client, table, file = cluster.redis(), f"rewritten-{command}", tmp_path / "out.jsonl"
    client.execute_command("KV.CREATE", table)
    client.hset(table, mapping=dict.fromkeys("abc", "old"))
    client.execute_command("HPEXPIREAT", table, LATER, "FIELDS", 2, "a", "c")
    writes = [("HSET", table, "a", "new"), ("HSETEX", table, "PXAT", LATER, "FIELDS", 1, "b", "new")]
    with socket.create_connection(("127.0.0.1", cluster.resp_port), timeout=60) as link, link.makefile("rb") as stream:
        def relay(words):
            while words[0] == b"HPEXPIRETIME" and writes:
                client.execute_command(*writes.pop())
            link.sendall(array(map(bulk, words)))
            return raw_reply(stream)

        with FakeRouter(fault=relay) as router:
            result = run("kvctl", command, "export", table, file, *router.flags)
    assert result.returncode == 0, result
    lines = [json.loads(line) for line in file.read_text().splitlines()[1:-1]]
    records = lines if command == "table" else lines[0]["fields"]
    assert [(one["value"], one.get("expires")) for one in records] == [("new", None), ("new", LATER), ("old", LATER)]


def test_a_truncated_key_file_writes_nothing(cluster, client, tmp_path):
    file = tmp_path / "keys.jsonl"
    client.mset({f"k{number}": number for number in range(1_000)})
    assert cluster.kvctl("keys", "export", "*", file, "--database", 7).returncode == 0
    assert file.stat().st_mode & 0o777 == 0o600
    file.write_text("".join(file.read_text().splitlines(keepends=True)[:400]))
    result = cluster.kvctl("keys", "import", file, "--database", 7, "--prefix", "copy-")
    assert result.returncode == FAILURE and "truncated" in result.stderr and not client.keys("copy-*"), result


@pytest.mark.parametrize("name", ["all.csv", "all.jsonl"])
def test_a_table_keeps_its_ttls_and_a_truncated_file_writes_nothing(cluster, tmp_path, name):
    cluster.wait_until_risen()
    client, file, origin, copy = cluster.redis(), tmp_path / name, f"whole-{name}", f"copy-{name}"
    for table in (origin, copy):
        client.execute_command("KV.CREATE", table)
    client.hset(origin, mapping={f"k{number:03}": number for number in range(700)})
    client.execute_command("HPEXPIREAT", origin, LATER, "FIELDS", 1, "k699")
    assert cluster.kvctl("table", "export", origin, file).returncode == 0
    assert file.stat().st_mode & 0o777 == 0o600
    lines = file.read_text().splitlines(keepends=True)
    rows = list(csv.DictReader(lines)) if name.endswith("csv") else [json.loads(line) for line in lines[1:-1]]
    assert {row["key"].encode(): row["value"].encode() for row in rows} == client.hgetall(origin)

    (tmp_path / "cut").write_text("".join(lines[:600]))
    result = cluster.kvctl("table", "import", copy, tmp_path / "cut")
    assert result.returncode == FAILURE and "truncated" in result.stderr and client.hlen(copy) == 0, result
    result = cluster.kvctl("table", "import", copy, file)
    assert result.returncode == 0 and not result.stderr, result
    assert client.execute_command("HPEXPIRETIME", copy, "FIELDS", 2, "k000", "k699") == [-1, LATER]


def test_the_encoding_is_named_and_never_guessed(tmp_path):
    file = tmp_path / "holidays.csv"
    file.write_bytes("日付,名称\n1/1,元日\n".encode("shift_jis"))
    with FakeRouter() as router:
        words = ["kvctl", "table", "import", "t", file, "--key", "日付", "--value", "名称", *router.flags]
        result = run(*words)
        assert result.returncode == FAILURE and "line 1" in result.stderr and "--encoding" in result.stderr, result
        assert run(*words, "--encoding", "klingon").returncode == USAGE
        assert run(*words, "--encoding", "Shift_JIS").returncode == 0
        assert router.records == {b"1/1": "元日".encode()}
        with zipfile.ZipFile(file, "w") as archive:
            archive.writestr("sheet1.xml", "")
        result = run(*words)
        assert result.returncode == FAILURE and "spreadsheet" in result.stderr, result
