"""Troubles that pass by themselves, one after the other, on three machines with a controller, a node and a router each.

Every kind meets every kind of daemon, in a drawn order, on a drawn machine, for a drawn time. Whatever it is:

- clients read, write and delete at some router; only where no node has room, writes may be refused;
- every daemon that runs answers at its admin port, and a router that says it is ready serves;
- no router answers with less than was acknowledged before it was asked;
- afterwards all is well without anybody's help: no daemon has ended, no disk has failed, every router serves.
"""

import contextlib
import random
import resource
import socket
import struct
import time

import pytest
import redis
from conftest import fill_up, is_alive, preloadable, wait_for
from harness.threads import thread_files
from test_controllers import ControllerNetwork
from test_faults import seed_of
from test_metrics import fetch, value
from test_partitions import PORT

pytestmark = [pytest.mark.fault, pytest.mark.long]

KINDS = ("controller", "node", "router")
MACHINES = (1, 2, 3)
HOSTS = {f"{kind}-{number}": 10 * place + number for place, kind in enumerate(KINDS) for number in MACHINES}
#: Of each daemon: few, so that a test can take them all.
OPEN_FILES = 160
TABLES = {"lsm": ("ENGINE", "LSM"), "tree": ("ENGINE", "BTREE")}


class Machines(ControllerNetwork):
    HOSTS = HOSTS

    def __init__(self, directory, clock_library):
        # Engines make new files all the time.
        super().__init__(directory, {"KVNODE_LOG_CHECKPOINT": "256KiB", "KVROUTER_REQUEST_DEADLINE": "1s"})
        self.clock_library = clock_library
        for name in self.HOSTS:
            (directory / name).mkdir(parents=True)
            self.clock(name).write_bytes(bytes(8))

    def clock(self, name):
        """See stopped_clock.c."""
        return self.directory / f"{name}.suspended"

    def host(self, name):
        return f"{self.net}.{self.HOSTS[name]}"

    def daemon(self, name):
        return {"admin": f"{self.host(name)}:{PORT + 1}"}

    def command(self, name):
        return ["prlimit", f"--nofile={OPEN_FILES}", "env", f"LD_PRELOAD={self.clock_library}",
                f"TIME_SUSPENDED={self.clock(name)}", *super().command(name),
                "--listen-admin", self.daemon(name)["admin"]]


@pytest.fixture
def machines(tmp_path, small_disk):
    cluster = Machines(tmp_path / "cluster", preloadable("stopped_clock", tmp_path))
    for name in cluster.named("node") + cluster.named("controller"):
        small_disk(cluster.directory / name, "1g" if name.startswith("node") else "64m")
    try:
        cluster.up()
        yield cluster
    finally:
        cluster.down()


# Troubles: each lasts as long as its context.

@contextlib.contextmanager
def crowded(cluster, victims, generator):
    """More connections than they may have files, which say nothing."""
    with contextlib.ExitStack() as stack:
        for name in victims:
            for _ in range(OPEN_FILES):
                stack.enter_context(socket.create_connection((cluster.host(name), PORT), timeout=30))
        yield


@contextlib.contextmanager
def out_of_files(cluster, victims, generator):
    """They keep what they have, and can open nothing."""
    def allow(count):
        for name in victims:
            resource.prlimit(cluster.pid(name), resource.RLIMIT_NOFILE, (count, OPEN_FILES))
    allow(3)
    try:
        yield
    finally:
        allow(OPEN_FILES)


@contextlib.contextmanager
def full(cluster, victims, generator):
    for name in victims:
        fill_up(cluster.directory / name)
    yield
    for name in victims:
        (cluster.directory / name / "ballast").unlink()


@contextlib.contextmanager
def cut_off(cluster, victims, generator):
    """What they send to all others, what is sent to them, or both. Clients reach them."""
    way = generator.choice((cluster.cut, lambda one, other: cluster.cut(other, one), cluster.cut_both))
    for name in victims:
        for other in cluster.HOSTS.keys() - victims:
            way(name, other)
    try:
        yield
    finally:
        cluster.heal()


def is_stopped(pid):
    return all(stat.rpartition(")")[2].split()[0] == "T" for stat, in thread_files(pid, "stat"))


@contextlib.contextmanager
def frozen(cluster, victims, generator):
    for name in victims:
        cluster.pause(name)
    try:
        wait_for(lambda: all(is_stopped(cluster.pid(name)) for name in victims), what="daemons that stand still")
        yield
    finally:
        for name in victims:
            cluster.resume(name)


@contextlib.contextmanager
def suspended(cluster, victims, generator):
    """One of their clocks stands still with them, and the network is back later than they are."""
    try:
        with frozen(cluster, victims, generator):
            began = time.monotonic_ns()
            for name in victims:
                for other in cluster.HOSTS.keys() - victims:
                    cluster.cut_both(name, other)
            yield
            for name in victims:
                with cluster.clock(name).open("r+b") as clock:
                    [before] = struct.unpack("q", clock.read())
                    clock.seek(0)
                    clock.write(struct.pack("q", before + time.monotonic_ns() - began))
        time.sleep(generator.uniform(0.1, 1))
    finally:
        cluster.heal()


#: Whom a trouble can meet: a kind of daemon, all daemons of a machine, or the nodes of all machines.
#: A suspension is repeated, because it matters only if it interrupts a lease, which lasts 100 ms.
TROUBLES = {
    crowded: (*KINDS, "nodes"), out_of_files: KINDS, full: ("controller", "node", "nodes"),
    cut_off: (*KINDS, "machine"), frozen: ("machine",), suspended: ("machine",) * 5}


def draw_victims(cluster, whom, generator):
    """Mostly on a machine whose node leads."""
    if whom == "nodes":
        return cluster.named("node")
    leader = cluster.group_of(generator.choice(list(TABLES)))["leader"]
    number = leader.rpartition("-")[2] if generator.random() < 0.8 else generator.choice(MACHINES)
    if whom == "controller" and generator.random() < 0.7:
        return [cluster.acting()]
    return [f"{kind}-{number}" for kind in KINDS if whom in (kind, "machine")]


class Users:
    """Have a connection to each router from before the trouble. No key is written twice, so a late write changes nothing."""

    def __init__(self, cluster, generator):
        self.cluster, self.generator = cluster, generator
        self.clients = {name: cluster.redis(timeout=60, router=name) for name in cluster.named("router")}
        self.records = {table: {} for table in TABLES}

    def at_some(self, routers, *command):
        """At the first of them; one that fails goes to the end."""
        def is_done():
            try:
                self.clients[routers[0]].execute_command(*command)
            except redis.RedisError:
                routers.append(routers.pop(0))
                raise
            return True
        wait_for(is_done, 60, f"an answer to {command[0]} {command[1]}")

    def write(self, routers):
        for table, records in self.records.items():
            new = {self.generator.randbytes(8): self.generator.randbytes(4_000) for _ in range(100)}
            self.at_some(routers, "HSET", table, *(part for record in new.items() for part in record))
            records |= new

    def delete(self, routers):
        for table, records in self.records.items():
            oldest = next(iter(records))
            self.at_some(routers, "HDEL", table, oldest)
            del records[oldest]

    def newest(self, table):
        return next(reversed(self.records[table].items()))

    def is_served(self, router, table):
        key, wanted = self.newest(table)
        try:
            found = self.clients[router].hget(table, key)
        except redis.ResponseError:
            return False
        if found != wanted:
            pytest.fail(f"{router} does not have an acknowledged record of {table}")
        return True

    def check_readiness(self, router, has_admin):
        """/readyz promises every table, KV.READY most leaders."""
        def is_honest():
            served = [self.is_served(router, table) for table in TABLES]
            if has_admin and not all(served):
                assert fetch(self.cluster.daemon(router), "/readyz")[0] != 200, "/readyz says ready, and it does not serve"
            if not any(served):
                with contextlib.suppress(redis.ResponseError):
                    assert not self.clients[router].execute_command("KV.READY"), "it says READY, and does not serve"
            return True
        wait_for(is_honest, 20, f"the truth from {router}")

    def ask_all(self):
        """Asks every router for the newest records, running or not; the function that is returned checks the answers."""
        connections = {name: client.connection_pool.get_connection() for name, client in self.clients.items()}
        for connection in connections.values():
            for table in TABLES:
                connection.send_command("HGET", table, self.newest(table)[0])

        def check():
            for name, connection in connections.items():
                for table in TABLES:
                    with contextlib.suppress(redis.ResponseError):
                        is_newest = connection.read_response() == self.newest(table)[1]
                        assert is_newest, f"{name} does not have an acknowledged record of {table}"
                self.clients[name].connection_pool.release(connection)
        return check


def check_admin_port(cluster, name):
    try:
        fetch(cluster.daemon(name), "/livez")
    except OSError as error:
        pytest.fail(f"{name} does not answer at its admin port: {error}")


def check_all_is_well(cluster, users):
    ended = [name for name in cluster.HOSTS if not is_alive(cluster.pid(name))]
    assert not ended, f"{ended} ended by themselves"
    failed = [name for name in cluster.named("node") if value(cluster.daemon(name), "kvnode_disk_failed")]
    assert not failed, f"disks of {failed} have failed"
    for router in users.clients:
        users.write([router])
    cluster.wait_until_caught_up(60)


def meet(cluster, users, trouble, victims, generator):
    running = [name for name in cluster.HOSTS if trouble not in (frozen, suspended) or name not in victims]
    routers = [name for name in users.clients if name in running]
    generator.shuffle(routers)
    # Without a descriptor no connection can be taken.
    listening = [name for name in running if trouble is not out_of_files or name not in victims]
    has_room = trouble is not full or victims != cluster.named("node")
    with trouble(cluster, victims, generator):
        for _ in range(generator.randint(1, 3)):
            if has_room:
                users.write(routers)
            users.delete(routers)
            time.sleep(generator.uniform(0, 0.5))
        for name in listening:
            check_admin_port(cluster, name)
        for router in routers:
            users.check_readiness(router, has_admin=router in listening)
        check_answers = users.ask_all()
    check_answers()


def test_what_passes_leaves_nothing_behind(machines):
    cluster, generator = machines, random.Random(seed_of(1))
    cluster.wait_until_risen()
    users = Users(cluster, generator)
    for table, options in TABLES.items():
        users.at_some(list(users.clients), "KV.CREATE", table, *options, "IFMISSING")
    check_all_is_well(cluster, users)
    troubles = [(trouble, whom) for trouble, met in TROUBLES.items() for whom in met]
    generator.shuffle(troubles)
    for trouble, whom in troubles:
        victims = draw_victims(cluster, whom, generator)
        print(f"{trouble.__name__}: {', '.join(victims)}", flush=True)
        meet(cluster, users, trouble, victims, generator)
        check_all_is_well(cluster, users)
    cluster.wait_until_healthy(60)
    for table, records in users.records.items():
        is_whole = cluster.redis(timeout=60).hgetall(table) == records
        assert is_whole, f"{table} has not what was acknowledged"
