"""Large hashes of database 0 with real processes: kvctl on a hash with pages, and routers that convert hashes instead."""

import pytest
import test_plain_keys
from conftest import Cluster, running

FIELDS = {f"f{number:05}": "v" * 100 for number in range(3_000)}


@pytest.fixture(scope="module")
def converting(tmp_path_factory):
    directory = tmp_path_factory.mktemp("converting")
    settings = directory / "kvrouter.ini"
    settings.write_text("hashes.convert = true\n")
    with running(Cluster(directory / "cluster", environment={"KVROUTER_CONFIG": str(settings)})) as cluster:
        cluster.wait_until_risen()
        yield cluster


def run(cluster, *arguments, **options):
    result = cluster.kvctl(*arguments, **options)
    assert result.returncode == 0, result.stderr
    return result.stdout


def test_kvctl_works_on_a_hash_with_pages(cluster, tmp_path):
    client = cluster.redis(decode_responses=True)
    client.hset("big:1", mapping=FIELDS)
    client.expire("big:1", 1_000)
    run(cluster, "put", "big:1", "f00001", "new")
    assert "new" in run(cluster, "get", "big:1", "f00001")
    assert "f00002" in run(cluster, "list", "big:1", "--limit", "3")
    run(cluster, "import", "big:1", "-", input="key,value\nadded,1\n")
    run(cluster, "export", "big:1", tmp_path / "big.csv")
    rows = [line.split(",")[:2] for line in (tmp_path / "big.csv").read_text().splitlines()[1:]]
    assert rows == sorted(map(list, (FIELDS | {"f00001": "new", "added": "1"}).items()))
    assert client.ttl("big:1") > 0 and "big:1" not in client.execute_command("KV.TABLES")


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


def test_a_hash_becomes_a_table_while_clients_count_in_it(converting):
    test_plain_keys.test_a_hash_gets_pages_while_clients_count_in_it(converting.resp_port, "counted")
    client = converting.redis()
    client.hset("large:1", mapping={number: "v" * 1_000 for number in range(2_000)})
    assert b"large:1" in client.execute_command("KV.TABLES")


def test_a_pipeline_waits_for_the_table(converting):
    test_plain_keys.test_a_pipeline_writes_more_than_a_record_holds(converting.redis(), "pipelined")


def test_a_hash_that_is_deleted_while_it_becomes_a_table_stays_deleted(converting):
    test_plain_keys.test_a_large_hash_that_is_deleted_stays_deleted(converting.redis(), "deleted")
