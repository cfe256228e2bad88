"""The restore of a quorum table continues where it was interrupted."""

import time

import pytest
from conftest import wait_for
from test_data_backup import BackedUp, text
from test_metrics import value
from test_slices import total
from test_split import shown, wait_for_end

pytestmark = [pytest.mark.fault, pytest.mark.extended]

RECORDS = {b"k%04d" % number: b"%04d" % number * 1_000 for number in range(1_800)}
SIZE = sum(len(key) + len(record) for key, record in RECORDS.items())
#: Three pages per shard at the rate below, and the comparisons of owners.
REPEATED_MAX = 1 << 20


@pytest.fixture
def cluster(tmp_path):
    cluster = BackedUp(tmp_path / "cluster", "--nodes", "4", "--spares", "1")
    cluster.environment |= {"KVNODE_COPY_RATE": "1MiB"}
    try:
        cluster.up()
        yield cluster
    finally:
        cluster.kvctl("playground", "down")


def restore_partly(cluster, *flags):
    """Returns the operation's status once a third is copied, and the nodes that own the shards."""
    cluster.work("table", "create", "source", "--consistency", "quorum", "--vranges", "2", *flags)
    client, records = cluster.redis(timeout=60), list(RECORDS.items())
    for first in range(0, len(records), 50):
        client.hset("source", mapping=dict(records[first:first + 50]))
    moment = text(int(time.time() * 1000) + 1)
    cluster.store_everything("source")
    owners = [node["name"] for node in cluster.info["nodes"] if not node["spare"]]
    operation = cluster.json("table", "restore", "source", "--at", moment, "--as", "copy", "--no-wait")["id"]
    status = wait_for(lambda: ((one := shown(cluster, operation))["bytesDone"] or 0) >= SIZE / 3 and one, 60, "progress")
    return status, owners


def check_restored(cluster, status):
    end = wait_for_end(cluster, status["id"], 120)
    assert end["step"] == "done", end
    assert cluster.records("copy") == RECORDS


def sent(cluster, nodes):
    return total(cluster, "kvnode_background_bytes_total", nodes, **{"class": "move"})


def test_progress_survives_a_crash_of_all_owners_and_the_controller(cluster):
    # With a smaller quorum, the repair of the last owner to start would count as sent.
    status, owners = restore_partly(cluster, "--write", "3")
    cluster.kill("controller-1", *owners)
    cluster.down()
    cluster.up()
    check_restored(cluster, status)
    assert sent(cluster, owners) <= SIZE - status["bytesDone"] + REPEATED_MAX
    assert status["bytesTotal"] == pytest.approx(SIZE, rel=0.1)


def test_the_sender_is_lost_and_replaced(cluster):
    status, owners = restore_partly(cluster)
    sender = max(owners, key=lambda node: value(cluster.daemons[node], "kvnode_background_bytes_total", **{"class": "move"}))
    cluster.kill(sender)
    cluster.work("replace", sender, "--wait")
    check_restored(cluster, status)
    # Every read now depends on the new owner.
    cluster.kill(next(node for node in owners if node != sender))
    assert cluster.records("copy") == RECORDS
