"""What nodes do while the place for the backup of the data is away: requests go on, it is told, and nothing is missing
afterwards, though all nodes died meanwhile."""

import random
import time

import pytest
from conftest import wait_for
from test_data_backup import KEYS, BackedUp, text
from test_metrics import value

pytestmark = pytest.mark.fault


def told(cluster, name):
    """What each node tells of itself."""
    return [value(node, f"kv_data_backup_{name}") or 0 for node in cluster.info["nodes"]]


@pytest.mark.extended
def test_changes_wait_while_the_place_is_away(tmp_path):
    mount = tmp_path / "mount"
    mount.mkdir()
    cluster = BackedUp(tmp_path / "cluster", "--nodes", "3", "--spares", "0", data=mount / "data")
    seed = random.Random(4)
    try:
        cluster.up()
        cluster.redis().execute_command("KV.CREATE", "t")
        cluster.load(seed, ["t"], 2)
        wait_for(lambda: sum(told(cluster, "objects_total")) > 0, what="an object")
        wait_for(lambda: max(told(cluster, "lag_seconds")) < 2, what="a backup that is current")
        before = cluster.moments[-1]
        # Nobody makes a directory above the place.
        away = mount.rename(tmp_path / "away")
        cluster.load(seed, ["t"], 4)
        wait_for(lambda: max(told(cluster, "lag_seconds")) > 2, 5, "a lag")
        assert sum(told(cluster, "failures_total")) > 0
        nodes = [node["name"] for node in cluster.info["nodes"]]
        cluster.kill(*nodes)
        for name in nodes:
            cluster.start(name)
        cluster.wait_until_caught_up()
        cluster.load(seed, ["t"], 2)
        after = cluster.moments[-1]
        away.rename(mount)
        # They try again every 30 s at the latest.
        wait_for(lambda: max(told(cluster, "lag_seconds")) < 2, 60, "a backup that is current again")
        cluster.work("backup", "now", "--scope", "data")
        for name, (moment, table, records) in {"before": before, "after": after}.items():
            cluster.restore(moment, table, name)
            cluster.wait_for_tables(name)
            assert cluster.records(name) == records
    finally:
        cluster.kvctl("playground", "down")


@pytest.mark.extended
def test_a_gap_ends_with_new_copies(tmp_path):
    """What is written while backups are switched off never reaches them."""
    cluster, seed = BackedUp(tmp_path / "cluster"), random.Random(8)
    cluster.flags = ("--nodes", "3", "--spares", "0")
    small_logs = {"KVNODE_LOG_CHECKPOINT": "64KiB", "KVNODE_LOG_RETAIN": "0"}
    switched_on = {f"{daemon}_DATA_BACKUP_TO": str(cluster.data) for daemon in ("KVNODE", "KVCONTROLLERD")}
    try:
        cluster.environment = small_logs | switched_on
        cluster.up()
        cluster.work("table", "create", "carts", "--consistency", "quorum", "--vranges", "2")
        cluster.redis().execute_command("KV.CREATE", "t")
        tables = ["t", "carts"]
        cluster.load(seed, tables, 2)
        cluster.work("backup", "now", "--scope", "data")
        cluster.down()
        cluster.environment = small_logs
        cluster.up()
        with cluster.redis() as client:
            for number in range(KEYS):
                key = f"k{number:04}".encode()
                for table, size in zip(tables, [10_000, 100]):
                    cluster.model[table][key] = seed.randbytes(size)
                    client.hset(table, key, cluster.model[table][key])
        cluster.down()
        cluster.environment = small_logs | switched_on
        cluster.up()
        cluster.load(seed, tables, 2)
        # From the first copy on there is no gap.
        for table in tables:
            wait_for(lambda table=table: cluster.kvctl("table", "restore", table, "--at", text(int(time.time() * 1000)),
                                                       "--as", f"{table}-after", "--no-wait").returncode == 0,
                     30, "a moment that can be restored")
        for table in tables:
            cluster.wait_for_tables(f"{table}-after")
            assert cluster.records(f"{table}-after") == cluster.model[table]
    finally:
        cluster.kvctl("playground", "down")
