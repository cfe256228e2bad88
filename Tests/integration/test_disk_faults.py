"""Disks that fill up or rot: the node says so, the others go on, nothing wrong is served."""

import contextlib
import os
import resource
import socket
import tempfile
from pathlib import Path

import pytest
import redis

from conftest import _running, fill_up, run, wait_for
from test_metrics import value
from test_storage import fill, follower_of, table_bytes
from workload import Inserts, Workload

pytestmark = pytest.mark.fault

#: `StartupExitCode.storage`: the disk needs a person. Another one than for a wrong configuration.
EXIT_STORAGE = 65


def arguments_of(pid):
    return [part.decode() for part in Path(f"/proc/{pid}/cmdline").read_bytes().split(b"\0")[1:-1]]


def restart_on_small_disks(cluster, node, small_disk, size):
    disks = [Path(path) for path in cluster.daemons[node]["data"]]
    cluster.kill(node)
    for path in disks:
        small_disk(path, size)
    cluster.start(node)
    cluster.wait_until_equal()
    return disks


def flip_byte(path, offset):
    with open(path, "r+b") as file:
        file.seek(offset)
        byte = file.read(1)[0]
        file.seek(offset)
        file.write(bytes([byte ^ 0x40]))


@pytest.mark.parametrize("engine", ["LSM", "BTREE"])
@pytest.mark.extended_cases("BTREE")
@pytest.mark.rules("repair")
def test_a_full_disk_takes_no_puts_and_goes_on_by_itself(small_log_cluster, small_disk, engine):
    cluster = small_log_cluster
    client = cluster.redis(timeout=30)
    client.execute_command("KV.CREATE", "t", "ENGINE", engine)
    fill(client, "t", 500)
    victim = cluster.group_of("t")["leader"]
    directory = Path(cluster.daemons[victim]["data"][0])
    cluster.kill(victim)
    small_disk(directory, "200m")
    small_disk(Path(cluster.daemons[victim]["data"][1]), "200m")
    cluster.start(victim)
    cluster.wait_until_equal()
    client.execute_command("KV.CREATE", "register", "ENGINE", engine)
    with Inserts(cluster, "t") as inserts, Workload(cluster, "register", keys=4) as workload:
        wait_for(lambda: inserts.succeeded() > 100, what="inserts")
        for path in cluster.daemons[victim]["data"]:
            fill_up(path)

        def states():
            nodes = {node["name"]: node for node in cluster.json("node", "list")["nodes"]}
            return {disk["state"] for disk in nodes[victim]["disks"]}
        wait_for(lambda: "full" in states(), 60, "a report of the full disk")
        assert "RK022" in cluster.kvctl("doctor").stdout
        before = inserts.succeeded()
        wait_for(lambda: inserts.succeeded() > before + 200, what="inserts without the disk")
        # Room is made, and nothing is started again.
        pid = cluster.pid(victim)
        for path in cluster.daemons[victim]["data"]:
            Path(path, "ballast").unlink(missing_ok=True)
        wait_for(lambda: states() == {"healthy"}, 60, "disks with room")
        before = inserts.succeeded()
        wait_for(lambda: inserts.succeeded() > before + 200, what="inserts with the disk")
        assert cluster.pid(victim) == pid
        log = (cluster.directory / "logs" / f"{victim}.log").read_text()
        assert "disk failed" not in log
    # A write whose entry was on its way when the disk was full must not have been repeated.
    workload.check()
    stored = dict(cluster.redis(timeout=60).hgetall("t"))
    lost = [key for key in inserts.acknowledged if key not in stored]
    assert not lost, f"{len(lost)} of {len(inserts.acknowledged)} acknowledged are lost"
    cluster.wait_until_equal(60)
    cluster.wait_until_healthy()


def test_a_lack_of_inodes_is_measured_and_named(small_log_cluster, small_disk):
    cluster = small_log_cluster
    client = cluster.redis(timeout=30)
    client.execute_command("KV.CREATE", "t", "REPLICAS", 1)
    victim = cluster.group_of("t")["leader"]
    disks = restart_on_small_disks(cluster, victim, small_disk, "2g,nr_inodes=500")

    def inodes(name):
        return value(cluster.daemons[victim], name, disk=str(disks[0]))
    wait_for(lambda: inodes("kvnode_disk_inodes_free") == os.statvfs(disks[0]).f_favail, what="the free inodes")
    assert inodes("kvnode_disk_inodes") == 500

    def refusal():
        for path in disks:
            with contextlib.suppress(OSError):
                while True:
                    os.close(tempfile.mkstemp(dir=path, prefix="ballast")[0])
        try:
            client.hset("t", "k", os.urandom(1 << 20))
        except redis.ResponseError as error:
            return "is full" in str(error) and str(error)
    assert "(no inodes free)" in wait_for(refusal, 60, "a refused write")


@pytest.mark.extended
def test_a_drain_makes_room_on_a_full_disk(small_log_cluster, small_disk):
    cluster = small_log_cluster
    # Nobody but the operator moves replicas.
    assert cluster.kvctl("config", "set", "repair", "off").returncode == 0
    client = cluster.redis(timeout=30)
    client.execute_command("KV.CREATE", "t")
    victim = follower_of(cluster, "t")
    disks = restart_on_small_disks(cluster, victim, small_disk, "200m")
    for number in range(60):
        client.hset("t", number, os.urandom(1 << 20))
    cluster.wait_until_equal()
    wait_for(lambda: table_bytes(*disks) > 50 << 20, what="table files")
    for path in disks:
        fill_up(path)
    wait_for(lambda: "is full: only deletes are accepted" in cluster.kvctl("doctor").stdout, 60,
             "a report of the full disk")
    drained = cluster.kvctl("node", "drain", victim, "--wait")
    assert drained.returncode == 0, drained.stdout + drained.stderr
    wait_for(lambda: table_bytes(*disks) < 5 << 20, 60, "room")
    assert f"kvctl node drain {victim}" not in cluster.kvctl("doctor").stdout


def test_connections_leave_descriptors_to_the_disks(small_log_cluster):
    cluster = small_log_cluster
    client = cluster.redis(timeout=30)
    client.execute_command("KV.CREATE", "t")
    fill(client, "t", 500)
    victim = cluster.group_of("t")["leader"]
    pid = cluster.pid(victim)
    used = max(int(name) for name in os.listdir(f"/proc/{pid}/fd"))
    limit = (used + 16) * 4 // 3
    resource.prlimit(pid, resource.RLIMIT_NOFILE, (limit, limit))
    host, _, port = cluster.daemons[victim]["rpc"].rpartition(":")
    idle = [socket.create_connection((host, int(port))) for _ in range(2 * limit)]
    try:
        client.execute_command("KV.CREATE", "more")
        records = fill(client, "more", 20000)
        cluster.wait_until_equal(60)
        assert dict(client.hgetall("more")) == records
    finally:
        for connection in idle:
            connection.close()
    log = (cluster.directory / "logs" / f"{victim}.log").read_text()
    assert "disk failed" not in log
    assert cluster.pid(victim) == pid


def test_rot_amid_the_log_is_refused_with_a_code_of_its_own(fresh_cluster):
    cluster = fresh_cluster
    client = cluster.redis()
    client.execute_command("KV.CREATE", "t")
    records = fill(client, "t", 3000)
    cluster.wait_until_equal()
    victim = follower_of(cluster, "t")
    arguments = arguments_of(cluster.pid(victim))
    cluster.kill(victim)
    segment = max(Path(cluster.daemons[victim]["data"][0], "log").glob("*.log"))
    # In a record, with other batches behind it: the space between two batches means nothing.
    flip_byte(segment, segment.read_bytes().index(records[b"k001500"]))
    result = run("kvnode", *arguments)
    assert result.returncode == EXIT_STORAGE, result
    said = result.stdout + result.stderr
    assert str(segment) in said and "offset" in said, said
    # Starting again changes nothing, and the others go on.
    assert run("kvnode", *arguments).returncode == EXIT_STORAGE
    assert client.hset("t", "after", "rot") == 1


@pytest.mark.parametrize("count", [1, 4])
@pytest.mark.extended_cases("1", "4")
@pytest.mark.rules("repair")
def test_rot_in_a_table_file_is_never_served(small_log_cluster, count):
    """Whoever leads: the record itself, or an error until somebody else leads."""
    cluster = small_log_cluster
    client = cluster.redis(timeout=30)
    client.execute_command("KV.CREATE", "t")
    records = fill(client, "t", 20000)
    victim = cluster.group_of("t")["leader"]
    cluster.kill(victim)
    files = sorted((path for directory in cluster.daemons[victim]["data"]
                    for path in Path(directory, "lsm").glob("*.sst")),
                   key=lambda path: path.stat().st_size)[-count:]
    assert files
    for path in files:
        flip_byte(path, path.stat().st_size // 2)
    started = cluster.kvctl("playground", "start", victim).returncode == 0
    others = [replica["node"] for replica in cluster.group_of("t")["replicas"]
              if replica["node"] != victim]
    keys = list(records)

    def read_all():
        answers = cluster.redis(timeout=5)
        for start in range(0, len(keys), 1000):
            part = keys[start:start + 1000]
            for key, value in zip(part, answers.hmget("t", part)):
                assert value == records[key], f"{key} reads as {value!r:.40}"
        return True

    def read_all_or_error():
        try:
            return read_all()
        except redis.RedisError:
            return False
    wait_for(read_all_or_error, 60, "all records")
    if started:
        # Without another node the damaged one is needed, for the majority or as leader.
        for other in others:
            cluster.kill(other)
            for _ in range(5):
                read_all_or_error()
            cluster.start(other)
            wait_for(read_all_or_error, 60, "all records")
    wait_for(read_all_or_error, 60, "all records")


@pytest.mark.extended
def test_a_compaction_that_found_no_room_is_made_again(tmp_path, small_disk):
    """The dropped table shares its file with more than the disk has room for."""
    for cluster in _running(tmp_path / "cluster", "--nodes", "1", "--spares", "0", "--replicas", "1"):
        directory = Path(cluster.daemons["node-1"]["data"][0])
        client = cluster.redis(timeout=60)
        for table in "kept", "dropped":
            client.execute_command("KV.CREATE", table)
            for number in range(12):
                client.hset(table, number, os.urandom(1 << 20))
        cluster.down()
        small_disk(directory, "256m")
        cluster.up()
        fill_up(directory)
        wait_for(lambda: not (directory / "reserve").exists(), what="the end of the reserve")
        cluster.redis(timeout=60).execute_command("KV.DROP", "dropped")
        wait_for(lambda: "compact into" in (directory / "lsm/LOG").read_text(), what="a compaction without room")
        assert table_bytes(directory) > 24 << 20
        (directory / "ballast").unlink()
        wait_for(lambda: table_bytes(directory) < 13 << 20, 90, "the end of the dropped table's records")
        assert cluster.redis(timeout=60).hlen("kept") == 12
