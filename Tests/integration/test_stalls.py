"""Disks and event loops that stall: the node is ill and not dead, its leaders go elsewhere, and
nothing is lost or read stale meanwhile."""

import os
import threading
import time
from collections import Counter

import pytest
import redis

from conftest import _running, wait_for
from harness.skips import is_privileged
from test_faults import wait_for_progress
from test_metrics import value
from test_storage import follower_of
from workload import Clients, Inserts, Workload

pytestmark = pytest.mark.fault

#: Times are recorded, see docs/benchmarks.md; what is asserted is an order of events, and with much
#: room, so that a busy machine does not fail it.
STALL_SECONDS = 10


def state_of(cluster, name):
    return next(node["state"] for node in cluster.json("node", "list")["nodes"] if node["name"] == name)


def leads_elsewhere(cluster, table, old):
    return cluster.group_of(table)["leader"] not in (None, "", old)


def decisions(cluster):
    return [entry["text"] for entry in cluster.json("cluster", "why", "--limit", "200")["decisions"]]


class Stopwatch:
    """Acknowledged writes of one client, one after the other, each with the time of its answer."""

    def __init__(self, cluster, table):
        self.client = cluster.redis(timeout=20)
        self.table = table

    def first_write_from(self, start, seconds=30):
        """Seconds from `start` to the first acknowledgement of a write that began after it."""
        def write():
            self.client.hset(self.table, "stopwatch", "x")
            return True
        wait_for(write, seconds, "an accepted write")
        return time.monotonic() - start


@pytest.mark.rules("repair")
@pytest.mark.real_timers
def test_a_leader_whose_disk_stalls_is_relieved(stallable_cluster, record_property):
    cluster = stallable_cluster
    for table in ("inserts", "register"):
        cluster.redis().execute_command("KV.CREATE", table)
    victim = cluster.group_of("register")["leader"]
    with Inserts(cluster, "inserts") as inserts, Workload(cluster, "register", keys=6) as workload:
        wait_for_progress(workload, inserts)
        start = time.monotonic()
        for path in cluster.daemons[victim]["data"]:
            cluster.stall(path)
        # The heartbeats go on: it is never suspect, and known to be ill.
        wait_for(lambda: state_of(cluster, victim) == "ill", what="an ill node")
        noticed = time.monotonic() - start
        wait_for(lambda: leads_elsewhere(cluster, "register", victim), what="another leader")
        moved = time.monotonic() - start
        accepted = Stopwatch(cluster, "register").first_write_from(start)
        wait_for_progress(workload, inserts)
        while time.monotonic() < start + STALL_SECONDS:
            assert state_of(cluster, victim) == "ill"
            assert leads_elsewhere(cluster, "register", victim)
            time.sleep(0.2)
        cluster.unstall()
        wait_for_progress(workload, inserts)
        wait_for(lambda: state_of(cluster, victim) == "up", 60, "a node that is well again")
    print(f"ill after {noticed:.2f} s, leader moved after {moved:.2f} s, "
          f"write accepted after {accepted:.2f} s")
    for name, value in (("noticed", noticed), ("moved", moved), ("accepted", accepted)):
        record_property(f"stall_{name}_seconds", value)
    said = decisions(cluster)
    assert any(f"{victim} is degraded: its disk" in text for text in said), said
    assert any(f"off {victim}" in text for text in said), said
    assert not any(f"{victim} is suspect" in text for text in said), said
    workload.check()
    inserts.check()
    cluster.wait_until_equal(60)
    cluster.wait_until_healthy()


def test_a_stalled_leader_fences_itself_without_a_controller(stallable_cluster, record_property):
    cluster = stallable_cluster
    cluster.redis().execute_command("KV.CREATE", "register")
    victim = cluster.group_of("register")["leader"]
    with Workload(cluster, "register", keys=6) as workload:
        wait_for_progress(workload)
        cluster.kill("controller-1")
        wait_for_progress(workload)
        start = time.monotonic()
        for path in cluster.daemons[victim]["data"]:
            cluster.stall(path)
        accepted = Stopwatch(cluster, "register").first_write_from(start, 60)
        wait_for_progress(workload)
        cluster.start("controller-1")
        wait_for(lambda: leads_elsewhere(cluster, "register", victim), what="the report of the new leader")
        cluster.unstall()
        wait_for_progress(workload)
    print(f"without a controller: write accepted after {accepted:.2f} s")
    record_property("fenced_seconds", accepted)
    workload.check()
    cluster.wait_until_equal(60)


@pytest.mark.extended
@pytest.mark.rules("repair")
def test_an_ill_follower_is_left_alone_and_gets_well(stallable_cluster):
    cluster = stallable_cluster
    client = cluster.redis()
    client.execute_command("KV.CREATE", "register")
    group = cluster.group_of("register")
    victim = next(replica["node"] for replica in group["replicas"]
                  if replica["node"] != group["leader"])
    with Workload(cluster, "register", keys=6) as workload:
        wait_for_progress(workload)
        for path in cluster.daemons[victim]["data"]:
            cluster.stall(path)
        wait_for(lambda: state_of(cluster, victim) == "ill", what="an ill node")
        wait_for_progress(workload, count=200)
        assert cluster.group_of("register")["leader"] == group["leader"]
        # The group needs the third node until it has caught up.
        wait_for(lambda: f"behind on {victim}" in cluster.kvctl("doctor").stdout, what="a finding")
        third = next(replica["node"] for replica in group["replicas"]
                     if replica["node"] not in (victim, group["leader"]))
        refused = cluster.kvctl("node", "maintenance", third, "--for", "1m")
        assert refused.returncode == 7 and f"wait until {victim} has caught up" in refused.stderr
        cluster.unstall()
        wait_for(lambda: state_of(cluster, victim) == "up", 60, "a node that is well again")
    workload.check()
    cluster.wait_until_equal(60)


@pytest.mark.extended
@pytest.mark.rules("repair")
def test_a_node_that_stays_ill_is_replaced(stallable_cluster):
    cluster = stallable_cluster
    cluster.redis().execute_command("KV.CREATE", "register")
    victim = cluster.group_of("register")["leader"]
    with Workload(cluster, "register", keys=6) as workload:
        wait_for_progress(workload)
        for path in cluster.daemons[victim]["data"]:
            cluster.stall(path)

        def replaced():
            return all(victim not in [replica["node"] for replica in group["replicas"]]
                       for group in cluster.groups())
        wait_for(replaced, 120, "a replacement of the ill node")
        wait_for_progress(workload)
        cluster.unstall()
    workload.check()
    said = decisions(cluster)
    assert any(f"{victim} is degraded for" in text for text in said), said
    cluster.wait_until_equal(60)


@pytest.fixture
def steady_cluster(tmp_path, small_disk):
    """In memory, for root: a disk that other tests keep busy stalls now and then, which rightly moves leaders."""
    directory = tmp_path / "cluster"
    directory.mkdir()
    if is_privileged():
        small_disk(directory, "8g")
    yield from _running(directory)


@pytest.mark.timing
def test_large_answers_hold_up_nobody(steady_cluster):
    """One client asks for 400 MB at once; the others share its router and its node."""
    client = steady_cluster.redis(timeout=60)
    client.execute_command("KV.CREATE", "t")
    client.hset("t", "large", b"x" * 1_000_000)
    client.hset("t", "small", "0")
    before = steady_cluster.group_of("t")
    answers, slowest, stop = [], [0.0], threading.Event()

    def ask():
        other = steady_cluster.redis(timeout=60)
        while not stop.is_set():
            began = time.monotonic()
            other.hset("t", "small", len(answers))
            answers.append(other.hget("t", "small") == b"%d" % len(answers))
            slowest[0] = max(slowest[0], time.monotonic() - began)

    thread = threading.Thread(target=ask)
    thread.start()
    try:
        pipeline = client.pipeline(transaction=False)
        for _ in range(400):
            pipeline.hstrlen("t", "large")
        pipeline.hset("t", "large", "short")
        pipeline.hget("t", "large")
        assert pipeline.execute() == [1_000_000] * 400 + [0, b"short"]
    finally:
        stop.set()
        thread.join()
    assert answers and all(answers)
    assert slowest[0] < 2
    after = steady_cluster.group_of("t")
    assert (after["leader"], after["term"]) == (before["leader"], before["term"])


@pytest.mark.extended
def test_a_follower_whose_engine_stalls_does_not_fill_its_memory(stallable_cluster):
    cluster = stallable_cluster
    assert cluster.kvctl("config", "set", "repair", "off").returncode == 0
    client = cluster.redis(timeout=30)
    client.execute_command("KV.CREATE", "t")
    client.hset("t", "k", "v")
    follower = follower_of(cluster, "t")
    daemon = cluster.daemons[follower]
    cluster.stall(os.path.join(daemon["data"][0], "lsm"))
    for number in range(700):
        client.hset("t", number % 10, b"%04d" % number * (1 << 18))
    # What the engine holds in memory, and 256 MiB that wait for it.
    assert 256 << 20 < value(daemon, "kvnode_retained_log_bytes") < 420 << 20
    cluster.unstall()
    cluster.wait_until_equal(60)
    assert cluster.kvctl("group", "transfer-leader", cluster.group_of("t")["id"], follower, "--wait").returncode == 0
    assert [client.hget("t", key)[:4] for key in range(10)] == [b"%04d" % number for number in range(690, 700)]


class Flood(Clients):
    """Threads that write records of 1 MB under new keys, and go on whatever the answer is."""

    def __init__(self, cluster, table, threads=80):
        super().__init__(cluster, table, threads, 0)
        #: By key "OK", or the first word of its error.
        self.answers = {}

    @staticmethod
    def value_of(key):
        return key * 125_000

    def _work(self, number, client):
        key = os.urandom(8)
        try:
            client.hset(self.table, key, self.value_of(key))
            self.answers[key] = "OK"
        except redis.RedisError as error:
            self.answers[key] = "TRYAGAIN" if isinstance(error, redis.exceptions.TryAgainError) else str(error).split()[0]
            time.sleep(2)


@pytest.mark.extended
@pytest.mark.rules("repair")
@pytest.mark.timing
def test_a_load_above_what_the_disks_take_is_refused_and_does_not_pile_up(stallable_cluster):
    cluster = stallable_cluster
    client = cluster.redis(timeout=30)
    for table in ("t", "inserts"):
        client.execute_command("KV.CREATE", table)
    nodes, [router] = cluster.info["nodes"], cluster.info["routers"]
    cluster.slow_logs.touch()
    with Inserts(cluster, "inserts", threads=2, pause=0.02) as inserts:
        wait_for_progress(inserts)
        queued = 0
        with Flood(cluster, "t") as flood:
            # More is offered than any of the bounds.
            while len(flood.answers) < 800:
                for node in nodes:
                    queued = max(queued, value(node, "kvnode_wal_queued_bytes"))
                    assert value(node, "process_resident_memory_bytes") < 600 << 20
                # A leader takes 64 MiB that are not committed; as much may wait from the term before.
                assert queued < 160 << 20
                assert value(router, "kvrouter_pending_bytes") <= 256 << 20
                assert value(router, "process_resident_memory_bytes") < 400 << 20
                time.sleep(1)
        assert queued > 32 << 20, "the disks have kept up"
        cluster.unstall()
        wait_for_progress(inserts, seconds=60)
    cluster.wait_until_equal(60)
    inserts.check()
    kinds = Counter(flood.answers.values())
    assert {"TRYAGAIN"} <= kinds.keys() <= {"OK", "TRYAGAIN", "UNAVAILABLE", "UNKNOWN"}, kinds
    for key, answer in flood.answers.items():
        stored = client.hget("t", key)
        assert stored in (None, flood.value_of(key)), key
        assert answer == "UNKNOWN" or (answer == "OK") == (stored is not None), (key, answer)
    cluster.wait_until_healthy(60)


@pytest.mark.extended
@pytest.mark.rules("repair")
def test_disks_that_do_not_keep_up_write_what_clients_still_wait_for(stallable_cluster):
    cluster = stallable_cluster
    cluster.redis().execute_command("KV.CREATE", "t")
    cluster.slow_logs.touch()
    with Workload(cluster, "t", threads=2, pause=0.05) as workload:
        with Flood(cluster, "t", threads=24) as flood:
            wait_for(lambda: "UNKNOWN" in [*flood.answers.values()], 60, "a write that comes too late")
            flood.answers.clear()
            wait_for(lambda: [*flood.answers.values()].count("OK") >= 25, 90, "writes that are acknowledged")
            cluster.unstall()
        wait_for_progress(workload, seconds=60)
    workload.check(least=10)
