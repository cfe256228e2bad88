"""Processes die, pause and lose their disks while clients write: nothing acknowledged is lost, and
no read is stale."""

import json
import os
import random
import shutil
import threading
import time

import pytest
import redis

from conftest import Cluster, is_alive, wait_for
from name_workload import Names
from test_partitions import NetworkCluster
from workload import Inserts, Workload

pytestmark = [pytest.mark.fault, pytest.mark.real_syncs]

#: A guard against hanging, not a goal: the goals are measured, see docs/benchmarks.md.
FAILOVER_SECONDS_MAX = 5


def create(cluster, table, *options):
    cluster.redis().execute_command("KV.CREATE", table, *options)


def wait_for_progress(*clients, count=50, seconds=30):
    """The service is back: each of the clients has so many more operations succeed."""
    goals = [(one, one.succeeded() + count) for one in clients]
    wait_for(lambda: all(one.succeeded() >= goal for one, goal in goals), seconds, "the service")


def test_kill_of_a_leader_during_writes(fresh_cluster):
    create(fresh_cluster, "inserts")
    create(fresh_cluster, "register")
    group = fresh_cluster.group_of("register")
    victim = group["leader"]
    with Inserts(fresh_cluster, "inserts") as inserts, \
            Workload(fresh_cluster, "register") as workload:
        wait_for_progress(workload, inserts)
        fresh_cluster.kill(victim)
        wait_for_progress(workload, inserts)
        fresh_cluster.start(victim)
        wait_for_progress(workload, inserts)
    workload.check()
    inserts.check()
    fresh_cluster.wait_until_equal()
    fresh_cluster.wait_until_healthy()


def test_kill_of_all_processes_at_once(fresh_cluster):
    create(fresh_cluster, "inserts", "ENGINE", "BTREE")
    create(fresh_cluster, "register", "ENGINE", "LSM")
    with Inserts(fresh_cluster, "inserts") as inserts, \
            Workload(fresh_cluster, "register") as workload:
        wait_for_progress(workload, inserts, count=300)
        fresh_cluster.kill(*fresh_cluster.daemons)
        result = fresh_cluster.kvctl("playground", "up", "--detach")
        assert result.returncode == 0, result.stderr + fresh_cluster.log_tails()
        wait_for_progress(workload, inserts)
    workload.check()
    inserts.check()
    fresh_cluster.wait_until_equal()


@pytest.mark.extended
@pytest.mark.rules
@pytest.mark.real_timers
def test_repeated_kills_of_random_processes(fresh_cluster):
    """Several deaths in a row, of every kind of process, each one started again."""
    seed = int(os.environ.get("RANGEKEEPER_SEED") or random.randrange(1 << 32))
    print(f"repeat the choices with RANGEKEEPER_SEED={seed}")
    generator = random.Random(seed)
    create(fresh_cluster, "inserts")
    create(fresh_cluster, "register")
    with Inserts(fresh_cluster, "inserts") as inserts, \
            Workload(fresh_cluster, "register") as workload:
        for _ in range(6):
            victim = generator.choice(sorted(fresh_cluster.daemons))
            print(f"kill {victim}")
            wait_for_progress(workload, inserts)
            fresh_cluster.kill(victim)
            time.sleep(generator.random())
            fresh_cluster.start(victim)
            fresh_cluster.wait_until_caught_up()
        wait_for_progress(workload, inserts)
    workload.check()
    inserts.check()
    fresh_cluster.wait_until_equal()


@pytest.mark.extended
def test_failover_as_a_client_sees_it(fresh_cluster, record_property):
    create(fresh_cluster, "t")
    gaps = []
    for _ in range(3):
        fresh_cluster.wait_until_caught_up()
        leader = fresh_cluster.group_of("t")["leader"]
        acknowledged, stop = [], threading.Event()

        def write():
            client = fresh_cluster.redis()
            while not stop.is_set():
                try:
                    client.hset("t", "k", "v")
                    acknowledged.append(time.monotonic())
                except redis.RedisError:
                    pass
        writer = threading.Thread(target=write)
        writer.start()
        try:
            wait_for(lambda: len(acknowledged) > 20, what="writes")
            fresh_cluster.kill(leader)
            killed, before = time.monotonic(), len(acknowledged)
            wait_for(lambda: len(acknowledged) > before + 20, what="writes after the kill")
        finally:
            stop.set()
            writer.join()
        times = [moment for moment in acknowledged if moment > killed - 1]
        gaps.append(max(later - earlier for earlier, later in zip(times, times[1:])))
        fresh_cluster.start(leader)
    text = ", ".join(f"{gap * 1000:.0f} ms" for gap in gaps)
    print(f"longest time without an acknowledged write around a leader's kill -9: {text}")
    record_property("failover_seconds", gaps)
    assert max(gaps) < FAILOVER_SECONDS_MAX


@pytest.mark.real_timers
def test_paused_leader_serves_nothing_stale(fresh_cluster):
    create(fresh_cluster, "register")
    with Workload(fresh_cluster, "register", keys=6) as workload:
        for _ in range(3):
            wait_for_progress(workload)
            leader = fresh_cluster.group_of("register")["leader"]
            fresh_cluster.pause(leader)
            try:
                wait_for(lambda: fresh_cluster.group_of("register")["leader"] not in (None, leader),
                         what="another leader")
                wait_for_progress(workload)
            finally:
                fresh_cluster.resume(leader)
            wait_for_progress(workload, count=200)
            fresh_cluster.wait_until_caught_up()
    workload.check()


def test_paused_router_with_an_old_map(tmp_path):
    """While a router is paused the leadership moves; when it wakes up its map is old."""
    cluster = Cluster(tmp_path / "cluster", "--routers", "2")
    try:
        cluster.up()
        create(cluster, "register")
        with Workload(cluster, "register", keys=6) as workload:
            wait_for_progress(workload)
            cluster.pause("router-1")
            leader = cluster.group_of("register")["leader"]
            cluster.kill(leader)
            wait_for(lambda: cluster.group_of("register")["leader"] not in (None, leader),
                     what="another leader")
            cluster.resume("router-1")
            wait_for_progress(workload, count=200)
            cluster.start(leader)
        workload.check()
    finally:
        cluster.kvctl("playground", "down")


@pytest.mark.extended
def test_a_leader_dies_while_no_controller_answers(fresh_cluster):
    """The replicas nominate one of themselves, and the router finds it by asking. `kvctl status` asks
    the nodes."""
    create(fresh_cluster, "inserts")
    create(fresh_cluster, "register")
    leader = fresh_cluster.group_of("register")["leader"]
    with Inserts(fresh_cluster, "inserts") as inserts, \
            Workload(fresh_cluster, "register") as workload:
        wait_for_progress(workload, inserts)
        fresh_cluster.kill("controller-1")
        wait_for_progress(workload, inserts)
        fresh_cluster.kill(leader)
        wait_for_progress(workload, inserts, count=200)
        result = fresh_cluster.kvctl("status", "-o", "json")
        status = json.loads(result.stdout)
        assert result.returncode == 5 and status["verdict"] == "uncontrolled", result
        assert f"{leader} does not respond" in status["findings"], status["findings"]
        led = {group["id"]: group["leader"] for group in status["groups"]}
        assert len(led) == 2 and not {None, leader} & set(led.values()), led
        fresh_cluster.start("controller-1")
        fresh_cluster.start(leader)
        fresh_cluster.wait_until_caught_up()
        wait_for_progress(workload, inserts)
    workload.check()
    inserts.check()
    fresh_cluster.wait_until_equal()


@pytest.mark.extended
def test_groups_of_five_survive_two_deaths(tmp_path):
    cluster = Cluster(tmp_path / "cluster", "--nodes", "5", "--spares", "0", "--replicas", "5")
    try:
        cluster.up()
        create(cluster, "register")
        group = cluster.group_of("register")
        assert len(group["replicas"]) == 5
        leader = group["leader"]
        follower = next(replica["node"] for replica in group["replicas"]
                        if replica["node"] != leader)
        with Workload(cluster, "register") as workload:
            wait_for_progress(workload)
            cluster.kill(leader, follower)
            wait_for_progress(workload, count=200)
            cluster.start(leader)
            cluster.start(follower)
            cluster.wait_until_caught_up()
            wait_for_progress(workload)
        workload.check()
        cluster.wait_until_equal()
    finally:
        cluster.kvctl("playground", "down")


@pytest.mark.rules("repair")
def test_wiped_node_gets_a_new_identity(fresh_cluster):
    create(fresh_cluster, "inserts")
    create(fresh_cluster, "register")
    group = fresh_cluster.group_of("register")
    victim = next(replica["node"] for replica in group["replicas"]
                  if replica["node"] != group["leader"])
    old_ids = {node["name"]: node["id"] for node in fresh_cluster.info["nodes"]}
    with Inserts(fresh_cluster, "inserts") as inserts, \
            Workload(fresh_cluster, "register") as workload:
        wait_for_progress(workload, inserts)
        data = fresh_cluster.daemons[victim]["data"]
        fresh_cluster.kill(victim)
        for path in data:
            shutil.rmtree(path)
        fresh_cluster.start(victim)
        wait_for_progress(workload, inserts)
    new_id = fresh_cluster.daemons[victim]["id"]
    assert new_id not in old_ids.values(), "the wiped node took an old identity"
    for one in fresh_cluster.groups():
        assert one["leader"] != victim or any(
            replica["node"] == victim and replica["state"] == "active"
            for replica in one["replicas"])
    workload.check()
    inserts.check()


def test_graceful_stop_loses_nothing(fresh_cluster):
    create(fresh_cluster, "inserts")
    with Inserts(fresh_cluster, "inserts") as inserts:
        wait_for(lambda: len(inserts.acknowledged) > 200, what="inserts")
        pids = [daemon["pid"] for daemon in fresh_cluster.daemons.values()]
        fresh_cluster.down()
        assert not any(is_alive(pid) for pid in pids)
        result = fresh_cluster.kvctl("playground", "up", "--detach")
        assert result.returncode == 0, result.stderr
    inserts.check()


class Harm:
    """What is done to a cluster while clients use names."""

    def __init__(self, cluster, generator):
        self.cluster, self.generator = cluster, generator
        self.ways = [self.kill_a_leader, self.freeze_a_leader, self.kill_a_router, self.hand_over]

    # To one daemon, which is as before afterwards

    def kill(self, victim, *seconds):
        self.cluster.kill(victim)
        self.wait(*seconds)
        self.cluster.start(victim)

    def freeze(self, victim, *seconds):
        self.cluster.pause(victim)
        try:
            self.wait(*seconds)
        finally:
            self.cluster.resume(victim)

    # To whoever leads

    def _leader(self):
        """Of a group that has names."""
        shard = self.generator.choice(self.cluster.json("shard", "list", "_keys")["shards"])
        return wait_for(lambda: next((group["leader"] for group in self.cluster.groups()
                                      if group["id"] == shard["group"]), None), what="a leader")

    def wait(self, *seconds):
        time.sleep(self.generator.choice(seconds) * self.generator.uniform(0.7, 1.3))

    def reshape(self):
        """Splits, moves or joins shards of the table of names, unless they are being moved already."""
        shards = self.cluster.json("shard", "list", "_keys")["shards"]
        shard = self.generator.choice(shards)
        cut = self.generator.choice("cdfgkmnpruw") + self.generator.choice(("", ":", "{"))
        others = [group["id"] for group in self.cluster.groups() if group["id"] != shard["group"]]
        move = ("shard", "move", shard["id"], "--to", self.generator.choice(others))
        words = self.generator.choice((("split", "_keys", "--at", cut), ("shard", "merge", shard["id"]), move, move))
        print(*words, self.cluster.kvctl(*words, "--no-wait").returncode)

    def kill_a_leader(self):
        self.kill(self._leader(), 0.1, 1, 2)

    def freeze_a_leader(self):
        # Shorter and longer than leases.
        self.freeze(self._leader(), 0.1, 0.5, 1.5, 3)

    def kill_a_router(self):
        self.kill(self.generator.choice(("router-1", "router-2")), 0)

    def hand_over(self):
        leader = self._leader()
        for group in self.cluster.groups():
            if group["leader"] == leader:
                others = [one["node"] for one in group["replicas"] if one["node"] != leader]
                self.cluster.kvctl("group", "transfer-leader", group["id"], self.generator.choice(others))


class NetworkHarm(Harm):
    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.ways.append(self.cut_a_leader_off)

    def cut_a_leader_off(self):
        self.cut_off(self._leader())

    def cut_off(self, victim):
        """What it sends, what is sent to it, or both, and from some kinds of daemons or all."""
        way = self.generator.choice((
            self.cluster.cut, lambda one, other: self.cluster.cut(other, one), self.cluster.cut_both))
        kinds = self.generator.choice((
            ("node",), ("router",), ("node", "controller"), ("node", "router", "controller")))
        for other in (name for kind in kinds for name in self.cluster.named(kind) if name != victim):
            way(victim, other)
        try:
            self.wait(0.3, 1.5, 4)
        finally:
            self.cluster.heal()


def harm_names(harm, names, rounds):
    """Each way of doing harm comes once before any comes again."""
    with names:
        wait_for_progress(names)
        for number in range(rounds):
            if number % len(harm.ways) == 0:
                harm.generator.shuffle(harm.ways)
            harm.reshape()
            harm.wait(0.1, 0.5)
            way = harm.ways[number % len(harm.ways)]
            print(way.__name__)
            way()
            if harm.generator.random() < 0.7:
                wait_for_progress(names)
        wait_for_progress(names)
    print(f"{names.succeeded()} answers; errors: {dict(names.errors())}")
    names.check()


def seed_of(default):
    seed = int(os.environ.get("RANGEKEEPER_SEED") or default)
    print(f"repeat the choices with RANGEKEEPER_SEED={seed}")
    return seed


@pytest.mark.extended
@pytest.mark.rules
@pytest.mark.real_timers
def test_names_while_leaders_and_routers_die_and_freeze(tmp_path):
    """Counters, conditional writes, deadlines, small hashes and transactions, while their table is split and moved."""
    seed = seed_of(1)
    cluster = Cluster(tmp_path / "cluster", "--routers", "2", environment={"KVNODE_COPY_RATE": "512KiB"})
    try:
        cluster.up()
        cluster.wait_until_risen()
        clients = [cluster.redis(port=int(router["resp"].rpartition(":")[2])) for router in cluster.info["routers"]]
        harm_names(Harm(cluster, random.Random(seed)), Names(cluster, clients, seed=seed), rounds=4)
    finally:
        cluster.kvctl("playground", "down")


class NamesNetwork(NetworkCluster):
    HOSTS = NetworkCluster.HOSTS | {"node-4": 14, "node-5": 15, "node-6": 16, "router-2": 22}
    GROUPS = 2


@pytest.mark.long
def test_names_while_leaders_are_cut_off_too(tmp_path):
    seed = seed_of(random.randrange(1 << 32))
    network = NamesNetwork(tmp_path / "network", {"KVNODE_COPY_RATE": "256KiB"})
    try:
        network.up()
        network.wait_until_risen()
        clients = [network.redis(router=router) for router in network.named("router")]
        harm_names(NetworkHarm(network, random.Random(seed)), Names(network, clients, seed=seed), rounds=40)
    finally:
        network.down()
