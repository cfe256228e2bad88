"""`kvsim fleet`: simulated nodes around a real controller."""

import contextlib

import pytest
from canned_daemons import CannedDaemons
from conftest import run, wait_for
from fleet_controller import FleetController


def test_a_real_controller_replaces_a_replica_of_the_fleet(tmp_path):
    controller = FleetController(tmp_path, ["--nodes", 3, "--spares", 1, "--groups", 1, "--shards", 8])

    def holders():
        return sorted(replica["node"] for replica in controller.call("groups")["groups"][0]["replicas"])

    with controller.running():
        canned = CannedDaemons(controller.rpc, controller.call("status"), controller.call("tables")["tables"], routers=1)
        with contextlib.closing(canned), controller.fleet(canned.node_admin):
            assert holders() == ["node-0", "node-1", "node-2"]
            replaced = run("kvctl", "replace", "--group", 1, "--replica", "node-0", "--controllers", controller.rpc)
            assert replaced.returncode == 0, replaced.stdout + replaced.stderr
            wait_for(lambda: holders() == ["node-1", "node-2", "node-3"], 60, "the spare in the group")
            controller.wait_until_whole()


@pytest.mark.parametrize("options", [[], ["--controller"], ["--controller", "no-port"]])
def test_the_fleet_needs_an_address(options):
    assert run("kvsim", "fleet", *options).returncode == 2
