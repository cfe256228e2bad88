"""Sizes, counts and expiry cost what has changed, not what is stored."""

import os
import re
import signal

import pytest
from conftest import _running, wait_for
from harness.threads import thread_files
from test_metrics import scrape

RECORDS = 600
VALUE_BYTES = 50_000
TABLE_BYTES = RECORDS * VALUE_BYTES
TABLES = {"ranged": (), "hashed": ("PARTITION", "HASH", "VRANGES", 8), "tree": ("ENGINE", "BTREE"), "expiring": ()}


def records(cluster, table):
    return sum(shard["records"] or 0 for shard in cluster.json("shard", "list", table)["shards"])


def wait_for_records(cluster, table, count):
    wait_for(lambda: records(cluster, table) == count, 60, f"a size of {count} records")


def bytes_read(cluster):
    """By the node's system calls, without RocksDB's own threads. The B+ tree is mapped, and does not show."""
    threads = thread_files(cluster.info["nodes"][0]["pid"], "comm", "io")
    return sum(int(re.search(r"rchar: (\d+)", io)[1]) for name, io in threads if not re.search("rocksdb|scrub", name))


def metric(cluster, name, **labels):
    _, series = scrape(cluster.info["nodes"][0])[name]
    return sum(value for _, own, value in series if labels.items() <= own.items())


@pytest.fixture(scope="module")
def loaded(tmp_path_factory):
    """One node, with tables that are on disk, counted, and much larger than its cache."""
    for cluster in _running(tmp_path_factory.mktemp("sizes"), "--nodes", 1, "--spares", 0, "--replicas", 1,
                            environment={"KVNODE_CACHE": "8MiB"}):
        cluster.wait_until_risen()
        client = cluster.redis(timeout=60)
        for table, options in TABLES.items():
            client.execute_command("KV.CREATE", table, *options)
        for first in range(0, RECORDS, 20):
            values = {f"k{number:04}": os.urandom(VALUE_BYTES) for number in range(first, first + 20)}
            client.mset(values)
            for table in TABLES:
                client.hset(table, mapping=values)
        node = cluster.info["nodes"][0]["name"]
        cluster.kill(node, signal_number=signal.SIGTERM)
        cluster.start(node)
        cluster.wait_until_healthy(60)
        # The controller remembers the sizes from before the restart.
        for table in TABLES:
            client.hset(table, "restarted", "yes")
            assert client.hlen(table) == RECORDS + 1
        assert client.dbsize() == RECORDS + len(TABLES)
        for table in TABLES:
            wait_for_records(cluster, table, RECORDS + 1)
        assert bytes_read(cluster) > 3 * TABLE_BYTES, "scans show in the figure"
        yield cluster


@pytest.mark.parametrize("table", ["ranged", "hashed", "tree"])
def test_a_write_is_surveyed_without_reading_the_table(loaded, table):
    client = loaded.redis()
    before = bytes_read(loaded)
    client.hset(table, "k0300+", "v")
    wait_for_records(loaded, table, RECORDS + 2)
    assert bytes_read(loaded) - before < TABLE_BYTES / 3
    before = metric(loaded, "kvnode_background_bytes_total", **{"class": "scan"})
    client.hdel(table, "k0300+")
    wait_for_records(loaded, table, RECORDS + 1)
    assert 0 < metric(loaded, "kvnode_background_bytes_total", **{"class": "scan"}) - before < TABLE_BYTES / 3


@pytest.mark.parametrize("table", ["ranged", "hashed", "tree"])
def test_hlen_is_exact_and_reads_only_what_changed(loaded, table):
    client = loaded.redis()
    groups = {shard["group"] for shard in loaded.json("shard", "list", table)["shards"]}
    before, pages = bytes_read(loaded), metric(loaded, "kvnode_lists_total")
    client.hset(table, "k0100+", "v")
    assert client.hlen(table) == RECORDS + 2
    client.hdel(table, "k0100+")
    assert client.hlen(table) == RECORDS + 1
    assert bytes_read(loaded) - before < TABLE_BYTES / 2
    assert metric(loaded, "kvnode_lists_total") - pages == 2 * len(groups)
    wait_for_records(loaded, table, RECORDS + 1)


def test_dbsize_is_exact_and_reads_only_what_changed(loaded):
    client = loaded.redis()
    before = bytes_read(loaded)
    client.set("k0100+", "v")
    assert client.dbsize() == RECORDS + len(TABLES) + 1
    client.delete("k0100+")
    assert client.dbsize() == RECORDS + len(TABLES)
    assert bytes_read(loaded) - before < TABLE_BYTES / 2


def test_expired_records_are_removed_without_reading_the_table(loaded):
    before = bytes_read(loaded)
    assert loaded.redis().execute_command("HPEXPIRE", "expiring", 500, "FIELDS", 2, "k0050", "k0550") == [1, 1]
    wait_for_records(loaded, "expiring", RECORDS - 1)
    assert bytes_read(loaded) - before < TABLE_BYTES


def test_hlen_of_a_hash_table_is_exact_during_and_after_a_move(tmp_path):
    for cluster in _running(tmp_path / "cluster", "--nodes", 1, "--spares", 0, "--replicas", 1, "--groups", 2,
                            environment={"KVNODE_COPY_RATE": "256KiB"}):
        cluster.wait_until_risen()
        client = cluster.redis(timeout=60)
        client.execute_command("KV.CREATE", "t", "PARTITION", "HASH", "VRANGES", 4)
        count = 400
        client.hset("t", mapping={f"k{number}": os.urandom(8_000) for number in range(count)})
        assert client.hlen("t") == count
        shard = cluster.json("shard", "list", "t")["shards"][1]
        target = next(group["id"] for group in cluster.groups() if group["id"] != shard["group"])
        operation = cluster.json("shard", "move", shard["id"], "--to", target, "--no-wait")["id"]
        keys = {f"k{number}" for number in range(count)}
        for number in range(100_000):
            is_finished = cluster.json("ops", "show", operation)["finished"]
            client.hdel("t", f"k{number}")
            client.hset("t", mapping={f"a{number}": 1, f"b{number}": 1})
            keys = keys - {f"k{number}"} | {f"a{number}", f"b{number}"}
            assert client.hlen("t") == len(keys)
            if is_finished:
                break
        assert cluster.json("shard", "list", "t")["shards"][1]["group"] == target
        wait_for_records(cluster, "t", len(keys))
