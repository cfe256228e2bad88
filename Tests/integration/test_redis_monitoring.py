"""What Redis monitoring tools read: INFO keyspace, INFO commandstats and MEMORY USAGE."""

import pytest
from conftest import wait_for

JOB_BYTES = 20_000


def key_counts(client):
    return {name: line["keys"] for name, line in client.info("keyspace").items() if name.startswith("db")}


@pytest.mark.parametrize("database", [0, 3])
def test_memory_usage_finds_a_long_queue(cluster, database):
    client = cluster.redis(db=database, protocol=3)
    for _ in range(50):
        client.lpush("queue:mail", *[b"j" * JOB_BYTES] * 10)
    client.hset("jobs:by-id", mapping={number: b"j" * JOB_BYTES for number in range(50)})
    for samples in (None, 0):
        assert client.memory_usage("queue:mail", samples=samples) == pytest.approx(500 * JOB_BYTES, rel=0.02)
        assert client.memory_usage("jobs:by-id", samples=samples) == pytest.approx(50 * JOB_BYTES, rel=0.02)
    client.rpush("queue:skewed", *[b"j"] * 3_000, b"j" * 900_000, *[b"j"] * 3_000)
    assert 900_000 < client.memory_usage("queue:skewed") == client.memory_usage("queue:skewed", samples=0) < 950_000
    assert client.memory_usage("queue:missing") is None


def test_info_counts_keys_and_commands_and_outlasts_the_cluster(fresh_cluster):
    cluster = fresh_cluster
    cluster.kvctl("database", "create", "5", "--sharded")
    for database in (0, 1, 2, 5):
        client = cluster.redis(db=database)
        client.mset({f"{{key}}:{number}": number for number in range(100 + database)})
        client.rpush("queue:mail", *[b"j" * JOB_BYTES] * 10)
    cluster.redis(db=2).flushdb()
    client = cluster.redis()
    expected = {"db0": 101, "db1": 102, "db5": 106}
    wait_for(lambda: key_counts(client) == expected, what="the counts of the non-empty databases")
    commands = client.info("commandstats")
    assert [commands[f"cmdstat_{name}"]["calls"] for name in ("mset", "rpush", "flushdb")] == [4, 4, 1]
    assert commands["cmdstat_rpush"]["usec"] > 0

    others = [name for name in cluster.daemons if not name.startswith("router")]
    cluster.kill(*others)
    assert key_counts(cluster.redis(timeout=3)) == expected
