"""Load balancing together with transactions, and after a restore of the metadata."""

import pytest
from conftest import wait_for
from tallies import Tallies
from test_load_balance import RECORDS, bench, groups_of, kvctl, load, playground, wait_until_balanced
from test_restore import Restored

pytestmark = [pytest.mark.extended, pytest.mark.rules("split.hot", "rebalance")]

#: Reads, because writes are not spread over nodes that share a host.
READS = ("--workload", "get", "--rate", 6_000, "--connections", 4)


def test_a_table_that_serves_transactions_stays_in_one_group(tmp_path):
    with playground(tmp_path, "--nodes", 3) as cluster:
        def has_decided():
            return len(groups_of(cluster, "t")) > 1 or "multi-record transactions" in cluster.kvctl("doctor").stdout
        with Tallies(cluster, "t", seed=1, pause=0.2) as tallies:
            wait_for(tallies.succeeded, what="a transaction")
            with load(cluster, "t", *READS):
                wait_for(has_decided, 120, "a split, or the reason for none")
        assert len(groups_of(cluster, "t")) == 1, kvctl(cluster, "cluster", "why", "--limit", 100)
        tallies.check()
        kvctl(cluster, "split", "t", "--at", "150", "--wait")
        assert len(groups_of(cluster, "t")) == 2


def test_load_is_balanced_after_a_metadata_restore(tmp_path):
    cluster = Restored(tmp_path / "cluster", "--nodes", "3", "--spares", "0")
    try:
        cluster.up()
        cluster.wait_until_risen()
        bench(cluster, "t", "--workload", "load")
        cluster.work("backup", "now")
        cluster.lose_controllers("controller-1")
        restore = ("metadata", "restore", "--from", str(cluster.place))
        wait_for(lambda: cluster.kvctl(*restore, "--dry-run").returncode == 0, what="nodes without a controller")
        cluster.work(*restore)
        cluster.start("controller-1")
        cluster.settle()
        assert len(groups_of(cluster, "t")) == 1
        kvctl(cluster, "config", "set", "balance.cpu.percent", 0)
        with load(cluster, "t", *READS):
            wait_until_balanced(cluster, 10_000)
        assert cluster.redis().hlen("t") == RECORDS
    finally:
        cluster.kvctl("playground", "down")
