"""Background work goes through the disk's scheduler, and a moved shard is read only once."""

import os

import pytest
from conftest import _running, wait_for
from test_sizes import metric, wait_for_records


@pytest.fixture(scope="module")
def single(tmp_path_factory):
    for cluster in _running(tmp_path_factory.mktemp("background"), "--nodes", 1, "--spares", 0, "--replicas", 1,
                            "--groups", 2):
        cluster.wait_until_risen()
        yield cluster


def charged(cluster, kind):
    return metric(cluster, "kvnode_background_bytes_total", **{"class": kind})


def test_every_byte_of_a_scrub_is_charged(single):
    assert single.kvctl("node", "scrub", "node-1").returncode == 0
    wait_for(lambda: charged(single, "scrub") == metric(single, "kvnode_scrub_bytes_total") > 0, what="the last charge")


def test_expiry_continues_over_many_grants_and_shards(single):
    client = single.redis(timeout=60)
    client.execute_command("KV.CREATE", "expiring", "PARTITION", "HASH", "VRANGES", 2)
    client.hset("expiring", "kept", "v")
    for first in range(0, 4_000, 500):
        fields = range(first, first + 500)
        client.hset("expiring", mapping=dict.fromkeys(fields, "v"))
        client.execute_command("HPEXPIRE", "expiring", 100, "FIELDS", len(fields), *fields)
    wait_for(lambda: metric(single, "kvnode_expired_records_total") >= 4_000, 60, "the removals")
    wait_for(lambda: charged(single, "expiry") > 4_000 * 20, what="their charge")
    assert client.hgetall("expiring") == {b"kept": b"v"}


@pytest.mark.extended
def test_a_moved_shard_is_counted_by_its_verification(single):
    client = single.redis(timeout=60)
    client.execute_command("KV.CREATE", "moved")
    for number in range(200):
        client.hset("moved", f"k{number:03}", os.urandom(100_000))
    wait_for_records(single, "moved", 200)
    [shard] = single.json("shard", "list", "moved")["shards"]
    target = next(group["id"] for group in single.groups() if group["id"] != shard["group"])
    before = charged(single, "scan")
    assert single.kvctl("shard", "move", shard["id"], "--to", target, "--wait").returncode == 0
    client.hdel("moved", "k100")
    wait_for_records(single, "moved", 199)
    assert client.hlen("moved") == 199
    assert charged(single, "scan") - before < 10_000_000
