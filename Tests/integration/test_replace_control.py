"""The replacement of a node uses all disks, stops when it is paused, and outlasts a reboot of the only spare."""

import random
import time

import pytest
from conftest import _running, wait_for
from test_former_copies import do
from test_split import shown, wait_for_end

pytestmark = pytest.mark.fault


@pytest.fixture
def cluster(tmp_path):
    """Two groups, each of which takes eight seconds to copy at the lowest rate of a replace."""
    environment = {"KVNODE_LOG_CHECKPOINT": "1MiB", "KVNODE_LOG_RETAIN": "0", "KVNODE_COPY_RATE": "1MiB",
                   "KVCONTROLLERD_NODE_SUSPECT_AFTER": "2s", "KVCONTROLLERD_NODE_DOWN_AFTER": "3s"}
    for cluster in _running(tmp_path / "cluster", "--disks", "2", environment=environment):
        cluster.wait_until_risen()
        do(cluster, "table", "create", "bulk", "--split", "128")
        generator, client = random.Random(1), cluster.redis()
        for number in range(256):
            client.hset("bulk", b"%03d" % number, generator.randbytes(512 << 10))
        yield cluster


def test_a_replace_runs_on_both_disks_and_outlasts_a_reboot(cluster):
    whole = cluster.json("replace", "node-3", "--no-wait")["id"]

    def parts():
        return [one for one in cluster.json("ops", "list")["operations"] if one.get("parent") == whole]

    wait_for(lambda: [one["step"] for one in parts() if one.get("bytesDone")] == ["catchingUp"] * 2, what="two copies at once")
    cluster.kill("node-4")
    wait_for(lambda: all("node-4 is down" in one["note"] for one in parts()), what="the wait for the spare")
    cluster.start("node-4")
    assert wait_for_end(cluster, whole)["step"] == "done"
    assert [one["step"] for one in parts()] == ["done"] * 2


@pytest.mark.extended
def test_a_paused_replace_copies_nothing(cluster):
    whole = cluster.json("replace", "node-3", "--no-wait")["id"]
    wait_for(lambda: shown(cluster, whole)["secondsLeft"], what="an estimate")
    do(cluster, "ops", "pause", whole)
    time.sleep(12)
    log = cluster.directory / "logs/node-4.log"
    assert "snapshot_installed" not in log.read_text()
    assert shown(cluster, whole)["secondsLeft"] is None
    do(cluster, "ops", "resume", whole, "--wait")
    assert log.read_text().count("snapshot_installed") == 2
