"""HAProxy in front of two routers, with the settings of docs/reference/network.md: it finds out in time which router
is of use, and clients notice nothing that they need not."""

import os
import re
import shutil
import socket
import subprocess

import pytest
import redis
from conftest import REPOSITORY, free_port, wait_for
from fake_cluster import FakeCluster
from redis.backoff import NoBackoff
from redis.retry import Retry
from test_router import Router
from workload import Counters

# It lies where other users than root do not look.
HAPROXY = shutil.which("haproxy", path=os.environ["PATH"] + ":/usr/sbin")
PAGE = REPOSITORY / "docs/reference/network.md"
NAMES = ["router-1", "router-2"]
pytestmark = pytest.mark.skipif(HAPROXY is None, reason="haproxy is not installed (see: make deps)")


class Site:
    """Two routers of one cluster behind HAProxy."""

    def __init__(self, directory, password):
        self.directory, self.password = directory, password
        self.fake = FakeCluster(tables=["t"])
        self.routers = {}
        self.port, self.control = free_port(), free_port()
        self.haproxy = None

    def start(self, name, **options):
        """Starts a router, anew at its address if there was one."""
        port = self.routers[name].port if name in self.routers else None
        # Serves on for long enough on a busy machine. A router that ended only with the deadline of requests would
        # take longer than the tests wait.
        flags = [f"--name={name}", "--stop-delay=4s", "--request-deadline=30s",
                 *([f"--auth-password={self.password}"] if self.password else [])]
        self.routers[name] = Router(
            None if options else self.fake, self.directory / f"{name}.log", *flags, port=port, **options)

    def balance(self):
        """Starts HAProxy with what the page shows, but for the addresses."""
        [text] = re.findall(r"^```haproxy\n(.*?)^```$", PAGE.read_text(), re.DOTALL | re.MULTILINE)
        addresses = [f"127.0.0.1:{port}" for port in
                     (self.port, *(self.routers[name].port for name in NAMES))]
        places = iter(addresses)
        text = re.sub(r"[\d.]*:6379\b", lambda _: next(places), text)
        assert not list(places) and all(address in text for address in addresses)
        (self.directory / "page.cfg").write_text(text)
        (self.directory / "own.cfg").write_text(
            f"global\n    stats socket ipv4@127.0.0.1:{self.control} level user\n")
        self.haproxy = subprocess.Popen(
            [HAPROXY, "-db", "-f", self.directory / "own.cfg", "-f", self.directory / "page.cfg"],
            stderr=(self.directory / "haproxy.log").open("w"))
        wait_for(self.states, 10, "HAProxy")

    def states(self):
        """What HAProxy thinks of each router; empty while it starts."""
        try:
            with socket.create_connection(("127.0.0.1", self.control), timeout=5) as connection:
                connection.sendall(b"show stat\n")
                lines = connection.makefile().read().removeprefix("# ").splitlines()
        except ConnectionRefusedError:
            return {}
        titles = lines[0].split(",")
        rows = [dict(zip(titles, line.split(","))) for line in lines[1:] if line]
        return {row["svname"]: row["status"] for row in rows if row["svname"] in NAMES}

    def wait_until(self, name, state, seconds=10):
        """Waits until HAProxy thinks so of a router, or of both."""
        names = NAMES if name is None else [name]
        wait_for(lambda: all(self.states()[one] == state for one in names), seconds, f"{name}: {state}")

    def redis(self):
        """A client on a connection of its own, which connects anew once."""
        return redis.Redis(port=self.port, password=self.password, socket_timeout=10,
                           retry=Retry(NoBackoff(), 1),
                           retry_on_error=[redis.ConnectionError])

    def redis_at(self, name):
        """A client whose connection leads to that router."""
        clients = (self.redis() for _ in range(10))
        return next(client for client in clients if router_of(client) == name)

    def close(self):
        if self.haproxy:
            self.haproxy.terminate()
            self.haproxy.wait(10)
        for router in self.routers.values():
            router.process.kill()
            router.process.wait()
        self.fake.close()


def router_of(client):
    return client.info("server")["router_name"]


@pytest.fixture(params=[None, "secret"], ids=["open", "password"])
def site(request, tmp_path):
    site = Site(tmp_path, request.param)
    try:
        site.start("router-1")
        yield site
    finally:
        site.close()


def test_connections_take_turns_and_lose_nothing(site):
    site.start("router-2")
    site.balance()
    site.wait_until(None, "UP")
    clients = [site.redis() for _ in range(4)]
    names = [router_of(client) for client in clients]
    assert sorted(names[:2]) == NAMES and names[2:] == names[:2]

    # Longer than HAProxy's buffers, and sent before anything is read.
    keys = [f"customer:profile:{number:010}".encode() for number in range(3_000)]
    pipeline = clients[0].pipeline(transaction=False)
    for key in keys:
        pipeline.hset("t", key, key[::-1])
    for key in keys:
        pipeline.hget("t", key)
    assert pipeline.execute() == [1] * len(keys) + [key[::-1] for key in keys]

    # Each page from the other router.
    found, cursor, turn = [], None, 0
    while cursor != 0:
        cursor, page = clients[turn % 2].hscan("t", cursor or 0, count=100)
        found += page
        turn += 1
    assert found == keys and turn > 10
    found, cursor, turn = [], b"", 0
    while cursor is not None:
        cursor, page = clients[turn % 2].execute_command("KV.LIST", "t", "LIMIT", 100, "CURSOR", cursor)
        found += page[::3]
        turn += 1
    assert found == keys and turn >= 30


def test_a_useless_router_is_soon_out(site):
    # Without a controller it never hears of the cluster. HAProxy begins with trust in all.
    site.start("router-2", controller_port=free_port())
    site.balance()
    site.wait_until("router-2", "DOWN", 5)
    site.routers["router-2"].process.kill()
    site.routers["router-2"].process.wait()
    site.start("router-2")
    site.wait_until(None, "UP")

    clients = [site.redis_at(name) for name in NAMES]
    site.fake.cut_off.add("router-2")
    site.wait_until("router-2", "DOWN", 5)
    # Those who were there are not left there.
    assert [router_of(client) for client in [*clients, site.redis()]] == ["router-1"] * 3
    assert [client.hset("t", number, "v") for number, client in enumerate(clients)] == [1, 1]
    site.fake.cut_off.clear()
    site.wait_until("router-2", "UP")


@pytest.mark.extended_cases("open", "password")
def test_restarts_of_all_routers_cost_no_error(site):
    site.start("router-2")
    site.balance()
    site.wait_until(None, "UP")
    with Counters(site, "t", pause=0.001) as counters:
        for name in NAMES:
            guest = site.redis_at(name)
            router = site.routers[name].process
            router.terminate()
            site.wait_until(name, "NOLB")
            # Nobody new comes, and who is there is served.
            assert name not in [router_of(site.redis()) for _ in range(3)]
            assert router_of(guest) == name
            assert router.wait(10) == 0
            assert router_of(guest) != name
            site.start(name)
            site.wait_until(name, "UP")
        counters.wait_for_progress()
    counters.check()
