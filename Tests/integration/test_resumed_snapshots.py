"""Snapshots that are interrupted, paused, or short of room."""

import json
import random
import shutil
import time
from pathlib import Path

import pytest
from conftest import _running, wait_for
from test_metrics import value
from test_split import shown, wait_for_end

pytestmark = pytest.mark.fault

NO_LOG = {"KVNODE_LOG_CHECKPOINT": "1MiB", "KVNODE_LOG_RETAIN": "0", "KVNODE_LOG_SPILL": "0"}
MIB = 1 << 20
# In MiB. A follower has room for 30, and can free two log segments of 64.
MORE_THAN_THE_LOG_FREES = 170


@pytest.fixture
def slow_cluster(tmp_path):
    yield from _running(tmp_path / "cluster", "--groups", "1", environment=NO_LOG | {"KVNODE_COPY_RATE": "4MiB"})


@pytest.fixture
def cluster(tmp_path):
    yield from _running(tmp_path / "cluster", "--groups", "1", "--nodes", "3", "--spares", "0", environment=NO_LOG)


class Table:
    """Table `t`, with 16 incompressible records per MiB."""

    def __init__(self, cluster, engine):
        cluster.wait_until_risen()
        self.cluster, self.client = cluster, cluster.redis(timeout=30)
        self.random, self.records = random.Random(1), {}
        self.client.execute_command("KV.CREATE", "t", "ENGINE", engine)
        self.group = cluster.group_of("t")["id"]

    def put(self, mebibytes):
        for first in range(0, 16 * mebibytes, 16):
            new = {b"%05d" % number: self.random.randbytes(64 << 10) for number in range(first, first + 16)}
            self.client.hset("t", mapping=new)
            self.records |= new

    def change_both_ends(self):
        """Changes records that a copy has passed, and records that it has not."""
        keys = sorted(self.records)
        new = {key: self.random.randbytes(8) for key in (keys[len(keys) % 8 + 8], keys[-2])}
        wait_for(lambda: [self.client.hdel("t", keys[0]), self.client.hset("t", mapping=new)])
        del self.records[keys[0]]
        self.records |= new

    def followers(self):
        group = self.cluster.group_of("t")
        return [replica["node"] for replica in group["replicas"] if replica["node"] != group["leader"]]

    def check(self, node):
        self.cluster.wait_until_equal(60)
        wait_for(lambda: self.cluster.group_of("t")["leader"] == node
                 or self.cluster.kvctl("group", "transfer-leader", self.group, node, "--wait").returncode == 0, what=f"{node} as leader")
        held = dict(self.client.hscan_iter("t", count=16))
        assert not [key for key in held.keys() | self.records.keys() if held.get(key) != self.records.get(key)]


def logged(cluster, node, message):
    lines = (cluster.directory / "logs" / f"{node}.log").read_text().split("\n")[:-1]
    return [json.loads(line) for line in lines if message in line]


def copied(cluster, node, direction="received"):
    return value(cluster.daemons[node], "kvnode_snapshot_bytes_total", direction=direction)


def progress_files(cluster, node):
    return list(Path(cluster.daemons[node]["data"][0]).glob("*/fill-*[0-9]"))


def start_replace(cluster, table):
    """Returns the operation once its copy has stored some progress."""
    operation = cluster.json("replace", "--group", table.group, "--replica", table.followers()[0], "--no-wait")["id"]
    wait_for(lambda: copied(cluster, "node-4") > 10 * MIB, what="a part of the copy")
    return operation


def test_a_replace_resumes_after_a_pause_and_kills_of_every_party(slow_cluster):
    cluster = slow_cluster
    table = Table(cluster, "LSM")
    table.put(48)
    replaced, source = table.followers()
    operation = start_replace(cluster, table)
    assert cluster.kvctl("ops", "pause", operation).returncode == 0

    def stands_still():
        before = copied(cluster, "node-4")
        time.sleep(1)
        return copied(cluster, "node-4") == before
    wait_for(stands_still, what="the pause")
    assert not logged(cluster, "node-4", "snapshot_installed"), "the pause did not stop the copy"

    first = copied(cluster, "node-4")
    wait_for(lambda: copied(cluster, source, "sent"), what="the other follower as a source")
    assert not copied(cluster, replaced, "sent")
    for victim in ("node-4", source, cluster.group_of("t")["leader"]):
        cluster.kill(victim)
        if victim == "node-4":
            assert cluster.kvctl("ops", "resume", operation).returncode == 0
        table.change_both_ends()
        cluster.start(victim)
        goal = copied(cluster, "node-4") + MIB
        wait_for(lambda goal=goal: copied(cluster, "node-4") > goal or logged(cluster, "node-4", "snapshot_installed"),
                 what=f"progress after the kill of {victim}")
    assert wait_for_end(cluster, operation)["step"] == "done", shown(cluster, operation)
    # Two slices are at most 6 MiB here.
    assert first + copied(cluster, "node-4") < 55 * MIB
    wait_for(lambda: not progress_files(cluster, "node-4"), what="the removal of the progress file")
    table.check("node-4")


@pytest.mark.extended
def test_a_copy_with_damaged_progress_starts_again(slow_cluster):
    cluster = slow_cluster
    table = Table(cluster, "LSM")
    table.put(32)
    operation = start_replace(cluster, table)
    cluster.kill("node-4")
    [path] = progress_files(cluster, "node-4")
    content = bytearray(path.read_bytes())
    content[-12] ^= 1
    path.write_bytes(content)
    table.change_both_ends()
    cluster.start("node-4")
    assert wait_for_end(cluster, operation)["step"] == "done", shown(cluster, operation)
    assert int(logged(cluster, "node-4", "receiving a snapshot")[-1]["resumed_bytes"]) == 0
    table.check("node-4")


def leave_behind(cluster, small_disk, engine, held, written):
    """A stopped follower that has `held` MiB, has missed `written` MiB, and has room for about 30 more."""
    table = Table(cluster, engine)
    table.put(held)
    cluster.wait_until_caught_up()
    node = table.followers()[0]
    assert cluster.kvctl("playground", "stop", node).returncode == 0
    directory = Path(cluster.daemons[node]["data"][0])
    # A start would delete it, and so gain room.
    (directory / "log" / "spare.log.tmp").unlink(missing_ok=True)
    small_disk(directory, "400m")
    (directory / "other-files").write_bytes(bytes(shutil.disk_usage(directory).free - 68 * MIB))
    table.put(written)
    return table, node, directory / "other-files"


@pytest.mark.parametrize("engine", ["LSM", "BTREE"])
@pytest.mark.extended_cases("BTREE")
def test_a_follower_without_room_for_two_copies_catches_up(small_disk, cluster, engine):
    table, node, _ = leave_behind(cluster, small_disk, engine, held=MORE_THAN_THE_LOG_FREES, written=16)
    cluster.start(node)
    wait_for(lambda: logged(cluster, node, "snapshot_installed"), 60, "the snapshot")
    assert logged(cluster, node, "outdated records")
    assert copied(cluster, node) < (MORE_THAN_THE_LOG_FREES + 12) * MIB
    table.check(node)


def test_a_follower_frees_its_log_before_it_drops_records(small_disk, cluster):
    table, node, _ = leave_behind(cluster, small_disk, "LSM", held=80, written=16)
    cluster.start(node)
    wait_for(lambda: logged(cluster, node, "snapshot_installed"), 60, "the snapshot")
    assert not logged(cluster, node, "outdated records")
    table.check(node)


@pytest.mark.extended
def test_records_are_dropped_only_beside_a_majority_and_a_kill_loses_nothing(small_disk, cluster):
    table, node, _ = leave_behind(cluster, small_disk, "LSM", held=MORE_THAN_THE_LOG_FREES, written=16)
    [other] = set(table.followers()) - {node}
    cluster.kill(other)
    cluster.kvctl("playground", "start", node, "--timeout", "1s")
    wait_for(lambda: logged(cluster, node, "does not fit"), what="the lack of room")
    time.sleep(5)
    assert not logged(cluster, node, "outdated records")
    cluster.start(other)
    wait_for(lambda: logged(cluster, node, "outdated records"), what="the drop")
    cluster.kill(node)
    cluster.start(node)
    wait_for(lambda: logged(cluster, node, "snapshot_installed"), 60, "the snapshot")
    table.check(node)


@pytest.mark.extended
def test_a_copy_that_cannot_fit_waits_for_room(small_disk, cluster):
    table, node, ballast = leave_behind(cluster, small_disk, "LSM", held=2, written=128)
    wait_for(lambda: sum(int(shard["bytes"] or 0) for shard in cluster.json("shard", "list", "t")["shards"]) > 120 * MIB, what="the size")
    cluster.start(node)
    wait_for(lambda: "RK015" in cluster.kvctl("doctor").stdout, what="the doctor's finding")
    assert copied(cluster, node) == 0
    ballast.unlink()
    table.check(node)
    assert not logged(cluster, node, "outdated records")
