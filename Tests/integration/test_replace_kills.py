"""The new replica of a replace is killed while it receives its copy, and comes back."""

import random

import pytest
from conftest import _running, wait_for
from test_operations import holders
from test_split import Traffic, shown, wait_for_end

pytestmark = [pytest.mark.fault, pytest.mark.real_syncs]


@pytest.fixture
def cluster(tmp_path):
    """Keeps so little log that a new replica needs a snapshot, which takes about four seconds."""
    yield from _running(tmp_path / "cluster", "--groups", "1", environment={
        "KVNODE_LOG_CHECKPOINT": "1MiB", "KVNODE_LOG_RETAIN": "0", "KVNODE_COPY_RATE": "8MiB"})


def test_killed_during_the_copy_of_a_replace(cluster):
    generator, client = random.Random(1), cluster.redis()
    client.execute_command("KV.CREATE", "bulk")
    bulk = {b"%03d" % number: generator.randbytes(256 << 10) for number in range(128)}
    for key, value in bulk.items():
        client.hset("bulk", key, value)
    spare_log = cluster.directory / "logs/node-4.log"
    with Traffic(cluster, records=100, pause=0.02) as traffic:
        leader = cluster.group_of("table")["leader"]
        leaving = next(node for node in holders(cluster)[1] if node != leader)
        operation = cluster.json("replace", "--group", 1, "--replica", leaving, "--no-wait")["id"]
        name = "node-4"
        wait_for(lambda: "receiving a snapshot" in spare_log.read_text(), what="the start of the copy")
        cluster.kill(name)
        assert "snapshot_installed" not in spare_log.read_text(), "the kill came after the copy"
        cluster.start(name)
        assert wait_for_end(cluster, operation)["step"] == "done", shown(cluster, operation)
        traffic.go_on()
    assert holders(cluster)[1] == sorted({"node-1", "node-2", "node-3", "node-4"} - {leaving})
    cluster.wait_until_equal()
    # Only a leader serves reads, so this checks the new replica's copy.
    if cluster.group_of("table")["leader"] != "node-4":
        transferred = cluster.kvctl("group", "transfer-leader", 1, "node-4", "--wait")
        assert transferred.returncode == 0, transferred.stderr
    traffic.check()
    assert [key for key, value in bulk.items() if client.hget("bulk", key) != value] == []
