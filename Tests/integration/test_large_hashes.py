"""Large hashes of database 0 with real processes: kvctl on a hash with pages, and a router of release 0.5 that converts
hashes instead."""

import pytest
import redis
import test_plain_keys
from conftest import Cluster, _running, running, wait_for
from harness.releases import programs_of
from mixed_cluster import start_converting_router

FIELDS = {f"f{number:05}": "v" * 100 for number in range(3_000)}


@pytest.fixture(scope="module")
def converting(tmp_path_factory):
    """Today's daemons at the format version of release 0.5, but for router-1."""
    programs = programs_of("0.5", tmp_path_factory)
    for cluster in _running(tmp_path_factory.mktemp("converting") / "cluster", "--routers", "2", released=programs.parent):
        start_converting_router(cluster, "router-1", programs)
        yield cluster


def run(cluster, *arguments, **options):
    result = cluster.kvctl(*arguments, **options)
    assert result.returncode == 0, result.stderr
    return result.stdout


def test_commands_on_records_work_on_a_hash_with_pages(cluster):
    client = cluster.redis(decode_responses=True)
    client.hset("big:1", mapping=FIELDS)
    client.expire("big:1", 1_000)
    run(cluster, "record", "put", "big:1", "f00001", "new")
    assert "new" in run(cluster, "record", "get", "big:1", "f00001")
    assert "f00002" in run(cluster, "record", "list", "big:1", "--limit", "3")
    assert client.hgetall("big:1") == FIELDS | {"f00001": "new"}
    assert client.ttl("big:1") > 0 and "big:1" not in client.execute_command("KV.TABLES")


def test_commands_on_tables_refuse_a_hash_with_pages(cluster):
    client = cluster.redis(decode_responses=True)
    client.hset("cache:1", mapping=FIELDS)
    for words in (["table", "describe"], ["shard", "list"], ["load", "heat"], ["split"], ["table", "drop", "--yes"], ["table", "export"]):
        result = cluster.kvctl(*words, "cache:1")
        assert result.returncode == 7, (words, result.stderr)
    assert cluster.kvctl("table", "import", "cache:1", "-", input="key,value\nadded,1\n").returncode == 7
    for words in (["KV.DESCRIBE", "cache:1"], ["KV.DROP", "cache:1"], ["KV.CREATE", "cache:1", "IFMISSING"]):
        with pytest.raises(redis.ResponseError):
            client.execute_command(*words)
    assert client.hgetall("cache:1") == FIELDS


def test_a_hash_with_pages_is_exported_and_imported_as_a_key(cluster, tmp_path):
    client = cluster.redis(decode_responses=True)
    client.hset("moved:1", mapping=FIELDS)
    run(cluster, "keys", "export", "moved:*", tmp_path / "keys.jsonl")
    run(cluster, "keys", "import", tmp_path / "keys.jsonl", "--prefix", "copy-")
    assert client.hgetall("copy-moved:1") == FIELDS and client.expire("copy-moved:1", 1_000)


def test_a_hash_grows_in_transactions_with_a_table(tmp_path):
    with running(Cluster(tmp_path / "cluster", "--groups", "1")) as cluster:
        cluster.wait_until_risen()
        client = cluster.redis(decode_responses=True)
        client.execute_command("KV.CREATE", "totals")
        client.hset("totals", "fields", 0)
        for number in range(200):
            replies = client.pipeline().hset("cart:1", number, "v" * 2_000).hincrby("totals", "fields", 1).execute()
            assert replies == [1, number + 1]
        assert client.execute_command("KV.TABLES") == ["totals"]
        assert client.expire("cart:1", 1_000) and client.hlen("cart:1") == 200

        # Where `_keys` is split, a hash cannot get pages.
        client.delete("cart:1")
        wait_for(lambda: run(cluster, "split", "_keys", "--at", "m", "--to", "none", "--wait") or True,
                 what="the split, once the pages are deleted")
        assert client.hset("inline:1", "a", "v" * 600_000) == 1
        with pytest.raises(redis.ResponseError, match="^TOOLARGE "):
            client.hset("inline:1", "b", "v" * 600_000)
        assert client.hkeys("inline:1") == ["a"] and client.execute_command("KV.TABLES") == ["totals"]


def test_todays_router_serves_a_hash_that_becomes_a_table(converting):
    old, new = (converting.redis(port=int(router["resp"].rpartition(":")[2])) for router in converting.info["routers"])
    for name in (f"hash:{number}" for number in range(5)):
        assert new.hset(name, "old", 1) == 1
        for number in range(15):
            assert old.hset(name, number, bytes(100_000)) == 1
            assert new.hget(name, "old") == b"1" and new.hlen(name) == number + 2
        wait_for(lambda name=name: name.encode() in new.execute_command("KV.TABLES"), what="the conversion")
        assert [new.execute_command("KV.GET", name, "old", "STALE", "1s")[0] for _ in range(6)] == [b"1"] * 6
        assert new.hincrby(name, "old", 1) == 2 and old.hget(name, "old") == b"2"


def test_a_hash_becomes_a_table_while_clients_count_in_it(converting):
    test_plain_keys.test_a_hash_gets_pages_while_clients_count_in_it(converting.resp_port, "counted")
    client = converting.redis()
    client.hset("large:1", mapping={number: "v" * 1_000 for number in range(2_000)})
    assert b"large:1" in client.execute_command("KV.TABLES")


def test_a_pipeline_waits_for_the_table(converting):
    test_plain_keys.test_a_pipeline_writes_more_than_a_record_holds(converting.redis(), "pipelined")


def test_a_hash_that_is_deleted_while_it_becomes_a_table_stays_deleted(converting):
    test_plain_keys.test_a_large_hash_that_is_deleted_stays_deleted(converting.redis(), "deleted")
