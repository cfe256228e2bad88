"""kvctl database import --from, with a redis-server as the source; and lists, sets, sorted sets and streams in kvctl keys."""

import contextlib
import json
import shutil
import subprocess

import pytest
import redis
from conftest import free_port, wait_for
from test_key_transfer import BINARY, LATER, MARKER, backed_up, counts, exported, keys, lines, now

FAILURE, USAGE, UNREACHABLE, UNAUTHENTICATED, UNHEALTHY, REFUSED = 1, 2, 3, 4, 5, 7
PASSWORD = "p@ss/w:rd"
SHARDED = 15


@contextlib.contextmanager
def redis_server(directory, *settings):
    assert shutil.which("redis-server"), "Debian's package redis-server is missing: make deps"
    port = free_port()
    line = ["redis-server", "--bind", "127.0.0.1", "--port", port, "--save", "", "--dir", directory, *settings]
    with subprocess.Popen([str(word) for word in line], stdout=subprocess.DEVNULL) as process:
        try:
            wait_for(redis.Redis("127.0.0.1", port).ping, what="redis-server")
            yield port
        finally:
            process.kill()


@pytest.fixture
def port(tmp_path):
    with redis_server(tmp_path) as port:
        yield port


@pytest.fixture(scope="module")
def shared_cluster(tmp_path_factory):
    for cluster in backed_up(tmp_path_factory.mktemp("import")):
        assert cluster.kvctl("database", "create", SHARDED, "--sharded", "--shards", 4).returncode == 0
        yield cluster


@pytest.fixture
def cluster(shared_cluster):
    yield shared_cluster
    for number in (0, 1, 2, SHARDED):
        client = shared_cluster.redis(db=number)
        for key in client.keys("*"):
            client.delete(key)


def source(port, database=1):
    return redis.Redis("127.0.0.1", port, db=database)


def load(cluster, port, *flags, path="", code=0):
    result = cluster.kvctl("database", "import", "--from", f"redis://127.0.0.1:{port}{path}", *flags, "-o", "json")
    assert result.returncode == code, result
    return json.loads(result.stdout)


def findings(groups):
    return sorted((group["code"], key) for group in groups for key in group["examples"])


def stream(client, key):
    entries, start = [], "-"
    while page := client.xrange(key, start, count=500):
        entries += page
        start = b"(" + page[-1][0]
    return entries


def state(client):
    readers = {
        b"string": client.get, b"hash": lambda key: dict(client.hscan_iter(key, count=500)),
        b"list": lambda key: client.lrange(key, 0, -1), b"set": client.smembers,
        b"zset": lambda key: client.zrange(key, 0, -1, withscores=True), b"stream": lambda key: stream(client, key)}
    return {key: (readers[client.type(key)](key), client.pexpiretime(key)) for key in client.keys("*")}


def assert_equal(client, expected):
    found = state(client)
    assert [key for key in found | expected if found.get(key) != expected.get(key)] == []


def fill_plain(client):
    client.mset({f"s:{number}": number for number in range(300)} | {"": ""})
    client.set(BINARY, BINARY, pxat=LATER)
    client.hset("h:small", mapping={"name": "Ann", "": "", BINARY: BINARY})
    client.hset("h:wide", mapping={number: number for number in range(1200)})
    client.pexpireat("h:wide", LATER)
    return state(client)


def fill_collections(client):
    # The names of the large ones exercise each form of a temporary key in a sharded database.
    for suffix, size in ((":small", 3), (":large", 1300), ("{tag}", 600), ("{}", 600)):
        members = [BINARY, b"", *range(size)]
        client.rpush("list" + suffix, *members, *members[:2])
        client.sadd("set" + suffix, *members)
        scores = {number: number / 7 for number in range(size)}
        client.zadd("zset" + suffix, scores | {BINARY: float("inf"), "": float("-inf"), "tiny": 1e-300})
        pipeline = client.pipeline(transaction=False)
        for number in range(1, size + 1):
            pipeline.xadd("stream" + suffix, {"n": number, BINARY: ""}, id=f"{number}-1")
        pipeline.xdel("stream" + suffix, f"{size}-1").execute()
    client.xadd("stream:empty", {"a": 1}, id="9-9", maxlen=0, approximate=False)
    client.hset("hash:large", mapping={number: "v" * 1000 for number in range(1800)})
    for key in ("list:small", "set:large", "zset:large", "stream:large", "hash:large"):
        client.pexpireat(key, LATER)
    return state(client)


def test_all_databases_are_copied_and_the_source_is_unchanged(cluster, port):
    before = {number: fill_plain(source(port, number)) for number in (0, 2)}
    changes = source(port).info("persistence")["rdb_changes_since_last_save"]
    planned = load(cluster, port, "--dry-run")
    assert not planned["copied"] and not cluster.redis().keys()
    assert [(one["target"], one["types"]) for one in planned["databases"]] == [
        (number, {"string": 302, "hash": 2}) for number in before]
    done = load(cluster, port)
    assert [(counts(one), one["verified"]) for one in done["databases"]] == [({"created": 304}, 304)] * 2
    assert done["unsupportedCommands"] == []
    for number, expected in before.items():
        assert_equal(cluster.redis(db=number), expected)
    assert source(port).info("persistence")["rdb_changes_since_last_save"] == changes
    assert cluster.kvctl("database", "import", "--from", f"redis://127.0.0.1:{port}", "--database", 1).returncode == REFUSED


@pytest.mark.parametrize("target", [0, 1, SHARDED])
def test_collections_are_copied(cluster, port, target):
    if target == 0:
        fill_collections(source(port))
        source(port).persist("hash:large")
    before = state(source(port)) or fill_collections(source(port))
    [done] = load(cluster, port, "--database", target, path="/1")["databases"]
    assert done["created"] == done["verified"] == len(before)
    client = cluster.redis(db=target)
    assert_equal(client, before)
    for key, deleted in (("stream:small", "3-1"), ("stream:large", "1300-1"), ("stream:empty", "9-9")):
        with pytest.raises(redis.ResponseError):
            client.xadd(key, {"a": 1}, id=deleted)
    for flags, outcome in (((), "kept"), (("--replace",), "replaced")):
        [again] = load(cluster, port, "--database", target, *flags)["databases"]
        assert counts(again) == {outcome: len(before)}


def test_large_hashes_are_copied_to_database_0(cluster, port):
    old = source(port, 0)
    for key in ("big:lasting", "big:expiring"):
        old.hset(key, mapping={number: "v" * 1000 for number in range(2500)})
    old.pexpireat("big:expiring", LATER)
    [done] = load(cluster, port)["databases"]
    assert done["obstacles"] == done["warnings"] == [] and done["verified"] == 2
    client = cluster.redis()
    assert client.hlen("big:lasting") == client.hlen("big:expiring") == 2500
    assert client.pexpiretime("big:expiring") == LATER and client.expire("big:lasting", 100)


def test_existing_keys_are_kept_and_reported_as_different(cluster, port):
    old, client = source(port), cluster.redis(db=1)
    old.mset(dict.fromkeys(("equal", "new", "ttl", "type", "value"), 1))
    client.mset({"equal": 1, "value": 2, "own": 1})
    client.set("ttl", 1, pxat=LATER)
    client.hset("type", "a", 1)
    [done] = load(cluster, port, code=FAILURE)["databases"]
    assert counts(done) == {"created": 1, "kept": 4} and done["verified"] == 2 and client.get("value") == b"2"
    assert findings(done["mismatches"]) == [(name, name) for name in ("ttl", "type", "value")]
    result = cluster.kvctl("database", "import", "--from", f"redis://127.0.0.1:{port}")
    assert "'value'" in result.stdout and "writers" in result.stderr, result
    assert load(cluster, port, "--replace")["databases"][0]["verified"] == 5 and client.exists("own")


def test_keys_that_expire_meanwhile_are_no_mismatch(cluster, port):
    pipeline = source(port).pipeline(transaction=False)
    for number in range(2000):
        pipeline.set(number, 1, px=100 + number)
    pipeline.execute()
    load(cluster, port, path="/1")


def test_what_cannot_be_copied_is_left_out_only_on_request(cluster, port):
    old, client = source(port), cluster.redis(db=1)
    old.set("largest", "v" * (1 << 20))
    old.set("string", "v" * ((1 << 20) + 1))
    old.hset("marked", MARKER, "")
    old.pfadd("visitors", "a")
    old.bgsave()
    for flags in (["--dry-run"], []):
        report = load(cluster, port, *flags, code=REFUSED)
        assert report["unsupportedCommands"] == [{"name": "pfadd", "calls": 1}] and not client.keys()
    [planned] = report["databases"]
    assert findings(planned["obstacles"]) == [("reserved", "marked"), ("size", "string")]
    assert findings(planned["warnings"]) == [("hyperloglog", "visitors")]
    [done] = load(cluster, port, "--incomplete", code=UNHEALTHY)["databases"]
    assert (done["skipped"], done["verified"]) == (2, 2) and sorted(client.keys()) == [b"largest", b"visitors"]


def test_obstacles_in_collections(cluster, port):
    old, client = source(port), cluster.redis(db=1)
    old.rpush("late", *range(1500), "v" * 1_000_001)
    old.sadd("member", "v" * ((256 << 10) + 1))
    # One page of it exceeds the limit of a router's reply.
    old.rpush("heavy", *["v" * 1_000_000] * 10)
    old.xgroup_create("grouped", "readers", mkstream=True)
    old.xgroup_create("named", "g" * 1025, mkstream=True)
    [done] = load(cluster, port, "--incomplete", code=UNHEALTHY)["databases"]
    assert findings(done["obstacles"]) == [("size", "late"), ("size", "member"), ("size", "named")]
    assert done["verified"] == 2 and sorted(client.keys()) == [b"grouped", b"heavy"]


def test_a_source_without_expiry_times(cluster, tmp_path):
    with redis_server(tmp_path, "--rename-command", "PEXPIRETIME", "") as port:
        source(port).set("k", 1, pxat=LATER)
        load(cluster, port)
    assert abs(cluster.redis(db=1).pexpiretime("k") - LATER) < 1000


def test_passwords_are_used_and_never_shown(cluster, port, tmp_path):
    old, address = source(port), f"127.0.0.1:{port}"
    old.set("k", 1)
    old.execute_command("ACL", "SETUSER", "copier", "on", ">" + PASSWORD, "~*", "+@read", "+@connection", "+info", "+time")
    old.config_set("requirepass", PASSWORD)
    (tmp_path / "password").write_text(PASSWORD + "\n")
    for code, url, flags, variable in [
        (0, f"redis://:{PASSWORD}@{address}", [], ""),
        (0, f"redis://copier:p%40ss%2Fw%3Ard@{address}/1", [], ""),
        (0, f"redis://copier@{address}", ["--password-file", tmp_path / "password"], ""),
        (0, f"redis://{address}", [], PASSWORD),
        (UNAUTHENTICATED, f"redis://{address}", [], ""),
        (UNAUTHENTICATED, f"redis://:{PASSWORD}x@{address}", [], ""),
        (UNREACHABLE, f"redis://:{PASSWORD}@127.0.0.1:{free_port()}", [], ""),
        (USAGE, f"redis://:{PASSWORD}@{address}/x", [], ""),
        (USAGE, f"redis://:{PASSWORD}%@{address}", [], ""),
        (USAGE, f"http://:{PASSWORD}@{address}", [], ""),
    ]:
        result = cluster.kvctl("database", "import", "--from", url, *flags, env={"KVCTL_SOURCE_PASSWORD": variable})
        assert result.returncode == code and "w:rd" not in result.stdout + result.stderr, result


def test_tls(cluster, tmp_path):
    for name in ("own", "other"):
        subprocess.run(
            ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", f"/CN={name}", "-keyout", f"{name}.key",
             "-out", f"{name}.pem", "-addext", "subjectAltName=IP:127.0.0.1"], cwd=tmp_path, check=True, capture_output=True)
    certificate, key, secure = tmp_path / "own.pem", tmp_path / "own.key", free_port()
    with redis_server(tmp_path, "--tls-port", secure, "--tls-cert-file", certificate, "--tls-key-file", key,
                      "--tls-ca-cert-file", certificate) as port:
        source(port).set("k", 1)
        words = ("database", "import", "--from", f"rediss://127.0.0.1:{secure}", "--from-cert", certificate, "--from-key", key)
        assert cluster.kvctl(*words, "--from-ca", tmp_path / "other.pem").returncode == UNAUTHENTICATED
        assert cluster.kvctl(*words, "--from-ca", certificate).returncode == 0
    assert cluster.redis(db=1).get("k") == b"1"


def test_the_two_forms_of_import_do_not_mix(cluster, port):
    url = f"redis://127.0.0.1:{port}"
    for words in ([], ["t"], ["t", "f.csv", "--replace"], ["t", "--from", url], ["--from", url]):
        assert cluster.kvctl("table", "import", *words).returncode == USAGE, words
    for words in ([], ["t", "--from", url], ["--from", url, "--trim"]):
        assert cluster.kvctl("database", "import", *words).returncode == USAGE, words
    assert cluster.kvctl("database", "import", "--from", f"redis://127.0.0.1:{cluster.resp_port}/0").returncode == REFUSED


def test_collections_are_exported_and_imported(cluster, tmp_path):
    before, file = fill_collections(cluster.redis(db=1)), tmp_path / "keys.jsonl"
    assert keys(cluster, "export", "*", file, "--database", 1)["keys"] == len(before)
    assert counts(keys(cluster, "import", file, "--database", 2)) == {"created": len(before)}
    assert_equal(cluster.redis(db=2), before)


def test_an_interrupted_collection_is_invisible_and_completed_by_the_next_run(cluster):
    client, load = cluster.redis(db=1), ("import", "-", "--database", 1, "--replace")
    client.rpush("q", "old")
    first, last = ({"key": "q", "type": "list", "elements": [name], "more": name == "1"} for name in "12")
    assert cluster.kvctl("keys", *load, input=lines(first)).returncode == FAILURE
    [temporary] = set(client.keys()) - {b"q"}
    assert client.lrange("q", 0, -1) == [b"old"] and client.ttl(temporary) > 0
    assert len(exported(cluster.kvctl("keys", "export", "*", "--database", 1).stdout)) == 1
    assert counts(keys(cluster, *load, input=lines(first, last))) == {"replaced": 1}
    assert state(client) == {b"q": ([b"1", b"2"], -1)}


@pytest.mark.parametrize("database", [1, SHARDED])
def test_collections_are_restored_from_the_backup(cluster, database):
    client = cluster.redis(db=database)
    before = fill_collections(client)
    at = ("--at", now(cluster), "--database", database)
    client.lpop("list:large", 700)
    client.delete("zset:large")
    assert counts(keys(cluster, "restore", "zset:large", *at)) == {"created": 1}
    assert counts(keys(cluster, "restore", "*", *at, "--replace")) == {"replaced": len(before)}
    assert_equal(client, before)
