"""Tables without a leader in the backup of the data: as they were at moments of a load, while owners die and are replaced;
dropped; and with a whole cluster that is lost."""

import random
import time

import pytest
from conftest import wait_for
from test_data_backup import BackedUp, text

pytestmark = pytest.mark.fault


@pytest.fixture
def started(tmp_path):
    """Starts clusters that share the place of their backups."""
    clusters = []

    def start(name, nodes):
        clusters.append(BackedUp(tmp_path / name, "--nodes", str(nodes), "--spares", "0"))
        clusters[-1].up()
        return clusters[-1]
    try:
        yield start
    finally:
        for cluster in clusters:
            cluster.kvctl("playground", "down")


def create(cluster, name, *flags):
    cluster.work("table", "create", name, "--consistency", "quorum", "--vranges", "4", *flags)


def terms(cluster, name):
    return next(table["quorum"] for table in cluster.json("table", "list")["tables"] if table["name"] == name)


def test_a_dropped_table_comes_back_as_it_was(started):
    cluster = started("cluster", 3)
    create(cluster, "kept", "--conflicts", "keep", "--write", "3")
    before = terms(cluster, "kept")
    with cluster.redis(timeout=20) as client:
        execute = client.execute_command
        for key, value in [("both", "tea"), ("both", "milk"), ("gone", "soon")]:
            execute("KV.PUT", "kept", key, value)
        execute("KV.DEL", "kept", "gone", "CONTEXT", execute("KV.GET", "kept", "gone")[1])
        moment = int(time.time() * 1000)
        time.sleep(0.002)
        execute("KV.PUT", "kept", "later", "wrong")
        cluster.work("backup", "now", "--scope", "data")
        listed, = [table for table in cluster.json("backup", "points")["tables"] if table["name"] == "kept"]
        assert 0 < listed["oldest"] <= moment <= listed["newest"]
        refused = cluster.kvctl("backup", "drill", "kept")
        assert refused.returncode == 7 and "is a quorum table" in refused.stderr, refused.stderr
        cluster.work("table", "drop", "kept", "--yes")
        plan = cluster.json("table", "restore", "kept", "--at", text(moment), "--as", "old", "--dry-run")
        assert plan["isLeaderless"] and plan["mayLack"] is None
        cluster.restore(moment, "kept", "old")
        cluster.wait_for_tables("old")
        assert terms(cluster, "old") == before and client.hkeys("old") == [b"both"]
        values, context = execute("KV.GET", "old", "both")
        assert sorted(values) == [b"milk", b"tea"]
        execute("KV.PUT", "old", "both", "one", "CONTEXT", context)
        assert execute("KV.GET", "old", "both")[0] == [b"one"]
    cluster.work("backup", "verify", "--scope", "data")


@pytest.mark.extended
def test_the_backup_leads_to_the_moment_at_which_it_was_asked_for(started):
    """Also of tables that nobody writes to, of which only a mark says that nothing is missing."""
    cluster = started("cluster", 3)
    create(cluster, "loose")
    cluster.work("table", "create", "led")
    for _ in range(5):
        cluster.store_everything("loose", "led")


@pytest.mark.long
def test_any_moment_while_owners_die_and_are_replaced(started):
    cluster, seed = started("cluster", 5), random.Random(11)
    create(cluster, "carts")
    create(cluster, "sloppy", "--sloppy")
    tables = ["carts", "sloppy"]
    with cluster.redis(timeout=60) as client:
        # More than one page of each shard.
        cluster.model["carts"] = {b"large%d" % number: seed.randbytes(20_000) for number in range(60)}
        for key, value in cluster.model["carts"].items():
            client.hset("carts", key, value)
    chosen = []

    def load():
        known = len(cluster.moments)
        while len(cluster.moments) < known + 2:
            cluster.load(seed, tables, 3)
        chosen.extend(seed.sample(cluster.moments[known:], 2))

    load()
    cluster.kill("node-2")
    load()
    cluster.start("node-2")
    cluster.work("backup", "now", "--scope", "data")
    wait_for(lambda: not any(group["pagesDue"] for group in cluster.json("backup", "status", "--scope", "data")["groups"]),
             60, "copies behind a gap")
    cluster.kill("node-3")
    load()
    cluster.work("replace", "node-3", "--no-wait")
    load()
    # Not the end of the operation: a substitute of the sloppy table on that node is waited for five minutes.
    wait_for(lambda: not any(one["replicas"] for one in cluster.json("node", "list")["nodes"] if one["name"] == "node-3"),
             120, "new owners")
    load()
    # What the new owners sent is needed now, and they are given the records while another one is away.
    cluster.kill("node-1")
    load()
    cluster.work("backup", "now", "--scope", "data")
    assert cluster.json("backup", "status", "--scope", "data")["lagMillis"] < 10_000
    for number, (moment, table, _) in enumerate(chosen):
        cluster.restore(moment, table, f"at-{number}")
    cluster.wait_for_tables(*(f"at-{number}" for number in range(len(chosen))), seconds=240)
    for number, (moment, table, records) in enumerate(chosen):
        assert cluster.records(f"at-{number}") == records, f"{table} at {text(moment)}"
    moment, table, records = chosen[-1]
    cluster.restore(moment, table, "part", "--from", "k0100", "--to", "k0300")
    cluster.wait_for_tables("part")
    assert cluster.records("part") == {key: value for key, value in records.items() if b"k0100" <= key < b"k0300"}
    cluster.work("backup", "verify", "--scope", "data")


@pytest.mark.long
def test_a_lost_site_of_which_one_node_was_gone_before(started):
    cluster, seed = started("lost", 3), random.Random(12)
    create(cluster, "carts", "--engine", "btree")
    cluster.work("table", "create", "led")
    cluster.load(seed, ["carts", "led"], 3)
    cluster.kill("node-2")
    cluster.load(seed, ["carts"], 3)
    cluster.work("backup", "now", "--scope", "data")
    before = terms(cluster, "carts")
    cluster.kill(*(name for name in cluster.daemons if name != "node-2"))
    cluster.kvctl("playground", "down", "--wipe", "--yes")
    found = started("found", 4)
    found.work("backup", "restore", "--from", cluster.metadata)
    assert terms(found, "carts") == before
    for table, records in cluster.model.items():
        assert found.records(table) == records
    # It is in the backup of this cluster now.
    found.restore(int(time.time() * 1000), "carts", "again")
    found.wait_for_tables("again")
    assert found.records("again") == cluster.model["carts"]
