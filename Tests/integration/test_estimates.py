"""Time estimates rest on the total that an operation shows, so that must be right once a quarter is copied."""

import time

import pytest
from conftest import wait_for
from test_data_backup import BackedUp, text
from test_split import shown

pytestmark = pytest.mark.extended

VALUE = b"compressible " * 1260


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    cluster = BackedUp(tmp_path_factory.mktemp("estimates") / "cluster", "--nodes", "3", "--spares", "0")
    cluster.environment |= {"KVNODE_COPY_RATE": "1MiB"}
    try:
        cluster.up()
        yield cluster
    finally:
        cluster.kvctl("playground", "down")


def fill(cluster, table, records):
    cluster.work("table", "create", table)
    client = cluster.redis(timeout=60)
    for first in range(0, records, 50):
        client.hset(table, mapping={b"k%04d" % number: VALUE for number in range(first, first + 50)})


def check_total(cluster, operation, records):
    size, samples = records * len(VALUE), []

    def is_finished():
        samples.append((time.monotonic(), shown(cluster, operation)))
        return samples[-1][1]["finished"]
    wait_for(is_finished, 120, "the end of the operation")
    end, last = samples[-1]
    assert last["step"] == "done", last
    during = {one["bytesDone"]: (at, one) for at, one in samples if size / 4 <= (one.get("bytesDone") or 0) < size * 2 / 3}
    print("ms left, estimated and real:", [(one["millisecondsLeft"], int((end - at) * 1e3)) for at, one in during.values()])
    assert during[max(during)][1]["bytesTotal"] == pytest.approx(size, rel=0.1)
    assert all(one["millisecondsLeft"] is not None for _, one in samples if one["step"] in ("verifying", "writing"))
    assert last["millisecondsLeft"] is None


def test_the_total_of_a_restore_is_not_that_of_its_compressed_backup(cluster):
    fill(cluster, "restored", 600)
    moment = text(int(time.time() * 1000))
    cluster.store_everything("restored")
    check_total(cluster, cluster.json("table", "restore", "restored", "--at", moment, "--as", "copy", "--no-wait")["id"], 600)


def test_the_total_of_an_uneven_split_is_counted(cluster):
    fill(cluster, "split", 2600)
    wait_for(lambda: [one for one in cluster.json("shard", "list", "split")["shards"] if one["records"] == 2600], 60)
    check_total(cluster, cluster.json("split", "split", "--at", "k2040", "--no-wait")["id"], 560)
