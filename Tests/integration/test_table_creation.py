"""kvctl and kvbench create the tables that they write to, since the write alone would create a hash."""

import pytest
from conftest import _running, run, wait_for
from test_key_transfer import MARKER, counts, hash_of, keys, lines

REFUSED = 7
PASSWORD = "a long password"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    for cluster in _running(tmp_path_factory.mktemp("cluster"), "--nodes", "1", "--spares", "0", "--replicas", "1"):
        cluster.wait_until_risen()
        added = cluster.kvctl("user", "add", "writer", "--allow", "*=read,write", "--password-file", "-", input=PASSWORD)
        assert added.returncode == 0, added.stderr
        yield cluster


def is_table(cluster, name):
    return name.encode() in cluster.redis().execute_command("KV.TABLES")


def bench(cluster, table, *flags, **options):
    return run("kvbench", "--port", cluster.resp_port, "--table", table, "--records", 10, "--requests", 10,
               "--connections", 2, *flags, **options)


def test_record_put_creates_a_missing_table_and_leaves_a_hash_as_it_is(cluster):
    client = cluster.redis()
    client.hset("put:hash", "a", 1)
    for name in ("put", "put:hash"):
        assert cluster.kvctl("record", "put", name, "k", "v").returncode == 0
        assert client.hget(name, "k") == b"v"
    assert is_table(cluster, "put") and not is_table(cluster, "put:hash")


def test_kvbench_creates_its_table_only_to_write(cluster):
    assert bench(cluster, "read", "--workload", "get").returncode == 0 and not cluster.redis().exists("read")
    assert bench(cluster, "written", "--workload", "load").returncode == 0
    assert is_table(cluster, "written") and cluster.redis().hlen("written") == 10


def test_kvbench_needs_the_permission_to_create_only_for_a_missing_table(cluster):
    def as_writer():
        return bench(cluster, "guarded", "--user", "writer", env={"REDISCLI_AUTH": PASSWORD})

    wait_for(cluster.redis(username="writer", password=PASSWORD).ping, what="the user")
    refused = as_writer()
    assert refused.returncode == 1 and "NOPERM" in refused.stderr and not cluster.redis().exists("guarded"), refused
    cluster.redis().execute_command("KV.CREATE", "guarded")
    assert as_writer().returncode == 0


def test_keys_import_creates_tables_and_replaces_other_types_with_them(cluster):
    client = cluster.redis()
    client.set("was-string", 1)
    entries = [hash_of("new", "f", kind="table"), hash_of("empty", kind="table"), hash_of("was-string", "f", kind="table")]
    assert counts(keys(cluster, "import", "-", "--replace", input=lines(*entries))) == {"created": 2, "replaced": 1}
    for entry in entries:
        assert is_table(cluster, entry["key"]) and client.hlen(entry["key"]) == len(entry["fields"])


def test_keys_import_fills_the_empty_table_of_an_interrupted_run(cluster):
    client, text = cluster.redis(), lines(hash_of("left", "f", kind="table"))
    client.execute_command("KV.CREATE", "left")
    assert counts(keys(cluster, "import", "-", input=text)) == {"created": 1}
    assert client.hexists("left", "f") and not client.hexists("left", MARKER)
    assert counts(keys(cluster, "import", "-", input=text)) == {"kept": 1}


def test_kvctl_changes_nothing_without_the_permission_to_create(tmp_path):
    file = tmp_path / "keys.jsonl"
    file.write_text(lines(hash_of("name", "f", kind="table")))
    for cluster in _running(tmp_path / "cluster", "--nodes", "1", "--spares", "0", "--replicas", "1"):
        cluster.wait_until_risen()
        cluster.redis().set("name", "kept")
        added = cluster.kvctl("user", "add", "default", "--allow", "*=read,write", "--password-file", "-", input=PASSWORD)
        assert added.returncode == 0, added.stderr
        client = cluster.redis(password=PASSWORD)
        wait_for(client.ping, what="the user")
        for words in (("keys", "import", file, "--replace"), ("record", "put", "missing", "k", "v")):
            refused = cluster.kvctl(*words, env={"REDISCLI_AUTH": PASSWORD})
            assert refused.returncode == REFUSED and "NOPERM" in refused.stderr, refused
        assert client.keys() == [b"name"] and client.get("name") == b"kept"
