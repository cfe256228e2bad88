"""kvctl keys export, import and restore: strings, inline hashes and tables by pattern, with their TTLs."""

import json
import subprocess
import threading
import time

import pytest
from conftest import BINARIES, _running, wait_for
from test_access_cluster import Session, add_user, do
from test_data_backup import text
from test_security import Person

FAILURE, UNHEALTHY, REFUSED = 1, 5, 7
MARKER = "kvctl:incomplete-import"
BINARY = bytes(range(256))
#: In the year 2100, in Unix milliseconds.
LATER = 4_102_444_800_000


def backed_up(top, *flags):
    for cluster in _running(top / "cluster", "--nodes", "1", "--replicas", "1", "--groups", "2",
                            "--data-backup-to", top / "backup", *flags):
        cluster.wait_until_risen()
        yield cluster


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    yield from backed_up(tmp_path_factory.mktemp("keys"))


@pytest.fixture
def own_cluster(tmp_path):
    yield from backed_up(tmp_path)


@pytest.fixture
def secure_cluster(tmp_path):
    yield from backed_up(tmp_path, "--secure")


def keys(caller, *words, **options):
    return json.loads(do(caller, "keys", *words, "-o", "json", **options).stdout)


def counts(result):
    return {name: result[name] for name in ("created", "replaced", "kept", "expired", "expiredFields") if result[name]}


def lines(*entries):
    return "".join(json.dumps(entry) + "\n" for entry in entries)


def exported(text):
    """The entries of a complete key file."""
    first, *entries, last = map(json.loads, text.splitlines())
    assert (first, last) == ({"kvctl_export": "begin"}, {"kvctl_export": "end", "lines": len(entries)})
    return entries


def string(key, value="v", **rest):
    return {"key": key, "type": "string", "value": value, **rest}


def hash_of(key, *names, kind="hash", **rest):
    return {"key": key, "type": kind, "fields": [{"field": name, "value": "v"} for name in names], **rest}


def now(cluster):
    """A recovery point after all earlier writes and before all later ones."""
    # A new table has no recovery points until its first upload.
    wait_for(lambda: do(cluster, "backup", "now", "--scope", "data"), 60)
    moment = int(time.time() * 1000) + 2
    time.sleep(0.01)
    return text(moment)


def state(client, prefix):
    """The values and TTLs of the keys with that prefix, by the rest of their names."""
    found = {}
    for key in client.keys(prefix + "*"):
        if client.type(key) == b"string":
            value = client.get(key)
        else:
            fields = client.hgetall(key)
            value = fields, fields and client.execute_command("HPEXPIRETIME", key, "FIELDS", len(fields), *fields)
        found[key[len(prefix):]] = value, client.pexpiretime(key)
    return found


def fill(client, prefix):
    """Seven keys, one of each kind."""
    client.set(prefix + "empty", "")
    client.set(prefix.encode() + BINARY, BINARY, pxat=LATER)
    client.hset(prefix + "hash", mapping={"name": "Ann", "": "", BINARY: "data:;base64,AA=="})
    client.hset(prefix + "fields", "name", "only a field expires")
    client.hset(prefix + "grows", "name", "inline")
    client.hset(prefix + "wide", "name", "written in several steps")
    client.execute_command("KV.CREATE", prefix + "table")
    client.execute_command("KV.PUT", prefix + "table", "name", "read in several pages")
    for key in ("hash", "wide"):
        client.pexpireat(prefix + key, LATER + 1)
    for key in ("wide", "table"):
        client.hset(prefix + key, mapping={number: number for number in range(1200)})
    for key in ("hash", "fields", "wide", "table"):
        client.execute_command("HPEXPIREAT", prefix + key, LATER - 1, "FIELDS", 1, "name")
    return state(client, prefix)


def test_export_and_import_preserve_values_and_ttls(cluster, tmp_path):
    client, file = cluster.redis(), tmp_path / "keys.jsonl.gz"
    before = fill(client, "a:")
    client.set("a", "does not match")
    assert keys(cluster, "export", "a:*", file)["keys"] == 7
    assert cluster.kvctl("keys", "export", "a:*", file).returncode == REFUSED
    load = ("import", file, "--prefix", "copy-")
    assert counts(keys(cluster, *load, "--dry-run")) == {"created": 7} and not client.keys("copy-*")
    assert counts(keys(cluster, *load)) == {"created": 7}
    assert state(client, "copy-a:") == before and client.object("encoding", "copy-a:table") == b"hashtable"
    assert counts(keys(cluster, "import", file, "--match", "a:[ht]*")) == {"kept": 2}
    assert keys(cluster, "export", "none", file, "--replace")["keys"] == keys(cluster, "import", file)["keys"] == 0


def test_restore_keeps_or_replaces_live_keys(cluster):
    client = cluster.redis()
    before = fill(client, "b:")
    client.set("b;", "does not match")
    restore = ("restore", "b:*", "--at", now(cluster))
    client.delete("b:hash", "b:empty", "b:fields")
    client.set("b:fields", "now a string")
    client.delete("b:grows")
    client.execute_command("KV.CREATE", "b:grows")
    client.execute_command("KV.PUT", "b:grows", "added", "now a table")
    client.hset("b:table", mapping={"added": 1, "name": "changed"})
    client.set("b:new", 1)
    damaged, tables = state(client, "b:"), client.execute_command("KV.TABLES")
    assert counts(keys(cluster, *restore, "--dry-run", "--replace")) == {"created": 2, "replaced": 5}
    assert counts(keys(cluster, *restore)) == {"created": 2, "kept": 5}
    assert state(client, "b:") == before | damaged
    assert counts(keys(cluster, *restore, "--replace")) == {"replaced": 7}
    assert state(client, "b:") == damaged | before and client.execute_command("KV.TABLES") == tables
    assert cluster.kvctl("keys", "restore", "b:new", *restore[2:]).returncode == REFUSED


def test_an_interrupted_hash_is_completed_by_the_next_run(cluster):
    client = cluster.redis()
    first, last = hash_of("c:t", "1", kind="table", more=True), hash_of("c:t", "2", kind="table")
    cut = cluster.kvctl("keys", "import", "-", input=lines(first))
    assert cut.returncode == FAILURE and "c:t" in cut.stderr and client.hexists("c:t", MARKER), cut
    assert cluster.kvctl("keys", "export", "c:t").returncode == REFUSED
    assert counts(keys(cluster, "import", "-", input=lines(first, last))) == {"replaced": 1}
    assert client.hkeys("c:t") == [b"1", b"2"]


def test_expired_keys_are_counted_and_replace_nothing(cluster):
    client, past = cluster.redis(), 1_000_000_000_000
    client.set("d:old", "live")
    partly = hash_of("d:hash", "old", "new")
    partly["fields"][0]["expires"] = past
    result = keys(cluster, "import", "-", "--replace", input=lines(string("d:old", expires=past), partly))
    assert counts(result) == {"created": 1, "expired": 1, "expiredFields": 1}
    assert client.get("d:old") == b"live" and client.hkeys("d:hash") == [b"new"]


@pytest.mark.extended
@pytest.mark.parametrize("bad, code", [
    (string("e:x", ttl=5), FAILURE), (string("e:table"), REFUSED), (hash_of("e:table", "f", expires=LATER), REFUSED),
    (hash_of("e: x", kind="table"), REFUSED), (hash_of("e:x", MARKER), REFUSED)])
def test_a_bad_file_changes_nothing(cluster, tmp_path, bad, code):
    client, file = cluster.redis(), tmp_path / "keys.jsonl"
    client.execute_command("KV.CREATE", "e:table", "IFMISSING")
    client.execute_command("KV.PUT", "e:table", "f", "live")
    file.write_text(lines(*(string(f"e:{number}") for number in range(300)), bad))
    for flags in (["--dry-run"], []):
        result = cluster.kvctl("keys", "import", file, "--replace", *flags)
        assert result.returncode == code, result
    assert client.keys("e:*") == [b"e:table"]


@pytest.mark.extended
def test_tables_with_options_are_left_out_only_on_request(cluster, tmp_path):
    client, file = cluster.redis(), tmp_path / "keys.jsonl"
    client.execute_command("KV.CREATE", "f:spread", "PARTITION", "HASH", "VRANGES", 2)
    client.set("f:1", 1)
    for words in (("export", "f:*", file), ("restore", "f:*", "--at", now(cluster), "--prefix", "old-")):
        result = cluster.kvctl("keys", *words)
        assert result.returncode == REFUSED and "f:spread" in result.stderr and not client.keys("old-f:*"), result
        result = cluster.kvctl("keys", *words, "--incomplete", "-o", "json")
        summary = json.loads(result.stdout)
        assert (result.returncode, summary["keys"], summary["omitted"]) == (UNHEALTHY, 1, ["f:spread"])


@pytest.mark.extended
def test_the_largest_keys_and_a_hash_that_grew_are_restored(cluster, tmp_path):
    client, most = cluster.redis(), 1 << 20
    client.set(b"g:" + b"\xff" * (most - 2), BINARY * (most // 256))
    # Exactly 1 MiB: each field takes 32 bytes.
    for start in range(0, most // 32, 512):
        client.hset("g:full", mapping={f"{number:06}": "v" * 24 for number in range(start, start + 512)})
        client.pexpireat("g:full", LATER)
    for number in range(30):
        client.hset("g:grown", number, BINARY * 400)
    client.hset("g:large", mapping={number: BINARY * 400 for number in range(8)})
    assert client.object("encoding", "g:grown") == b"hashtable"
    before, moment = state(client, "g:"), now(cluster)
    keys(cluster, "export", "g:*", tmp_path / "live")
    keys(cluster, "export", "g:*", tmp_path / "past", "--at", moment)
    for words in (("restore", "g:*", "--at", moment), ("import", tmp_path / "live"), ("import", tmp_path / "past")):
        for key in client.keys("g:*"):
            client.delete(key)
        assert counts(keys(cluster, *words)) == {"created": 4}
        is_equal = state(client, "g:") == before
        assert is_equal, words


@pytest.mark.extended
def test_concurrent_writes_are_never_overwritten(cluster):
    client, names, won = cluster.redis(), [f"h:{number:04}" for number in range(4000)], []

    def write():
        won.extend(name for name in names[::7] if client.set(name, "client", nx=True))

    writer = threading.Thread(target=write)
    writer.start()
    result = keys(cluster, "import", "-", input=lines(*(hash_of(name, "f") for name in names)))
    writer.join()
    assert (result["created"], result["kept"]) == (len(names) - len(won), len(won))
    assert all(client.get(name) == b"client" for name in won)


@pytest.mark.extended
def test_an_import_stops_when_its_table_is_replaced(cluster):
    client = cluster.redis()
    with subprocess.Popen([BINARIES / "kvctl", "keys", "import", "-", "--dir", cluster.directory],
                          stdin=subprocess.PIPE, text=True) as process:
        print(lines(hash_of("l:t", "1", kind="table", more=True)), file=process.stdin, flush=True)
        wait_for(lambda: client.hexists("l:t", "1"))
        client.delete("l:t")
        client.hset("l:t", "other", 1)
        process.communicate(lines(hash_of("l:t", "2", kind="table")))
    assert process.returncode == REFUSED and client.hkeys("l:t") == [b"other"]


@pytest.mark.extended
def test_a_dry_run_counts_the_tables_that_it_would_create(cluster):
    tables = [hash_of(f"m:{number}", kind="table") for number in range(10_000)]
    result = cluster.kvctl("keys", "import", "-", "--dry-run", input=lines(*tables))
    assert result.returncode == REFUSED and "m:99" in result.stderr, result


@pytest.mark.extended
def test_keys_in_two_groups_under_a_quota(own_cluster):
    cluster, entries = own_cluster, [string(f"i:{number:03}") for number in range(150)]
    client = cluster.redis()
    client.set("other", 1)
    do(cluster, "split", "_keys", "--at", "i:140", "--to", "new", "--wait")
    do(cluster, "quota", "set", "--table", "_keys", "--requests", 100)

    def is_throttled():
        pipeline = client.pipeline(transaction=False)
        for _ in range(300):
            pipeline.get("other")
        return any(isinstance(reply, Exception) for reply in pipeline.execute(raise_on_error=False))

    wait_for(is_throttled)
    assert counts(keys(cluster, "import", "-", input=lines(*entries))) == {"created": 150}
    for flags in ([], ["--at", now(cluster)]):
        assert exported(do(cluster, "keys", "export", "i:*", *flags).stdout) == entries


@pytest.mark.extended
def test_killed_readers_free_their_places(cluster):
    client = cluster.redis()
    for number in range(8):
        client.set(f"j:{number}", "v" * 300_000)
    export = ("keys", "export", "j:*", "--at", now(cluster))
    readers = [subprocess.Popen([BINARIES / "kvctl", *export, "--dir", cluster.directory], stdout=subprocess.PIPE)
               for _ in range(4)]
    try:
        # The first line comes before the backup is opened.
        assert all(reader.stdout.readline() and reader.stdout.read(1) for reader in readers)
        assert cluster.kvctl(*export).returncode == UNHEALTHY
    finally:
        for reader in readers:
            reader.kill()
            reader.communicate()
    wait_for(lambda: len(exported(do(cluster, *export).stdout)) == 8)


@pytest.mark.extended
def test_a_damaged_backup_restores_nothing(own_cluster, tmp_path):
    cluster, client = own_cluster, own_cluster.redis()
    client.execute_command("KV.CREATE", "users")
    client.hset("users", "1", "Ann")
    early = cluster.kvctl("keys", "export", "*", "--at", text(int(time.time() * 1000) + 2))
    assert "users" in (early.stderr if early.returncode else early.stdout), "a lagging backup must not look empty"
    restore = ("restore", "*", "--at", now(cluster))
    assert counts(keys(cluster, *restore)) == {"kept": 1}, "a cluster without _keys"
    client.set("k:1", 1)
    restore = ("restore", "*", "--at", now(cluster), "--prefix", "old-")
    assert counts(keys(cluster, *restore, "--dry-run")) == {"created": 2}
    do(cluster, "backup", "now", "--scope", "data")
    for path in (tmp_path / "backup").glob("*-[cpq]-*"):
        path.write_bytes(path.read_bytes()[:-1])
    for flags in (["--dry-run"], []):
        assert cluster.kvctl("keys", *restore, *flags).returncode != 0
    assert not client.keys("old-*")


@pytest.mark.extended
def test_permissions_apply_to_the_backup_and_to_dry_runs(secure_cluster, tmp_path):
    cluster = secure_cluster
    add_user(cluster, "app", "--allow", "*=all")
    add_user(cluster, "ops", "--role", "operator", "--allow", "cart:*=read", "--allow", "old-*=read,write,create")
    app, ops = Session(cluster, "app"), Person(cluster, tmp_path)
    ops.first_login("ops", "first")
    for prefix in ("cart:", "pay:"):
        app.say("SET", prefix + "1", "v")
        app.say("KV.CREATE", prefix + "t")
        app.say("KV.PUT", prefix + "t", "f", "v")
    at = ("--at", now(cluster))
    for flags in ((), at):
        result = do(ops, "keys", "export", "*", *flags)
        assert "may read" in result.stderr
        assert {entry["key"] for entry in exported(result.stdout)} == {"cart:1", "cart:t"}
    refused = ops.kvctl("keys", "restore", "*", *at, "--replace", "--dry-run")
    assert refused.returncode == REFUSED and "NOPERM" in refused.stderr, refused
    assert counts(keys(ops, "restore", "*", *at, "--prefix", "old-")) == {"created": 2}
    assert counts(keys(cluster, "restore", "*", *at)) == {"kept": 4}
    assert any(entry["verb"] == "keys.read" for entry in cluster.json("audit", "list")["commands"])
