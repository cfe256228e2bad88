"""Many reads at once: a node answers them together, on several threads, and clients get the same answers."""

import contextlib
import os
import random
import socket
import struct
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from conftest import Cluster, wait_for
from fake_cluster import GET, GOODBYE, HELLO, QUORUM, REQUESTS, RESPONSES, frame, hello
from harness.skips import ExpectedSkip
from harness.threads import thread_files
from test_metrics import value
from test_node_commands import do
from test_transient_faults import frozen

RECORDS = 400
ROUTER_ROLE = 2


def key(number):
    return f"{number:04}"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    cluster = Cluster(tmp_path_factory.mktemp("lanes") / "cluster", "--open", "--nodes", "3", "--spares", "0", "--routers", "2")
    try:
        cluster.up()
        cluster.wait_until_risen()
        for table, engine in [("plain", "lsm"), ("lsm", "lsm"), ("btree", "btree")]:
            do(cluster, "table", "create", table, "--engine", engine)
            cluster.redis().hset(table, mapping={key(one): key(one) for one in range(RECORDS)})
        yield cluster
    finally:
        cluster.down("--wipe", "--yes")


def lane_reads(cluster):
    return sum(value(node, "kvnode_lane_reads_total") for node in cluster.info["nodes"])


class Direct(contextlib.closing):
    """In a router's place at the leader of the table `plain`."""

    def __init__(self, cluster):
        (self.shard,) = cluster.json("shard", "list", "plain")["shards"]
        self.node = cluster.daemons[wait_for(lambda: cluster.group_of("plain")["leader"], what="a leader")]
        host, _, port = self.node["rpc"].rpartition(":")
        self.socket = socket.create_connection((host, int(port)), timeout=30)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.input = self.socket.makefile("rb")
        self.socket.sendall(frame(HELLO, hello(ROUTER_ROLE, 0, "direct", cluster=0)))
        super().__init__(self)

    def close(self):
        self.input.close()
        self.socket.close()

    def gets(self, numbers, flags=0):
        """Each has its number as its token."""
        header = struct.pack("<IIIBBHII", self.shard["group"], self.shard["id"], self.shard["epoch"], GET, flags, 0, 4, 0)
        return b"".join(struct.pack("<I", one) + header + key(one % RECORDS).encode() for one in numbers)

    def next_frame(self):
        length, kind = struct.unpack("<I4xB3x", self.input.read(12))
        return kind, self.input.read(length)

    def answers(self, count):
        """Token, error and payload of each, as they come."""
        answers = []
        while len(answers) < count:
            kind, body = self.next_frame()
            place = 0
            while kind == RESPONSES and place < len(body):
                token, error, length = struct.unpack_from("<IB19xI", body, place)
                place += 28 + length
                answers.append((token, error, body[place - length:place]))
        return answers


def right(numbers):
    return [(one, 0, key(one % RECORDS).encode()) for one in numbers]


def has_two_processors():
    """As a node counts them: by its affinity, and by the quotas of its control group and of those around it."""
    group = Path("/sys/fs/cgroup" + Path("/proc/self/cgroup").read_text().rpartition("0::")[2].strip())
    quotas = [(one / "cpu.max").read_text().split() for one in (group, *group.parents) if (one / "cpu.max").exists()]
    return len(os.sched_getaffinity(0)) > 1 and all(quota == "max" or int(quota) > int(period) for quota, period in quotas)


def test_reads_of_many_connections_are_shared_among_threads_and_counted(cluster):
    if not has_two_processors():
        raise ExpectedSkip("needs two cores")
    with contextlib.ExitStack() as stack:
        routers = [stack.enter_context(Direct(cluster)) for _ in range(4)]
        node, numbers = routers[0].node, range(2_000)
        requests = frame(REQUESTS, routers[0].gets(numbers))
        before = value(node, "kvnode_requests_total", op="get", result="ok"), value(node, "kvnode_lane_reads_total")
        for rounds in range(1, 200):
            for router in routers:
                router.socket.sendall(requests)
            for router in routers:
                assert sorted(router.answers(len(numbers))) == right(numbers)
            assert value(node, "kvnode_requests_total", op="get", result="ok") - before[0] == rounds * 8_000
            threads = [name for name, in thread_files(node["pid"], "comm")]
            if "read-1\n" in threads and value(node, "kvnode_lane_reads_total") - before[1] > 40_000:
                return
    pytest.fail("no lanes on several threads")


def test_what_cannot_be_read_behind_many_reads_ends_the_connection_and_is_counted(cluster):
    with Direct(cluster) as router:
        before = value(router.node, "kv_connections_refused_total")
        router.socket.sendall(frame(REQUESTS, router.gets(range(100)) + b"\1\2\3\4\5"))
        wait_for(lambda: router.next_frame()[0] == GOODBYE, what="a goodbye")
    wait_for(lambda: value(router.node, "kv_connections_refused_total") == before + 1, what="the refusal's count")


@pytest.mark.parametrize("table", ["lsm", "btree"])
def test_requests_keep_their_order_while_the_shard_moves(cluster, table):
    moved = threading.Event()

    def work(place):
        generator = random.Random(place)
        client = cluster.redis(port=int(cluster.info["routers"][place]["resp"].rpartition(":")[2]))
        model = {one: key(one).encode() for one in range(place, RECORDS, 2)}
        for turn in range(10_000):
            pipeline, expected = client.pipeline(transaction=False), []
            for step, one in enumerate(generator.choices(list(model), k=200)):
                if generator.randrange(8):
                    expected.append(model[one])
                    pipeline.hget(table, key(one))
                elif generator.randrange(3):
                    expected.append(int(model[one] is None))
                    model[one] = f"{turn} {step}".encode()
                    pipeline.hset(table, key(one), model[one])
                else:
                    expected.append(int(model[one] is not None))
                    model[one] = None
                    pipeline.hdel(table, key(one))
            assert pipeline.execute() == expected
            if moved.is_set() and turn >= 20:
                return

    before = lane_reads(cluster)
    with ThreadPoolExecutor() as pool:
        clients = pool.map(work, range(2))
        try:
            do(cluster, "split", table, "--at", key(RECORDS // 2), "--wait")
        finally:
            moved.set()
        list(clients)
    assert len({shard["group"] for shard in cluster.json("shard", "list", table)["shards"]}) == 2
    assert lane_reads(cluster) > before + 500


def test_a_leader_that_hears_from_nobody_answers_no_read(cluster):
    with Direct(cluster) as router:
        others = [node["name"] for node in cluster.info["nodes"] if node["name"] != router.node["name"]]
        same_key = range(RECORDS, 100 * RECORDS, RECORDS)
        # So they are cached, even behind a checkpoint. Lanes rest after that.
        router.socket.sendall(frame(REQUESTS, router.gets(range(100))))
        assert sorted(router.answers(100)) == right(range(100))
        time.sleep(0.3)
        with frozen(cluster, others, None):
            # Its lease still holds, as a rule. These wait for the majority that the first has asked for.
            router.socket.sendall(frame(REQUESTS, router.gets([0], QUORUM)))
            time.sleep(0.01)
            router.socket.sendall(frame(REQUESTS, router.gets(same_key)))
            time.sleep(1)
            router.socket.sendall(frame(REQUESTS, router.gets(range(1, 100))))
            assert all(error for _, error, _ in router.answers(199))
    cluster.wait_until_healthy()
