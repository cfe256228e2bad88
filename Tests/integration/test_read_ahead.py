"""A disk whose reads are slow: nodes look keys up on several threads, and clients get the same answers."""

import os
import random
import re
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import Cluster, preloadable, wait_for
from harness.threads import thread_files
from test_metrics import value
from test_node_commands import do

RECORDS = 4_000
TABLES = {"led": ("--split", "2000"), "whole": (), "leaderless": ("--consistency", "quorum", "--vranges", "2")}


def key(number):
    return f"{number:04}"


def content(number):
    """Two fill a block, and none fits the cache of records."""
    return key(number).encode() * 1_100


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    directory = tmp_path_factory.mktemp("slow")
    cluster = Cluster(directory / "cluster", "--nodes", "3", "--spares", "0", "--routers", "2", environment={"KVNODE_CACHE": "1MiB"})
    try:
        cluster.up()
        cluster.wait_until_risen()
        for table, flags in TABLES.items():
            do(cluster, "table", "create", table, *flags)
            for start in range(0, RECORDS, 200):
                cluster.redis().hset(table, mapping={key(one): content(one) for one in range(start, start + 200)})
        # So everything is in table files.
        cluster.down()
        # The thread sanitizer needs a library too.
        libraries = f"{os.environ.get('LD_PRELOAD', '')} {preloadable('stalled_calls', directory)}"
        cluster.environment |= {"LD_PRELOAD": libraries, "SLOW_READS_BELOW": str(cluster.directory), "SLOW_READS_MICROSECONDS": "300"}
        cluster.up()
        cluster.wait_until_healthy()
        yield cluster
    finally:
        cluster.down("--wipe", "--yes")


def reads_ahead(cluster):
    return [value(node, "kvnode_engine_reads_ahead_total") for node in cluster.info["nodes"]]


def wait_for_reads_ahead(cluster, before, count):
    def check():
        more = [now - then for now, then in zip(reads_ahead(cluster), before, strict=True)]
        assert min(more) > count, more
        return True
    wait_for(check, what=f"{count} reads ahead on each node")


def file_reads(cluster):
    """Calls of `read` and its kind by the nodes' reading threads. A key that is not in the files costs none."""
    return sum(int(re.search(r"syscr: (\d+)", io)[1]) for node in cluster.info["nodes"]
               for name, io in thread_files(node["pid"], "comm", "io") if name.startswith("read-"))


@pytest.mark.parametrize("table", ["led", "leaderless"])
def test_gets_are_shared_among_threads(cluster, table):
    numbers = range(0, RECORDS, 8)
    before = file_reads(cluster)
    assert cluster.redis().hmget(table, [key(one) for one in numbers]) == [content(one) for one in numbers]
    assert file_reads(cluster) - before > len(numbers) / 5


def test_puts_that_tell_what_was_there_are_shared(cluster):
    before = file_reads(cluster)
    fields = {key(one): "new" for one in range(1, RECORDS, 4)}
    assert cluster.redis().hset("led", mapping=fields | {"another": "new"}) == 1
    assert file_reads(cluster) - before > len(fields) / 5


def test_followers_read_ahead_for_conditions(cluster):
    before = reads_ahead(cluster)
    pipeline = cluster.redis().pipeline(transaction=False)
    for one in range(0, RECORDS, 4):
        pipeline.hsetnx("led", key(one), "new")
    assert not any(pipeline.execute())
    wait_for_reads_ahead(cluster, before, 200)


def test_a_transaction_reads_ahead_beyond_what_a_round_holds(cluster):
    """Twice the bytes of a round, on every replica."""
    before = reads_ahead(cluster)
    pipeline = cluster.redis().pipeline()
    for one in range(2_000):
        pipeline.hsetnx("whole", key(one), "new")
    assert not any(pipeline.execute())
    wait_for_reads_ahead(cluster, before, 1_500)


def test_requests_of_a_connection_keep_their_order(cluster):
    def work(place):
        generator = random.Random(place)
        client = cluster.redis(port=int(cluster.info["routers"][place]["resp"].rpartition(":")[2]))
        model = {one: content(one) for one in range(2 + place, RECORDS, 4)}
        for turn in range(12):
            is_transaction = turn % 3 == 0
            # A transaction stays in one shard.
            numbers = generator.sample([one for one in model if one < 2_000 or not is_transaction], 60)
            pipeline, expected = client.pipeline(transaction=is_transaction), []
            for step, one in enumerate(generator.choices(numbers, k=150)):
                match generator.randrange(4):
                    case 0:
                        expected.append(int(model[one] is None))
                        model[one] = f"{turn} {step}".encode()
                        pipeline.hset("led", key(one), model[one])
                    case 1:
                        expected.append(int(model[one] is not None))
                        model[one] = None
                        pipeline.hdel("led", key(one))
                    case _:
                        expected.append(model[one])
                        pipeline.hget("led", key(one))
            assert pipeline.execute() == expected

    before = sum(reads_ahead(cluster))
    with ThreadPoolExecutor() as pool:
        list(pool.map(work, range(2)))
    assert sum(reads_ahead(cluster)) > before + 200
