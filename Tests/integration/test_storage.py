"""What nodes do with their disks: snapshots for those that lag, freed space, several directories."""

import contextlib
import random
import shutil
import signal
from pathlib import Path

import pytest

from conftest import _running, wait_for
from test_metrics import value


def table_bytes(*directories):
    """Of the table files of these data directories. One may be gone when its turn comes."""
    total = 0
    for directory in directories:
        for path in Path(directory).glob("lsm/*.sst"):
            with contextlib.suppress(FileNotFoundError):
                total += path.stat().st_size
    return total


def newest_table_file(directory):
    """Its number: each file that is written has the next one."""
    return max(int(path.stem) for path in directory.glob("lsm/*.sst"))


def fill(client, table, count, size=200, prefix="k"):
    """Writes `count` records; returns them."""
    records = {f"{prefix}{number:06d}".encode(): b"%06d" % number * (size // 6)
               for number in range(count)}
    keys = list(records)
    for start in range(0, count, 500):
        pipeline = client.pipeline(transaction=False)
        for key in keys[start:start + 500]:
            pipeline.hset(table, key, records[key])
        pipeline.execute()
    return records


def follower_of(cluster, table):
    group = cluster.group_of(table)
    return next(replica["node"] for replica in group["replicas"]
                if replica["node"] != group["leader"])


def test_follower_that_lags_far_gets_a_snapshot(small_log_cluster):
    cluster = small_log_cluster
    client = cluster.redis()
    client.execute_command("KV.CREATE", "t", "ENGINE", "BTREE")
    records = fill(client, "t", 1000)
    lagging = follower_of(cluster, "t")
    cluster.keep_away(lagging)
    records |= fill(client, "t", 8000, prefix="later")
    # More in a row than one chunk passes over.
    gone = [b"k000007", *(b"later%06d" % number for number in range(1000, 6000))]
    client.hdel("t", *gone)
    for key in gone:
        del records[key]
    cluster.start(lagging)
    log = cluster.directory / "logs" / f"{lagging}.log"
    wait_for(lambda: "snapshot installed" in log.read_text(), what="an installed snapshot")
    cluster.wait_until_equal()

    # Without the leader, the one that got the snapshot is needed for every majority.
    group = cluster.group_of("t")
    assert group["leader"] != lagging
    client.hset("t", "after", "snapshot")
    records[b"after"] = b"snapshot"
    leader = group["leader"]
    cluster.wait_until_equal()
    cluster.kill(leader)
    wait_for(lambda: cluster.redis().hgetall("t") == records, what="all records at the new leader")
    cluster.start(leader)
    cluster.wait_until_equal()


@pytest.fixture
def slow_snapshot_cluster(tmp_path):
    """Like `small_log_cluster`, with snapshots slow enough to be interrupted."""
    yield from _running(tmp_path / "cluster", "--disks", "2", "--groups", "4", environment={
        "KVNODE_LOG_CHECKPOINT": "256KiB", "KVNODE_LOG_RETAIN": "0", "KVNODE_LOG_SPILL": "0", "KVNODE_COPY_RATE": "8MiB"})


def test_snapshot_is_repeated_when_the_receiver_dies(slow_snapshot_cluster):
    cluster = slow_snapshot_cluster
    client = cluster.redis()
    client.execute_command("KV.CREATE", "t")
    records = fill(client, "t", 12000, size=2400)
    lagging = follower_of(cluster, "t")
    cluster.keep_away(lagging)
    records |= fill(client, "t", 4000, prefix="later")
    cluster.start(lagging)
    log = cluster.directory / "logs" / f"{lagging}.log"
    wait_for(lambda: "receiving a snapshot" in log.read_text(), what="the start of a snapshot")
    cluster.kill(lagging)
    cluster.start(lagging)
    cluster.wait_until_equal()
    assert log.read_text().count("receiving a snapshot") >= 2
    leader = cluster.group_of("t")["leader"]
    cluster.kill(leader)
    wait_for(lambda: cluster.redis().hgetall("t") == records, what="all records at the new leader")


@pytest.mark.extended
def test_nothing_of_an_interrupted_snapshot_stays(slow_snapshot_cluster):
    """A record that came with a snapshot which was interrupted, and that was deleted before the next
    one, must not come back."""
    cluster = slow_snapshot_cluster
    cluster.wait_until_risen()
    client = cluster.redis(timeout=30)
    client.execute_command("KV.CREATE", "t", "ENGINE", "BTREE")
    early = fill(client, "t", 40000, size=1200, prefix="a")
    lagging = follower_of(cluster, "t")
    cluster.keep_away(lagging)
    fill(client, "t", 4000, prefix="b")
    log = cluster.directory / "logs" / f"{lagging}.log"
    cluster.start(lagging)
    wait_for(lambda: "receiving a snapshot" in log.read_text(), what="the start of a snapshot")
    wait_for(lambda: value(cluster.daemons[lagging], "kvnode_background_bytes_total", **{"class": "repair"}) > 8 << 20,
             what="the first slices")
    # An orderly end makes durable what came so far.
    cluster.kill(lagging, signal_number=signal.SIGTERM)
    assert "snapshot installed" not in log.read_text(), "the snapshot was too quick"
    # Some records stay, so that the group's log moves on far enough for another snapshot.
    keys = list(early)
    for start in range(0, len(keys), 1000):
        client.hdel("t", *keys[start:start + 1000])
    kept = fill(client, "t", 4000, prefix="c")
    cluster.start(lagging)
    wait_for(lambda: "snapshot installed" in log.read_text(), what="an installed snapshot")
    cluster.wait_until_equal()
    # Only the replica that got the snapshot has the newest write: it must lead without the leader.
    group = cluster.group_of("t")
    other = next(replica["node"] for replica in group["replicas"]
                 if replica["node"] not in (lagging, group["leader"]))
    cluster.kill(other)
    client.hset("t", "last", "1")
    cluster.wait_until_caught_up_but(other)
    cluster.kill(group["leader"])
    cluster.start(other)
    wait_for(lambda: cluster.group_of("t")["leader"] == lagging, what="the receiver as leader")
    left = {key for key in cluster.redis(timeout=30).hkeys("t") if key.startswith(b"a")}
    assert not left, f"{len(left)} deleted records came back: {sorted(left)[:3]}"
    assert cluster.redis(timeout=30).hlen("t") == 4000 + len(kept) + 1


@pytest.mark.parametrize("engine", ["LSM", "BTREE"])
def test_dropped_table_gives_its_space_back(fresh_cluster, engine):
    client = fresh_cluster.redis()
    client.execute_command("KV.CREATE", "kept", "ENGINE", engine)
    client.execute_command("KV.CREATE", "dropped", "ENGINE", engine)
    kept = fill(client, "kept", 500)
    fill(client, "dropped", 10000, size=1200)
    node = fresh_cluster.group_of("dropped")["leader"]
    directory = fresh_cluster.daemons[node]["data"][0]
    client.delete("dropped")

    def records():
        shards = fresh_cluster.json("shard", "list")["shards"]
        return {shard["table"] for shard in shards}
    wait_for(lambda: records() == {"kept"}, what="the end of the dropped table's shards")
    if engine == "LSM":
        wait_for(lambda: table_bytes(directory) < 2_000_000,
                 what="the end of the dropped table's files")
    assert client.hgetall("kept") == kept
    # The name is free again, and nothing of the old table shows.
    client.execute_command("KV.CREATE", "dropped")
    client.hset("dropped", "new", "1")
    assert client.hgetall("dropped") == {b"new": b"1"}


@pytest.mark.parametrize("is_stopped", [False, True])
@pytest.mark.extended_cases("False")
def test_a_table_of_many_shards_is_compacted_away_at_once(tmp_path, is_stopped):
    """Also by a node that is stopped right behind the drop. It lies between two tables, in one file."""
    for cluster in _running(tmp_path / "cluster", "--nodes", "1", "--spares", "0", "--replicas", "1"):
        directory = Path(cluster.daemons["node-1"]["data"][0])
        client = cluster.redis(timeout=60)
        client.execute_command("KV.CREATE", "older")
        kept = fill(client, "older", 500)
        client.execute_command("KV.CREATE", "dropped", "PARTITION", "HASH", "VRANGES", 4096)
        client.hset("dropped", mapping={number: random.randbytes(1_000) for number in range(5_000)})
        client.execute_command("KV.CREATE", "newer")
        fill(client, "newer", 500)
        # Its records are in files from here on.
        cluster.down()
        cluster.up()
        assert table_bytes(directory) > 5_000_000
        before = newest_table_file(directory)
        client = cluster.redis(timeout=60)
        client.execute_command("KV.DROP", "dropped")
        if is_stopped:
            cluster.down()
            cluster.up()
        wait_for(lambda: table_bytes(directory) < 500_000, what="the end of the dropped table's files")
        assert newest_table_file(directory) - before < 25
        assert cluster.redis().hgetall("older") == cluster.redis().hgetall("newer") == kept


def test_groups_use_every_data_directory(small_log_cluster):
    cluster = small_log_cluster
    client = cluster.redis()
    client.execute_command("KV.CREATE", "t", "PARTITION", "HASH", "VRANGES", 16)
    records = fill(client, "t", 2000)

    def are_used():
        for node in cluster.json("node", "list")["nodes"]:
            if node["state"] == "up":
                assert len(node["disks"]) == 2
                assert all(disk["dataBytes"] > 0 for disk in node["disks"]), node
        return True

    wait_for(are_used, what="data on every disk")
    cluster.kill(*cluster.daemons)
    result = cluster.kvctl("playground", "up", "--detach")
    assert result.returncode == 0, result.stderr
    assert client.hgetall("t") == records


def test_data_directories_may_not_be_swapped(small_log_cluster):
    """The map names replicas by the place of their directory."""
    cluster = small_log_cluster
    name = "node-1"
    first, second = (Path(path) for path in cluster.daemons[name]["data"])
    cluster.keep_away(name)
    aside = first.with_name("aside")

    def swap():
        first.rename(aside)
        second.rename(first)
        aside.rename(second)
    swap()
    result = cluster.kvctl("playground", "start", name)
    assert result.returncode != 0
    assert "keep the order of data directories" in result.stderr + cluster.log_tails()
    swap()
    cluster.start(name)
    cluster.wait_until_caught_up()


@pytest.fixture
def full_cluster(tmp_path):
    """Every node has a replica of every group, so none can take over from another. Two data directories
    each."""
    yield from _running(
        tmp_path / "cluster", "--nodes", "3", "--spares", "0", "--disks", "2", "--groups", "4")


@pytest.mark.rules("repair")
def test_a_lost_data_directory_costs_its_own_replicas_only(full_cluster):
    """The node serves on with the other one, and the empty one is filled anew."""
    cluster = full_cluster
    client = cluster.redis(timeout=30)
    client.execute_command("KV.CREATE", "t", "PARTITION", "HASH")
    records = fill(client, "t", 2000)
    assert cluster.kvctl("config", "set", "repair.after", "2s").returncode == 0
    name = "node-1"
    _, lost = (Path(path) for path in cluster.daemons[name]["data"])

    def replicas():
        return {group["id"]: replica["replica"] for group in cluster.groups()
                for replica in group["replicas"] if replica["node"] == name}
    before = replicas()
    cluster.kill(name)
    for path in lost.iterdir():
        shutil.rmtree(path) if path.is_dir() else path.unlink()
    cluster.start(name)
    assert "disks 2" in (lost / "identity").read_text()

    def is_filled():
        after = replicas()
        stayed = [group for group in before if after.get(group) == before[group]]
        return len(after) == len(before) and 0 < len(stayed) < len(before)
    wait_for(is_filled, 60, "new replicas in the place of the lost ones")
    cluster.wait_until_caught_up(60)
    cluster.wait_until_healthy(60)
    assert dict(client.hgetall("t")) == records


@pytest.mark.parametrize("partition, overhead", [("RANGE", 25), ("HASH", 27)])
def test_record_overhead_is_within_thirty_bytes(cluster, partition, overhead):
    """Sequencer, flags and the table's prefix: what every record costs beside key and value."""
    client, table = cluster.redis(), f"overhead-{partition}"
    client.execute_command("KV.CREATE", table, "PARTITION", partition)
    records = fill(client, table, 3000)
    payload = sum(len(key) + len(value) for key, value in records.items())

    def counted():
        shards = cluster.json("shard", "list", table)["shards"]
        return (sum(shard["records"] or 0 for shard in shards) == len(records)
                and sum(shard["bytes"] or 0 for shard in shards))
    total = wait_for(counted, what="the count of all records")
    assert (total - payload) / len(records) == overhead <= 30
