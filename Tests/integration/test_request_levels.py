"""Levels that a request names: reads of any replica, with their age, and writes that one or all replicas have."""

import itertools
import random
import threading
import time

import pytest
import redis
from conftest import wait_for
from test_partitions import NetworkCluster

names = itertools.count()


@pytest.fixture
def client(cluster):
    cluster.wait_until_risen()
    with cluster.redis(timeout=20) as connection:
        yield connection


@pytest.fixture
def table(client):
    name = f"level{next(names)}"
    client.execute_command("KV.CREATE", name)
    yield name
    client.delete(name)


def test_a_read_of_any_replica_tells_its_age(client, table):
    execute = client.execute_command
    sequencer = execute("KV.PUT", table, "k", "v")
    ages = []

    def is_read():
        value, found, age = execute("KV.GET", table, "k", "STALE", "10s")
        ages.append(age)
        # Followers may lag behind the write.
        return (value, found) == (b"v", sequencer) and any(ages)

    wait_for(is_read, what="the record at a follower")
    assert all(0 <= age <= 10_000 for age in ages)
    missing = execute("KV.GET", table, "never", "STALE", "10S")
    assert missing[:2] == [None, None] and missing[2] <= 10_000
    # No follower knows its state to be so young.
    assert execute("KV.GET", table, "k", "STALE", "0ms") == [b"v", sequencer, 0]
    with client.pipeline() as pipeline:
        pipeline.execute_command("KV.GET", table, "k", "STALE", "1m")
        assert pipeline.execute() == [[b"v", sequencer, 0]]


def test_a_write_tells_who_has_it(client, table):
    execute = client.execute_command
    sequencer, holders = execute("KV.PUT", table, "k", "1", "ACKS", "all")
    assert holders == b"all" and execute("KV.GET", table, "k") == [b"1", sequencer]
    sequencer, holders = execute("KV.PUT", table, "k", "2", "ACKS", "LEADER")
    assert holders in (b"leader", b"majority") and execute("KV.GET", table, "k") == [b"2", sequencer]
    # What depends on the record before it is known once a majority has it.
    sequencer, holders = execute("KV.PUT", table, "k", "3", "ACKS", "leader", "IF", sequencer)
    assert holders == b"majority" and execute("KV.GET", table, "k") == [b"3", sequencer]
    assert isinstance(execute("KV.PUT", table, "k", "4"), bytes)


@pytest.mark.parametrize("words", [
    ("KV.PUT", "k", "v", "ACKS"), ("KV.PUT", "k", "v", "ACKS", "two"),
    ("KV.PUT", "k", "v", "ACKS", "all", "ACKS", "all"), ("KV.GET", "k", "STALE"),
    ("KV.GET", "k", "STALE", "500"), ("KV.GET", "k", "STALE", "-1s"),
    ("KV.GET", "k", "STALE", "1s", "QUORUM")])
def test_levels_that_do_not_exist_are_refused(client, table, words):
    name, *arguments = words
    with pytest.raises(redis.ResponseError, match=f"{name} table key"):
        client.execute_command(name, table, *arguments)
    assert client.hget(table, "k") is None


@pytest.mark.parametrize("acks", ["leader", "all"])
def test_a_table_has_a_level_for_its_writes(cluster, client, acks):
    name = f"level{next(names)}"
    result = cluster.kvctl("table", "create", name, "--acks", acks)
    assert result.returncode == 0, result.stderr
    assert f"acks {acks}" in result.stdout
    assert next(one for one in cluster.json("table", "list")["tables"] if one["name"] == name)["acks"] == acks
    assert client.execute_command("KV.DESCRIBE", name)[b"acks"] == acks.encode()
    assert client.hset(name, mapping={"a": 1, "b": 2}) == 2 and client.hset(name, "a", 3) == 0
    assert client.hincrby(name, "a", 4) == 7 and client.hdel(name, "b", "c") == 1
    with client.pipeline() as pipeline:
        pipeline.hset(name, "d", 5)
        pipeline.hget(name, "a")
        assert pipeline.execute() == [1, b"7"]
    assert client.hgetall(name) == {b"a": b"7", b"d": b"5"}
    client.delete(name)


class Counter:
    """Writes 1, 2, 3 and so on to a key, and knows when each was acknowledged. Once one was not, which may yet take
    effect, it goes on with another key."""

    def __init__(self, cluster, table):
        self.cluster, self.table = cluster, table
        self.key, self.acknowledged = "0", []
        self.stop, self.thread = threading.Event(), threading.Thread(target=self.run)

    def __enter__(self):
        self.thread.start()
        wait_for(lambda: len(self.acknowledged) > 20, what="writes")
        return self

    def __exit__(self, *_):
        self.stop.set()
        self.thread.join()

    def run(self):
        client = self.cluster.redis()
        for number in itertools.count(1):
            if self.stop.is_set():
                return
            try:
                client.execute_command("KV.PUT", self.table, self.key, number)
            except redis.RedisError:
                self.key = str(number)
            else:
                self.acknowledged.append((time.monotonic(), self.key, number))

    def read(self, client, age):
        """Reads the key, checks what the answer says of its age, and returns that in seconds."""
        key, began = self.key, time.monotonic()
        value, _, millis = client.execute_command("KV.GET", self.table, key, "STALE", age)
        before = [number for at, written, number in list(self.acknowledged)
                  if written == key and at < began - millis / 1000]
        if int(value or 0) < max(before, default=0):
            # Not an assertion, which `wait_for` would pass over.
            pytest.fail(f"{value} is older than the {millis} ms that it says: {before[-1]} was acknowledged")
        return millis / 1000


@pytest.mark.fault
@pytest.mark.extended
@pytest.mark.rules
@pytest.mark.real_timers
def test_ages_are_true_while_nodes_freeze(fresh_cluster):
    cluster = fresh_cluster
    cluster.wait_until_risen()
    client = cluster.redis(timeout=20)
    client.execute_command("KV.CREATE", "t")
    nodes = [replica["node"] for replica in cluster.group_of("t")["replicas"]]
    generator = random.Random(7)
    with Counter(cluster, "t") as counter:
        for _ in range(6):
            frozen = generator.choice(nodes)
            cluster.pause(frozen)
            end = time.monotonic() + generator.uniform(0.2, 2)
            # Somebody answers all the while, whoever is frozen.
            while time.monotonic() < end:
                counter.read(client, "30s")
            cluster.resume(frozen)
            for _ in range(50):
                counter.read(client, "30s")
        # A replica that has caught up is young again.
        wait_for(lambda: 0 < counter.read(client, "500ms") <= 0.5, what="a young follower")


@pytest.mark.fault
@pytest.mark.real_timers
def test_one_replica_of_three_goes_on_with_what_it_may(fresh_cluster):
    """The leader alone takes writes for a moment, and answers old reads as long as it is asked."""
    cluster = fresh_cluster
    cluster.wait_until_risen()
    client = cluster.redis(timeout=20)
    execute = client.execute_command
    execute("KV.CREATE", "t")
    assert execute("KV.PUT", "t", "k", "old", "ACKS", "ALL")[1] == b"all"
    group = cluster.group_of("t")
    followers = [one["node"] for one in group["replicas"] if one["node"] != group["leader"]]

    cluster.pause(followers[0])
    time.sleep(1.5)
    with pytest.raises(redis.ResponseError, match=f"{followers[0]} does not answer.*nothing was applied"):
        execute("KV.PUT", "t", "k", "for all", "ACKS", "ALL")
    assert execute("KV.GET", "t", "k")[0] == b"old"
    execute("KV.PUT", "t", "k", "new")
    cluster.resume(followers[0])
    wait_for(lambda: execute("KV.PUT", "t", "all", "v", "ACKS", "ALL")[1] == b"all", what="all replicas")

    keys = []

    def is_alone():
        """A write that the leader answered alone, which it does until its lease ends."""
        # One that came too late is committed after all.
        keys.append(f"alone{len(keys)}")
        for follower in followers:
            cluster.pause(follower)
        try:
            if execute("KV.PUT", "t", keys[-1], "v", "ACKS", "LEADER")[1] == b"leader":
                return True
        except redis.ResponseError as error:
            # The machine was busy with something else for that long.
            assert str(error).startswith(("UNKNOWN", "UNAVAILABLE"))
        for follower in followers:
            cluster.resume(follower)
        cluster.wait_until_caught_up()
        return False

    assert client.wait(1, 0) == 1
    wait_for(is_alone, 60, "a write that the leader alone has")
    try:
        assert client.wait(1, 0) == 0 and cluster.redis().wait(1, 0) == 1
        time.sleep(1)
        value, _, age = execute("KV.GET", "t", "k", "STALE", "1h")
        assert value == b"new" and age >= 700
        # No majority has it, so nobody sees it.
        assert execute("KV.GET", "t", keys[-1], "STALE", "1h")[0] is None
    finally:
        for follower in followers:
            cluster.resume(follower)
    wait_for(lambda: execute("KV.PUT", "t", "k", "newer"), what="a majority")
    assert execute("KV.GET", "t", "k")[0] == b"newer"
    assert execute("KV.GET", "t", "alone") is None or execute("KV.GET", "t", "alone")[0] == b"v"


class ZonedNetworkCluster(NetworkCluster):
    """Each node has a zone, and the router is in that of node-3."""

    def command(self, name):
        zone = {"node": name, "router": "node-3"}.get(name.partition("-")[0])
        return super().command(name) + (["--zone", zone] if zone else [])


@pytest.fixture
def zoned_network(tmp_path):
    cluster = ZonedNetworkCluster(tmp_path / "cluster")
    try:
        cluster.up()
        yield cluster
    finally:
        cluster.down()


@pytest.mark.fault
def test_a_follower_that_is_cut_off_says_how_old_it_is(zoned_network):
    network = zoned_network
    network.wait_until_risen()
    assert network.kvctl("config", "set", "rebalance", "off").returncode == 0
    group = network.group_of("t")
    if group["leader"] == "node-3":
        assert network.kvctl("group", "transfer-leader", group["id"], "node-1").returncode == 0
        wait_for(lambda: network.group_of("t")["leader"] == "node-1", what="another leader")
    client = network.redis(timeout=20)
    with Counter(network, "t") as counter:
        # The nearest replica answers; a leader would say 0.
        wait_for(lambda: all(counter.read(client, "30s") > 0 for _ in range(20)), what="reads of the nearest replica")
        for other in ("node-1", "node-2"):
            network.cut_both("node-3", other)
        try:
            wait_for(lambda: counter.read(client, "30s") > 1.5, what="an old state")
            # Others know more.
            assert all(counter.read(client, "1s") <= 1 for _ in range(20))
        finally:
            network.heal()
        wait_for(lambda: 0 < counter.read(client, "30s") < 0.5, 20, "a young state")
