"""The commands of a connection for one key take effect in their order, reads too, and whatever happens
to the key's leader meanwhile costs time and never an answer."""

import contextlib
import threading
import time

import pytest
import redis
from conftest import wait_for


class Pipelines:
    """A client that writes and reads one key in pipelines, each answer of which is known."""

    def __init__(self, cluster, key):
        self.client = cluster.redis(timeout=30)
        self.key = key
        self.rounds = 0
        self.slowest = 0.0
        self.error = None
        self.stopping = threading.Event()
        self.thread = threading.Thread(target=self._run)

    def _run(self):
        try:
            while not self.stopping.is_set():
                self._once()
        except (redis.RedisError, AssertionError) as error:
            self.error = f"{self.key}, round {self.rounds}: {error}"

    def _once(self):
        before, value = (b"%d" % number for number in (self.rounds, self.rounds + 1))
        pipeline = self.client.pipeline(transaction=False)
        pipeline.hget("t", self.key)
        pipeline.hset("t", self.key, value)
        pipeline.hget("t", self.key)
        pipeline.hdel("t", self.key)
        pipeline.hexists("t", self.key)
        pipeline.hset("t", self.key, value)
        began = time.monotonic()
        answers = pipeline.execute()
        self.slowest = max(self.slowest, time.monotonic() - began)
        is_new = self.rounds == 0
        assert answers == [None if is_new else before, int(is_new), value, 1, False, 1], answers
        self.rounds += 1


@pytest.fixture
def pipelines(fresh_cluster):
    fresh_cluster.redis().execute_command("KV.CREATE", "t")
    running = [Pipelines(fresh_cluster, f"k{number}") for number in range(8)]
    for one in running:
        one.thread.start()
    yield running
    for one in running:
        one.stopping.set()
    for one in running:
        one.thread.join()


def go_on(pipelines, rounds=5):
    targets = [one.rounds + rounds for one in pipelines]
    wait_for(lambda: any(one.error for one in pipelines) or all(
        one.rounds >= target for one, target in zip(pipelines, targets)), what="pipelines")
    assert [one.error for one in pipelines if one.error] == []


@pytest.mark.extended
def test_planned_changes_of_leaders_cost_no_answer(fresh_cluster, pipelines):
    group = fresh_cluster.group_of("t")["id"]
    nodes = sorted(name for name in fresh_cluster.daemons if name.startswith("node-"))
    leaders = set()
    for change in range(9):
        go_on(pipelines)
        target = nodes[change % len(nodes)]
        fresh_cluster.kvctl("group", "transfer-leader", group, target)
        leaders.add(fresh_cluster.group_of("t")["leader"])
    go_on(pipelines)
    assert len(leaders) > 1
    assert max(one.slowest for one in pipelines) < 3


@pytest.mark.extended
@pytest.mark.timing
def test_a_leader_that_freezes_costs_no_answer(fresh_cluster, pipelines):
    """What had reached it the next one carries out, unless it took effect already."""
    for _ in range(3):
        go_on(pipelines)
        fresh_cluster.wait_until_caught_up()
        leader = fresh_cluster.group_of("t")["leader"]
        fresh_cluster.pause(leader)
        try:
            time.sleep(4)
        finally:
            fresh_cluster.resume(leader)
        go_on(pipelines)
    assert max(one.slowest for one in pipelines) < 1.5


def test_a_leader_that_is_killed_costs_no_answer(fresh_cluster, pipelines):
    for _ in range(3):
        go_on(pipelines)
        fresh_cluster.wait_until_caught_up()
        leader = fresh_cluster.group_of("t")["leader"]
        fresh_cluster.kill(leader)
        go_on(pipelines)
        fresh_cluster.start(leader)


@contextlib.contextmanager
def frozen_followers(cluster, group):
    followers = {replica["node"] for replica in group["replicas"]} - {group["leader"]}
    for name in followers:
        cluster.pause(name)
    try:
        yield
    finally:
        for name in followers:
            cluster.resume(name)


def test_a_read_that_is_repeated_sees_nothing_newer_than_the_one_behind_it(fresh_cluster):
    """The first waits for a majority, the second has the lease; then the leader dies, with a write on its way."""
    fresh_cluster.redis().execute_command("KV.CREATE", "t")
    fresh_cluster.redis().hset("t", "k", 1)
    fresh_cluster.wait_until_equal()
    group = fresh_cluster.group_of("t")
    reader, writer = (redis.Connection(port=fresh_cluster.resp_port, socket_timeout=20) for _ in range(2))
    for connection in (reader, writer):
        connection.connect()
    with frozen_followers(fresh_cluster, group):
        time.sleep(0.02)
        reader.send_packed_command([b"KV.GET t k QUORUM\r\nKV.GET t k\r\n"])
        time.sleep(0.05)
        writer.send_command("HSET", "t", "k", 2)
        time.sleep(0.05)
        fresh_cluster.kill(group["leader"])
    first, second = (reader.read_response()[0] for _ in range(2))
    assert first <= second


def test_many_reads_behind_one_that_asks_a_majority_cost_no_answer(cluster):
    size, reads, last = 1 << 20, 5, "HEXISTS t none"
    cluster.redis().execute_command("KV.CREATE", "t", "IFMISSING")
    cluster.redis().hset("t", "k", bytes(size))
    commands = [("KV.GET", "t", "k", "QUORUM"), *[("HGET", "t", "k")] * reads, last.split()]
    connections = [redis.Connection(port=cluster.resp_port, socket_timeout=20) for _ in range(20)]
    packed = connections[0].pack_commands(commands)
    for connection in connections:
        # A router sends many reads at once for a client whose answers were small.
        connection.send_packed_command([b"HGET t none\r\n" * 600])
        assert not any(connection.read_response() for _ in range(600))
    group = cluster.group_of("t")
    with frozen_followers(cluster, group):
        for connection in connections:
            connection.send_packed_command(packed)
        time.sleep(0.2)
    for connection in connections:
        assert [connection.read_response() for _ in commands][1:] == [bytes(size)] * reads + [0]
