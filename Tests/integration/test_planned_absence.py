"""A node that is stopped cleanly keeps its replicas for a while. The matrix is in RepairGraceTests."""

import re

import pytest
import redis
from conftest import Cluster, wait_for
from test_balance_reports import findings


def test_repair_waits_for_a_stopped_node_until_writes_need_it(tmp_path):
    cluster = Cluster(tmp_path / "cluster")
    try:
        cluster.up()
        cluster.wait_until_risen()
        client = cluster.redis()
        client.execute_command("KV.CREATE", "t")
        for setting in (("repair.after", "0s"), ("repair.grace", "5m")):
            assert cluster.kvctl("config", "set", *setting).returncode == 0
        assert cluster.kvctl("playground", "stop", "node-2").returncode == 0

        [finding] = wait_for(lambda: findings(cluster, "RK032"), 30, "the grace period")
        assert re.search(r"node-2 was stopped cleanly; .* within 2\d\d s", finding["text"])
        for subject in (("node", "node-2"), ("group", "1")):
            wait_for(lambda subject=subject: "was stopped cleanly" in cluster.kvctl("cluster", "why", *subject).stdout, what="the event")
        assert cluster.json("ops", "list")["operations"] == []

        # One refusal is enough, and only its own group is repaired.
        write = ("KV.PUT", "t", "k", "v", "ACKS", "ALL")
        with pytest.raises(redis.RedisError, match="not every replica"):
            client.execute_command(*write)
        wait_for(lambda: all(one["node"] != "node-2" for one in cluster.group_of("t")["replicas"]), what="the repair")
        wait_for(lambda: client.execute_command(*write), what="a write to every replica")
        assert len(cluster.json("ops", "list")["operations"]) == 1 and findings(cluster, "RK032")

        done = cluster.kvctl("replace", "node-2", "--wait")
        assert done.returncode == 0, done.stderr
    finally:
        cluster.down("--wipe", "--yes")
