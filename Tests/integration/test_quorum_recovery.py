"""Groups lose their majority for good, and the replica that is left was away while tables and shards changed.

Runbooks/lose-a-quorum.md
"""

import os
import time

import pytest
from conftest import _running, wait_for
from test_data_backup import text

pytestmark = [pytest.mark.fault, pytest.mark.rules("repair"), pytest.mark.real_timers]

RECORDS = {key: key * 2 for key in "aejmqw"}


def succeed(cluster, *words):
    result = cluster.kvctl(*words)
    assert result.returncode == 0, result.stderr
    return result.stdout


def shards(cluster, table):
    return sorted(cluster.json("shard", "list", table)["shards"], key=lambda shard: shard["start"])


def reconciliation(cluster):
    return next(one for one in cluster.json("ops", "list")["operations"] if one["kind"] == "reconcile")


@pytest.fixture
def cluster(tmp_path, request):
    flags = ("--data-backup-to", tmp_path / "backup") if getattr(request, "param", None) == "backed up" else ()
    environment = {"KVCONTROLLERD_NODE_DOWN_AFTER": "2s", "KVNODE_LOG_CHECKPOINT": "1MiB", "KVNODE_LOG_RETAIN": "0",
                   "KVNODE_LOG_SPILL": "0", "KVNODE_COPY_RATE": "1MiB"}
    yield from _running(tmp_path / "cluster", "--nodes", "3", "--spares", "0", "--groups", "2", *flags, environment=environment)


def test_what_the_last_replica_has_is_served(cluster):
    cluster.wait_until_risen()
    client = cluster.redis(timeout=30, decode_responses=True)
    succeed(cluster, "config", "set", "release.after", "1s")
    client.set("plain", "v")
    succeed(cluster, "table", "create", "joined", "--split", "m")
    for table in ("cut", "moved", "joined", "dropped"):
        client.execute_command("KV.CREATE", table, "IFMISSING")
        client.hset(table, mapping=RECORDS)
    left, right = shards(cluster, "joined")
    assert left["group"] != right["group"]
    cluster.wait_until_equal()
    cluster.kill("node-3")
    wait_for(lambda: succeed(cluster, "record", "put", "made", "k", "v"), 60)
    for key in "me":
        succeed(cluster, "split", "cut", "--at", key, "--to", "none", "--wait")
    moved, = shards(cluster, "moved")
    succeed(cluster, "shard", "move", moved["id"], "--to", 3 - moved["group"], "--wait")
    succeed(cluster, "shard", "merge", left["id"], "--wait")
    succeed(cluster, "table", "drop", "dropped", "--yes")
    wait_for(lambda: not any("formerCopy" in one for one in cluster.json("ops", "list")["operations"]), 60, "the end of former copies")
    cluster.kill("node-1", "node-2")
    cluster.kvctl("playground", "start", "node-3", "--timeout", "1s")

    wait_for(lambda: succeed(cluster, "group", "unsafe-recover", "1", "--yes", "--wait"), 60)
    waits = f"operation {reconciliation(cluster)['id']} waits: group 2 has no serving leader"
    wait_for(lambda: waits in cluster.kvctl("doctor").stdout, 60, "the doctor's word")
    wait_for(lambda: succeed(cluster, "group", "unsafe-recover", "2", "--yes", "--wait"), 60)
    wait_for(lambda: reconciliation(cluster)["finished"], 60, "the end of the reconciliation")

    assert reconciliation(cluster)["outcome"] == (
        "the groups match the shard map; table made restarts empty from the first key to the last")
    for table in ("cut", "moved", "joined"):
        assert client.hgetall(table) == RECORDS, table
        assert client.hset(table, mapping=dict.fromkeys("bnz", "new")) == 3
    assert client.hgetall("made") == {} and client.hset("made", "k", "again") == 1
    assert [client.type(name) for name in ("made", "dropped", "plain")] == ["hash", "none", "string"]
    assert [shard["start"] for shard in shards(cluster, "cut")] == ["", "e", "m"]
    assert [shard["group"] for shard in shards(cluster, "moved")] == [moved["group"]]
    assert [shard["group"] for shard in shards(cluster, "joined")] == [left["group"], right["group"]]
    # Nothing of the past is in the way.
    succeed(cluster, "shard", "move", moved["id"], "--to", 3 - moved["group"], "--wait")
    assert client.hlen("moved") == len(RECORDS) + 3


@pytest.mark.parametrize("cluster", ["backed up"], indirect=True)
@pytest.mark.extended
def test_the_backup_has_what_a_revival_loses_and_does_not_bring_it_back(cluster):
    def stored():
        """A moment that can be restored."""
        moment = text(int(time.time() * 1000))
        wait_for(lambda: succeed(cluster, "backup", "now", "--scope", "data"), 120)
        return moment

    cluster.wait_until_risen()
    client = cluster.redis(timeout=30, decode_responses=True)
    for table in ("stays", "moved"):
        succeed(cluster, "table", "create", table)
        client.hset(table, mapping=RECORDS)
    stored()
    cluster.wait_until_equal()
    cluster.kill("node-3")
    moved, = shards(cluster, "moved")
    wait_for(lambda: succeed(cluster, "record", "put", "stays", "lost", "v"), 60)
    succeed(cluster, "shard", "move", moved["id"], "--to", 3 - moved["group"], "--wait")
    wait_for(lambda: succeed(cluster, "record", "put", "moved", "lost", "v"), 60)
    before = stored()
    cluster.kill("node-1", "node-2")
    cluster.kvctl("playground", "start", "node-3", "--timeout", "1s")
    for group in (1, 2):
        wait_for(lambda: succeed(cluster, "group", "unsafe-recover", group, "--yes", "--wait"), 60)  # noqa: B023
    wait_for(lambda: reconciliation(cluster)["finished"], 60, "the end of the reconciliation")
    for table in ("stays", "moved"):
        # The new log grows beyond the lost one.
        for number in range(100):
            client.hset(table, "new", number)
    stored()
    after = stored()

    for table in ("stays", "moved"):
        for name, moment, more in (("before", before, {"lost": "v"}), ("after", after, {"new": "99"})):
            succeed(cluster, "table", "restore", table, "--at", moment, "--as", f"{table}-{name}", "--wait")
            assert client.hgetall(f"{table}-{name}") == RECORDS | more, (table, name)


@pytest.mark.parametrize("cluster", ["backed up"], indirect=True)
def test_a_restore_fails_when_its_shards_may_be_lost(cluster):
    def operation():
        return next(one for one in cluster.json("ops", "list")["operations"] if one["kind"] == "restoreTable")

    cluster.wait_until_risen()
    client = cluster.redis(timeout=30, decode_responses=True)
    # At 1 MiB/s the last shards are restored seconds after the first.
    records = {f"k{number}": "v" * 40_000 for number in range(200)}
    succeed(cluster, "table", "create", "t", "--partition", "hash", "--vranges", "64")
    client.hset("t", mapping=records)
    moment = text(int(time.time() * 1000))
    wait_for(lambda: succeed(cluster, "backup", "now", "--scope", "data"), 120)
    cluster.wait_until_equal()
    cluster.kill("node-3")
    wait_for(lambda: succeed(cluster, "table", "restore", "t", "--at", moment, "--as", "r", "--no-wait"), 60)
    wait_for(lambda: any(shard["state"] == "active" for shard in shards(cluster, "r")), 60, "a whole shard")
    cluster.kill("node-1", "node-2")
    assert operation()["step"] == "copying"
    cluster.kvctl("playground", "start", "node-3", "--timeout", "1s")
    for group in (1, 2):
        wait_for(lambda: succeed(cluster, "group", "unsafe-recover", group, "--yes", "--wait"), 60)  # noqa: B023
    wait_for(lambda: operation()["finished"] and reconciliation(cluster)["finished"], 60, "the end of both")
    assert operation()["step"] == "failed" and "was recovered from quorum loss: restore the table again" in operation()["outcome"]
    wait_for(lambda: [table["name"] for table in cluster.json("table", "list")["tables"]] == ["t"], 60, "the end of the hidden table")
    assert client.hgetall("t") == records


@pytest.mark.long
def test_a_replica_in_the_middle_of_a_snapshot_goes_on_with_what_it_had(cluster):
    cluster.wait_until_risen()
    client = cluster.redis(timeout=30)
    client.execute_command("KV.CREATE", "t")
    client.hset("t", "early", "v")
    group = cluster.group_of("t")["id"]
    cluster.wait_until_equal()
    cluster.kill("node-3")
    for number in range(100):
        wait_for(lambda: [client.hset("t", number, os.urandom(1 << 20))])  # noqa: B023
    cluster.kvctl("playground", "start", "node-3", "--timeout", "1s")
    wait_for(lambda: any(replica["state"] == "restoring" for replica in cluster.group_of("t")["replicas"]), 30, "a snapshot")
    cluster.kill("node-1", "node-2")
    wait_for(lambda: "is aborting an incomplete snapshot" in cluster.kvctl("group", "unsafe-recover", group, "--yes").stderr, 30, "the refusal")
    wait_for(lambda: succeed(cluster, "group", "unsafe-recover", group, "--yes", "--wait"), 60)
    assert client.hgetall("t") == {b"early": b"v"}
