"""Daemons whose log directory is deleted while they run."""

import pytest
import redis
from conftest import _running, wait_for

pytestmark = pytest.mark.fault


@pytest.fixture
def lone_cluster(tmp_path):
    yield from _running(tmp_path / "cluster", "--nodes", "1", "--spares", "0", "--replicas", "1", "--groups", "1")


def remove_log(cluster, daemon):
    """Moves the directory away first, because the daemon restores files as long as it exists."""
    [directory] = (cluster.directory / daemon / "data").glob("**/log")
    moved = directory.rename(cluster.directory / f"{daemon}-log")
    for path in moved.iterdir():
        path.unlink()


def test_nothing_is_acknowledged_into_a_lost_log(lone_cluster):
    cluster, client = lone_cluster, lone_cluster.redis(timeout=2)
    wait_for(lambda: client.set("before", 1), what="the first write")
    remove_log(cluster, "node-1")
    with pytest.raises(redis.RedisError):
        client.set("after", 1)
    wait_for(lambda: "RK021" in [finding["code"] for finding in cluster.json("doctor")["findings"]], what="a failed disk")

    assert cluster.kvctl("config", "set", "split.rate", "50000").returncode == 0
    remove_log(cluster, "controller-1")
    assert cluster.kvctl("config", "set", "split.rate", "60000", "--timeout", "2s").returncode != 0
    log = cluster.directory / "logs" / "controller-1.log"
    wait_for(lambda: "cannot be restored" in log.read_text(), what="the cause in the controller's log")
