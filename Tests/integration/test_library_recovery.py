"""Unmodified libraries recover from a killed worker, work off a backlog and purge a queue, while the leader of their
database is transferred and replaced.

The same scenarios run against Redis in `make test-all`, which shows that they expect nothing more than Redis gives.
"""

import asyncio
import contextlib
import signal
import socket
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
import queue_libraries
import redis
import socketio
from conftest import _running, free_port, wait_for
from queue_libraries import CONCURRENCY, PADDING, BullMQ, Dramatiq, Taskiq

pytestmark = pytest.mark.fault

#: After redis-py's default of 5 s, which a purge can outlast on a busy machine, a library fails or resends its command.
URL_OPTIONS = "socket_timeout=120"


class Rangekeeper:
    def __init__(self, cluster):
        self.cluster = cluster

    def url(self, router, database):
        return f"redis://{self.cluster.info['routers'][router]['resp']}/{database}?{URL_OPTIONS}"

    def run(self, *arguments):
        result = self.cluster.kvctl(*arguments, timeout=600)
        assert result.returncode == 0, result.stdout + result.stderr

    def transfer(self, table):
        self.cluster.wait_until_caught_up(120)
        group = self.cluster.group_of(table)
        follower = next(one["node"] for one in group["replicas"] if one["node"] != group["leader"])
        self.run("group", "transfer-leader", group["id"], follower)

    def replace(self, table):
        self.run("replace", wait_for(lambda: self.cluster.group_of(table)["leader"], what="a leader"), "--wait")


class Redis:
    def __init__(self, port):
        self.port = port

    def url(self, _, database):
        return f"redis://127.0.0.1:{self.port}/{database}?{URL_OPTIONS}"

    def transfer(self, _):
        """A single server has no such event."""

    replace = transfer


@pytest.fixture(params=["rangekeeper", pytest.param("redis", marks=pytest.mark.extended)])
def server(request, tmp_path):
    if request.param == "rangekeeper":
        for cluster in _running(tmp_path / "cluster", "--routers", "2", "--nodes", "4", "--spares", "1",
                                environment={"KVROUTER_REQUEST_DEADLINE": "30s"}):
            cluster.wait_until_risen()
            yield Rangekeeper(cluster)
        return
    port = free_port()
    with subprocess.Popen(["redis-server", "--port", str(port), "--bind", "127.0.0.1", "--save", ""], cwd=tmp_path) as process:
        try:
            wait_for(redis.Redis(port=port).ping, what="Redis")
            yield Redis(port)
        finally:
            process.kill()


class Worker:
    """A worker process, which is killed when the block ends."""

    def __init__(self, library, url, queue, record, mode="work"):
        self.record = record
        record.touch()
        self.process = subprocess.Popen([sys.executable, queue_libraries.__file__, library, url, queue, record, mode])

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()

    def jobs(self):
        assert self.process.poll() is None, "the worker has exited"
        return set(map(int, self.record.read_text().split("\n")[:-1]))

    def wait_for(self, numbers, nudge=lambda: None):
        """A lost job ends the progress, whereas a busy machine only slows it."""
        while missing := set(numbers) - self.jobs():
            wait_for(lambda: nudge() or missing & self.jobs(), 60, f"one of {len(missing)} jobs")


def killed_worker(library, urls, name, directory):
    # This producer never returns, so Dramatiq has to clean up after it before it reaches the killed worker.
    library(urls[0], name).submit(range(20))
    queue = library(urls[0], name)
    with Worker(library.__name__, urls[0], name, directory / f"{name}-killed", "hang") as killed:
        wait_for(lambda: len(killed.jobs()) == CONCURRENCY, 60, "a busy worker")
    yield
    with Worker(library.__name__, urls[1], name, directory / name) as worker:
        # Dramatiq and Taskiq look for abandoned jobs only while new ones arrive.
        worker.wait_for(range(20), nudge=lambda: queue.submit([-1] * 5))


def backlog(library, urls, name, directory, count):
    library(urls[0], name).submit(range(count))
    yield
    with Worker(library.__name__, urls[1], name, directory / name) as worker:
        worker.wait_for(range(count))


def purge(library, urls, name, directory, count):
    queue = library(urls[0], name)
    queue.submit(range(count))
    assert queue.waiting() == count
    yield
    queue.purge()
    assert queue.waiting() == 0
    queue.submit([count])
    with Worker(library.__name__, urls[1], name, directory / name) as worker:
        worker.wait_for([count])
        assert worker.jobs() == {count}


@pytest.mark.timeout(1800)
@pytest.mark.parametrize(("worked", "purged"), [(500, 7_000), pytest.param(20_000, 20_000, marks=pytest.mark.extended)])
@pytest.mark.parametrize("library", [Dramatiq, BullMQ, Taskiq], ids=lambda library: library.__name__.lower())
def test_a_queue_recovers(library, worked, purged, server, tmp_path):
    urls = [server.url(router, 1) for router in (0, 1)]
    for prefix, disturb in (("transfer", server.transfer), ("replace", server.replace)):
        scenarios = [killed_worker(library, urls, f"{prefix}-killed", tmp_path),
                     backlog(library, urls, f"{prefix}-backlog", tmp_path, worked),
                     purge(library, urls, f"{prefix}-purge", tmp_path, purged)]
        # Each scenario prepares its queue up to its `yield`. The rest runs beside the disturbance.
        with ThreadPoolExecutor(4) as pool:
            list(pool.map(next, scenarios))
            for task in [pool.submit(disturb, "_db1"), *(pool.submit(list, scenario) for scenario in scenarios)]:
                task.result()


class Browser:
    """A Socket.IO client, which records the numbers that it receives."""

    def __init__(self, port):
        self.numbers = []
        self.loop = asyncio.new_event_loop()
        self.client = socketio.AsyncClient(reconnection=False, handle_sigint=False)
        self.client.on("number", lambda event: self.numbers.append(event[0]))
        threading.Thread(target=self.loop.run_forever, daemon=True).start()

        def listens():
            with socket.socket() as probe:
                return probe.connect_ex(("127.0.0.1", port)) == 0

        wait_for(listens, what="the Socket.IO server")
        self.call(self.client.connect(f"http://127.0.0.1:{port}", transports=["websocket"], wait_timeout=30))

    def call(self, coroutine):
        asyncio.run_coroutine_threadsafe(coroutine, self.loop).result(60)

    def close(self):
        self.call(self.client.disconnect())
        self.loop.call_soon_threadsafe(self.loop.stop)


def test_socketio_loses_no_event(server, tmp_path):
    client = redis.Redis.from_url(server.url(0, 0))
    emitter, sent = socketio.RedisManager(server.url(0, 0), write_only=True), []

    def emit():
        sent.append(len(sent))
        emitter.emit("number", [sent[-1], PADDING], namespace="/")

    def emit_during(action):
        with ThreadPoolExecutor(1) as pool:
            running = pool.submit(action)
            while not running.done():
                emit()
                time.sleep(0.002)
            running.result()

    def subscribers(count):
        wait_for(lambda: client.pubsub_numsub("socketio") == [(b"socketio", count)], what=f"{count} subscribers")

    with contextlib.ExitStack() as stack:
        def start(router):
            port = free_port()
            worker = stack.enter_context(Worker("SocketIO", server.url(router, 0), str(port), tmp_path / "unused"))
            return worker.process, stack.enter_context(contextlib.closing(Browser(port)))

        client.set("key", 1)
        survivor, browser = start(1)
        for disturb in (server.transfer, server.replace):
            killed, _ = start(0)
            subscribers(2)
            # The surviving server falls behind, another one dies, and the database is purged.
            survivor.send_signal(signal.SIGSTOP)
            for _ in range(2_000):
                emit()
            killed.kill()
            emit_during(lambda disturb=disturb: disturb("_keys"))
            survivor.send_signal(signal.SIGCONT)
            emit_during(client.flushdb)
            client.set("key", 1)
            emit()
            wait_for(lambda: sent[-1] in browser.numbers, 60, "the last event")
            assert sorted(browser.numbers) == sent
            subscribers(1)
