"""A backup of the data that not all daemons know of."""

import json

from conftest import Cluster, wait_for


def test_controllers_alone_store_nothing(tmp_path):
    cluster = Cluster(tmp_path / "cluster", "--nodes", "3", "--spares", "0",
                      environment={"KVCONTROLLERD_DATA_BACKUP_TO": str(tmp_path / "data")})
    try:
        cluster.up()
        cluster.wait_until_risen()
        status = cluster.kvctl("backup", "status", "--scope", "data")
        assert status.returncode == 5, status.stdout + status.stderr
        assert "no node has a backup destination" in status.stdout and "less than a second" not in status.stdout
        wait_for(lambda: "RK064" in cluster.kvctl("doctor").stdout, what="a finding")
        # What has no answer has an empty one.
        kept = cluster.kvctl("backup", "keep", "--at", "1s", "-o", "json")
        assert kept.returncode == 0 and json.loads(kept.stdout) == {}, kept.stdout + kept.stderr
    finally:
        cluster.down("--wipe", "--yes")
