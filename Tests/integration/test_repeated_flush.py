"""What kvctl says when a recovery point or an export is empty, and when a restore keeps live keys."""

import pytest
import redis
from test_access_cluster import do
from test_key_transfer import REFUSED, backed_up, exported


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    yield from backed_up(tmp_path_factory.mktemp("repeated-flush"))


def test_the_point_between_two_flushes_names_the_earlier_one(cluster):
    client, flags = redis.Redis(host="127.0.0.1", port=cluster.resp_port, db=3), ("--database", "3")
    assert client.mset({"lost": "old", "rewritten": "old"}) and client.flushdb() and client.flushdb()
    refused = cluster.kvctl("keys", "restore", "*", *flags, "--before-flush")
    earlier = [one["point"] for one in cluster.json("backup", "points")["deletions"]][1]
    assert refused.returncode == REFUSED and f"--at {earlier}" in refused.stderr, refused
    plan = do(cluster, "table", "restore", "_db3", "--before-flush", "--as", "_db4", "--dry-run")
    assert f"--at {earlier}" in plan.stderr, plan
    client.set("rewritten", "new")
    restored = do(cluster, "keys", "restore", "*", *flags, "--at", earlier)
    assert "'rewritten'" in restored.stderr and "warning" not in restored.stderr, restored
    assert client.mget("lost", "rewritten") == [b"old", b"new"]
    result = do(cluster, "keys", "export", "*", "--database", "5")
    assert exported(result.stdout) == [] and "database 5" in result.stderr, result
