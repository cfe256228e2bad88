"""A transaction whose look-ups take longer than a lease, and than the controller's patience, costs no leader."""

import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis
from conftest import Cluster, preloadable, wait_for
from test_node_commands import do

pytestmark = pytest.mark.real_timers

RECORDS = 1_200
KEYS = [f"{number:04}" for number in range(RECORDS)]
#: Together they are more than a transaction may read, which does not hold for what it watches.
WATCHED_BYTES = 32 << 10


def content(key):
    """Fills a block."""
    return key.encode() * 2_100


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """Each look-up takes a millisecond, and waits for the one before."""
    directory = tmp_path_factory.mktemp("slow")
    cluster = Cluster(directory / "cluster", "--nodes", "3", "--spares", "0", environment={
        "KVNODE_CACHE": "1MiB", "KVNODE_READ_THREADS": "1", "KVNODE_COPY_RATE": "64KiB", "KVROUTER_REQUEST_DEADLINE": "60s"})
    try:
        cluster.up()
        cluster.wait_until_risen()
        client = cluster.redis()
        for table in ("resting", "moving"):
            do(cluster, "table", "create", table)
        for start in range(0, RECORDS, 100):
            keys = KEYS[start:start + 100]
            client.mset({"{one}" + key: bytes(WATCHED_BYTES) for key in keys})
            for table in ("resting", "moving"):
                client.hset(table, mapping={key: content(key) for key in keys})
        # So everything is in table files.
        cluster.down()
        cluster.environment |= {"LD_PRELOAD": str(preloadable("stalled_calls", directory)),
                                "SLOW_READS_BELOW": str(cluster.directory), "SLOW_READS_MICROSECONDS": "1000"}
        cluster.up()
        cluster.wait_until_healthy(60)
        yield cluster
    finally:
        cluster.down("--wipe", "--yes")


def suspicions(cluster):
    return (cluster.directory / "logs/controller-1.log").read_text().count("is suspect")


def execute(cluster, pipeline):
    before = suspicions(cluster)
    answers = pipeline.execute()
    cluster.wait_until_equal()
    assert suspicions(cluster) == before
    return answers


def check_conditions(cluster, table):
    pipeline = cluster.redis(timeout=70).pipeline()
    pipeline.hget(table, KEYS[0]).hdel(table, KEYS[0])
    for key in [*KEYS, "absent", "absent"]:
        pipeline.hsetnx(table, key, "new")
    pipeline.hget(table, KEYS[0]).hget(table, KEYS[-1])
    assert execute(cluster, pipeline) == [content(KEYS[0]), 1, 1, *[0] * (RECORDS - 1), 1, 0, b"new", content(KEYS[-1])]


@pytest.mark.extended
def test_conditions(cluster):
    check_conditions(cluster, "resting")


@pytest.mark.extended
def test_watched_records(cluster):
    pipeline = cluster.redis(timeout=70).pipeline()
    pipeline.watch(*("{one}" + key for key in KEYS))
    pipeline.multi()
    assert execute(cluster, pipeline.incr("{one}count")) == [1]


@pytest.mark.extended
def test_a_change_of_the_last_watched_record(cluster):
    pipeline = cluster.redis(timeout=70).pipeline()
    pipeline.watch(*("{one}" + key for key in KEYS))
    cluster.redis().set("{one}" + KEYS[-1], "changed")
    pipeline.multi()
    with pytest.raises(redis.WatchError, match="variable changed"):
        pipeline.incr("{one}other").execute()


@pytest.mark.extended
def test_too_much_is_refused_whatever_is_watched(cluster):
    """Once it has read too much, a replica goes on with the watched records. It must not mix the two up."""
    pipeline = cluster.redis(timeout=70).pipeline()
    pipeline.watch("{one}absent", "{one}" + KEYS[-2])
    pipeline.multi()
    for key in KEYS[:600]:
        pipeline.setnx("{one}" + key, "new")
    with pytest.raises(redis.ResponseError, match="TOOLARGE"):
        pipeline.execute()


@pytest.mark.extended
@pytest.mark.timing
def test_conditions_in_a_shard_that_moves(cluster):
    """The former group has 3 s for all look-ups."""
    [shard] = cluster.json("shard", "list", "moving")["shards"]
    source = cluster.group_of("moving")
    target = next(one["id"] for one in cluster.groups() if one["id"] != source["id"] and one["engine"] == source["engine"])
    operation = cluster.json("shard", "move", shard["id"], "--to", target, "--no-wait")["id"]
    wait_for(lambda: cluster.json("ops", "show", operation)["step"] == "copying", what="the copy")
    check_conditions(cluster, "moving")
    assert cluster.json("ops", "show", operation)["step"] == "copying"


@pytest.mark.fault
@pytest.mark.extended
def test_replicas_stay_equal_while_leaders_change(cluster):
    """Each transaction raises two counters, with slow look-ups between them: a stale record would lose a step."""
    counts, unknown, ended = [], [], threading.Event()

    def work(keys):
        client = cluster.redis(timeout=70)
        while not ended.is_set():
            pipeline = client.pipeline().hincrby("resting", "first")
            for key in keys:
                pipeline.hsetnx("resting", key, "new")
            try:
                first, *made, last = pipeline.hincrby("resting", "last").execute()
            except redis.ResponseError as error:
                assert str(error).startswith("UNKNOWN")
                unknown.append(error)
                continue
            assert first == last and not any(made)
            counts.append(first)

    def go_on():
        before = len(counts)
        wait_for(lambda: len(counts) > before + 5, 60, "more transactions")

    def lead_in_turn():
        for replica in cluster.group_of("resting")["replicas"]:
            if (group := cluster.group_of("resting"))["leader"] != replica["node"]:
                do(cluster, "group", "transfer-leader", group["id"], replica["node"], "--wait")
            yield

    with ThreadPoolExecutor() as pool:
        workers = [pool.submit(work, keys) for keys in (KEYS[:300], KEYS[300:600], KEYS[600:601])]
        try:
            for _ in lead_in_turn():
                go_on()
            leader = cluster.group_of("resting")["leader"]
            cluster.keep_away(leader)
            go_on()
            cluster.start(leader)
            go_on()
        finally:
            ended.set()
        for worker in workers:
            worker.result()
    cluster.wait_until_equal(90)
    cluster.wait_until_healthy(90)
    [(first, last)] = {tuple(cluster.redis(timeout=70).hmget("resting", "first", "last")) for _ in lead_in_turn()}
    assert first == last and len(set(counts)) == len(counts) <= int(first) <= len(counts) + len(unknown)
