"""What `kvctl playground up` does with a node that was removed from the cluster."""

import shutil

from conftest import wait_for


def test_a_removed_node_stays_stopped_until_its_data_is_deleted(fresh_cluster):
    cluster, spare = fresh_cluster, "node-4"

    def states():
        return {daemon["name"]: daemon["state"] for daemon in cluster.json("playground", "status")["daemons"]}

    cluster.kill(spare)
    wait_for(lambda: cluster.kvctl("node", "remove", spare, "--yes").returncode == 0, what="the removal")
    refused = cluster.kvctl("playground", "start", spare, "--timeout", "1s")
    assert refused.returncode == 1 and "runs without joining it" in refused.stderr, refused.stderr
    cluster.kill(spare)

    # Once while the controller runs, and once after all daemons were stopped.
    for stops in (False, True):
        if stops:
            cluster.down()
        messages = cluster.up().stderr
        assert states()[spare] == "stopped"
        assert [name for name, state in states().items() if state != "running"] == [spare]
        assert f"{spare}: it was removed from the cluster, and stays stopped" in messages
    wait_for(lambda: cluster.kvctl("playground", "status").returncode == 0, what="a healthy playground")

    shutil.rmtree(cluster.directory / spare)
    cluster.up()
    assert states()[spare] == "running"
    wait_for(lambda: spare in [node["name"] for node in cluster.json("node", "list")["nodes"]], what="the new node")
