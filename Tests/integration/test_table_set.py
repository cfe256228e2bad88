"""`kvctl table set` changes a table's engine and replica count while clients write."""

import json

from test_former_copies import do
from test_split import Traffic


def test_engine_and_replicas_change_under_load(fresh_cluster):
    cluster = fresh_cluster
    cluster.wait_until_risen()
    change = ("table", "set", "table", "--engine", "btree", "--replicas", "1")
    with Traffic(cluster, records=500, pause=0.005) as traffic:
        before = cluster.group_of("table")["id"]
        assert cluster.json(*change, "--dry-run")["verb"] == "table.alter"
        assert cluster.kvctl("table", "set", "table", "--replicas", "5").returncode != 0, "too few nodes"
        assert cluster.group_of("table")["id"] == before

        operation = json.loads(do(cluster, *change, "--wait", "-o", "json"))
        assert (operation["kind"], operation["step"], operation["tables"]) == ("alterTables", "done", ["table"])
        traffic.go_on()
    traffic.check()
    table, group = cluster.json("table", "describe", "table"), cluster.group_of("table")
    assert (table["engine"], table["replicas"]) == ("BTREE", 1)
    assert (group["engine"], len(group["replicas"])) == ("BTREE", 1)
