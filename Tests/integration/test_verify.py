"""`kvctl table verify` and `kvctl keys salvage` with real processes. ClusterScenarioTests has the cases with damage."""

import json


def test_verify_counts_what_it_checked_and_salvage_copies_in_batches(fresh_cluster):
    cluster = fresh_cluster
    cluster.wait_until_risen()
    jobs = [b"job%d" % number for number in range(2000)]
    with cluster.redis(timeout=60, db=1) as client:
        client.rpush("jobs", *jobs)
        salvage = ("keys", "salvage", "jobs", r"saved\xff", "--database", "1")
        assert cluster.json(*salvage) == {"elements": len(jobs)}
        assert client.lrange(b"saved\xff", 0, -1) == jobs
        repeated = cluster.kvctl(*salvage)
        assert repeated.returncode != 0 and "already exists" in repeated.stderr
        assert client.llen(b"saved\xff") == len(jobs)

    result = cluster.kvctl("table", "verify", "_db1", "-o", "json")
    assert result.returncode == 0, result.stderr
    operation = json.loads(result.stdout)
    assert (operation["kind"], operation["step"]) == ("verifyTables", "done") and "findings" not in operation
    assert operation["verification"]["collections"] == 2 and operation["verification"]["shards"] == 1
    assert cluster.kvctl("table", "verify").returncode == 0
    assert cluster.kvctl("table", "verify", "missing").returncode != 0
