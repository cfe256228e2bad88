"""Pages of the backup of the data: the records of a restored table came by no log, so only pages lead to them."""

import random

import pytest
from conftest import wait_for
from test_data_backup import BackedUp
from test_data_capture import told

pytestmark = pytest.mark.fault


@pytest.mark.extended
def test_a_restored_table_can_be_restored(tmp_path):
    cluster, seed = BackedUp(tmp_path / "cluster", "--nodes", "3", "--spares", "0"), random.Random(5)
    try:
        cluster.up()
        cluster.redis().execute_command("KV.CREATE", "t")
        cluster.load(seed, ["t"], 3)
        cluster.work("backup", "now", "--scope", "data")
        moment, table, records = cluster.moments[-1]
        cluster.restore(moment, table, "copy")
        cluster.wait_for_tables("copy")
        assert cluster.records("copy") == records
        # However new a table is, who asks for everything waits for its pages.
        cluster.store_everything("copy")
        wait_for(lambda: all(one["step"] == "done" for one in cluster.json("ops", "list")["operations"]),
                 60, "pages of the restored table")
        wait_for(lambda: sum(told(cluster, "pages_total")) > 0, what="the pages in the metrics")
        # What is written and deleted since counts above the page.
        cluster.model["copy"] = dict(records)
        cluster.load(seed, ["copy"], 3)
        cluster.work("backup", "now", "--scope", "data")
        moment, table, records = cluster.moments[-1]
        assert table == "copy"
        cluster.restore(moment, table, "again")
        cluster.wait_for_tables("again")
        assert cluster.records("again") == records
    finally:
        cluster.kvctl("playground", "down")
