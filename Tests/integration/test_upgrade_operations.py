"""Splits and replacements under load, before, during and after a rolling upgrade from the latest release."""

import pytest
from collection_clients import SHARDED, Collections, create_sharded_database
from conftest import BINARIES, wait_for
from harness.versions import FORMATS, HIGHEST_FORMAT, LATEST, VERSION
from test_chaos import check_every_replica
from test_faults import wait_for_progress
from test_split import Traffic, assert_tiled, shards, wait_for_end
from test_upgrade import CLIENTS, ORDERS, check, do, lose_a_leader, mixed, replace_a_node  # noqa: F401

pytestmark = pytest.mark.fault

RECORDS = 2_000


def split_and_replace(cluster, at):
    """Moves a part of the table and of the sharded database to the other group, and the replicas of a node to the spare."""
    cut = f"a{at:06d}"
    source = max((one for one in shards(cluster) if one["start"] <= cut), key=lambda one: one["start"])
    do(cluster, "split", "table", "--at", cut, "--to", 3 - source["group"], "--wait")
    assert next(one for one in shards(cluster) if one["start"] == cut)["group"] != source["group"]
    assert_tiled(cluster)
    split_the_database(cluster)
    replace_a_node(cluster)


def split_the_database(cluster):
    """It has a shard for each virtual range, so they are merged first. The upper half then moves."""
    table = f"_db{SHARDED}"
    while len(parts := shards(cluster, table)) > 1:
        do(cluster, "shard", "merge", parts[0]["id"], "--wait")
    do(cluster, "split", table, "--shard", parts[0]["id"], "--to", 3 - parts[0]["group"], "--wait")
    assert {one["group"] for one in shards(cluster, table)} == {1, 2}


def start_move(cluster, table, *flags):
    [shard] = shards(cluster, table)
    return cluster.json("shard", "move", shard["id"], "--to", 3 - shard["group"], "--no-wait", *flags)["id"]


@pytest.mark.parametrize("order, stops", [
    pytest.param("controllers-first", ["node-2"], id="controllers-first"),
    pytest.param("nodes-first", ["node-4"], id="shipped-defaults", marks=pytest.mark.shipped_defaults),
    pytest.param("nodes-first", ["node-1", "node-4", "controller-2", "router-2"], id="nodes-first", marks=pytest.mark.extended)])
def test_split_and_replace_during_a_rolling_upgrade(mixed, order, stops):  # noqa: F811
    cluster, old, cuts = mixed, mixed.binaries, iter(range(RECORDS - 200, 0, -200))
    create_sharded_database(cluster)
    routers = [("127.0.0.1", int(router["resp"].rpartition(":")[2])) for router in cluster.info["routers"]]
    collections = Collections(cluster, lambda: [routers[cluster.router]], seed=1, pause=0.1)
    with Traffic(cluster, records=RECORDS, pause=0.02) as traffic, collections:
        for name in ORDERS[order]:
            cluster.exchange(BINARIES, name)
            if name in stops:
                assert set(cluster.programs().values()) == {old, BINARIES}
                wait_for_progress(traffic.inserts, collections)
                split_and_replace(cluster, next(cuts))
                assert wait_for_end(cluster, start_move(cluster, "_keys"))["step"] == "done"
        wait_for(lambda: cluster.json("upgrade", "status")["phase"] == "waiting", 60, "all daemons to be ready")
        assert cluster.json("upgrade", "status")["level"] == FORMATS[LATEST]
        cluster.check_logs()

        # A move that began at the old format version ends at the new one.
        move = start_move(cluster, "_db1", "--copy")
        do(cluster, "ops", "pause", move)
        do(cluster, "upgrade", "finalize", "--yes")
        assert cluster.json("upgrade", "status")["level"] == HIGHEST_FORMAT
        # During finalization, controllers poll each other with a connection each time.
        cluster.connects.write_text("")
        do(cluster, "ops", "resume", move, "--no-wait")
        assert wait_for_end(cluster, move)["step"] == "done"
        split_and_replace(cluster, next(cuts))
        lose_a_leader(cluster, BINARIES)
        wait_for_progress(traffic.workload, traffic.inserts, collections)
    assert all(error.startswith("ResponseError: UNKNOWN") for error in collections.errors), collections.errors
    assert collections.errors.total() <= CLIENTS, collections.errors
    check(cluster, traffic, kills=1)
    check_every_replica(cluster, "table", collections=collections)

    # The release refuses the data of the finalized cluster.
    do(cluster, "playground", "stop", "node-1")
    cluster.binaries = old
    refused = cluster.kvctl("playground", "start", "node-1")
    assert refused.returncode == 1 and f"Install {VERSION} or later" in refused.stderr, refused.stderr
