"""Only an operator splits `_keys`, and is told what that breaks."""

import pytest
import redis
from conftest import wait_for


def findings(cluster):
    return {finding["code"]: finding for finding in cluster.json("doctor")["findings"]}


@pytest.mark.rules("split.hot")
def test_load_does_not_break_transactions(fresh_cluster):
    cluster = fresh_cluster
    cluster.wait_until_risen()
    client = cluster.redis()
    keys = [f"page:{number * 37 % 200:03}" for number in range(200)]
    client.mset(dict.fromkeys(keys, "x"))
    for name, value in (("split.rate", 20), ("split.sustain", "1s")):
        assert cluster.kvctl("config", "set", name, value).returncode == 0

    def transaction():
        return client.pipeline().set("a", 1).set("z", 1).execute()

    def rule_has_decided():
        for key in keys:
            client.get(key)
        return len(cluster.json("shard", "list", "_keys")["shards"]) > 1 or (
            "split.keys is off" in cluster.kvctl("cluster", "why").stdout and "RK054" in findings(cluster))
    wait_for(rule_has_decided, what="a decision of split.hot")
    assert len(cluster.json("shard", "list", "_keys")["shards"]) == 1
    assert transaction() == [True, True]
    assert "RK053" not in findings(cluster)

    assert cluster.kvctl("config", "set", "split.hot", "off").returncode == 0
    split = ("split", "_keys", "--at", "page:100")
    assert "RENAME and MSETNX will fail" in cluster.kvctl(*split, "--dry-run").stdout
    assert cluster.kvctl(*split, "--wait").returncode == 0
    with pytest.raises(redis.ResponseError, match="different groups"):
        transaction()
    wait_for(lambda: cluster.kvctl("doctor").returncode == 0, what="a healthy cluster despite the split")
    merge = findings(cluster)["RK053"]["advice"].rpartition("kvctl ")[2].split()
    assert cluster.kvctl(*merge, "--wait").returncode == 0
    assert transaction() == [True, True]
    assert "RK053" not in findings(cluster)
