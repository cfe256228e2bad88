"""Libraries that need scripts, collections or pub/sub, used concurrently through two routers.

Some libraries hide a missing command behind an unsafe fallback, so any unknown command fails the test.
"""

import asyncio
import contextlib
import itertools
import re
import socket
import threading
from concurrent.futures import ThreadPoolExecutor

import dramatiq
import huey
import limits
import pytest
import redis
from channels_redis.core import RedisChannelLayer
from conftest import _running, wait_for
from django.conf import settings
from django_redis.cache import RedisCache
from dramatiq.brokers.redis import RedisBroker
from test_access_cluster import Session, add_user

THREADS = 8
#: redis-py tries this on each connection, and Redis 7 does not know it either.
UNKNOWN = re.compile(rb"(?:^|\n)-ERR [Uu]nknown (?![^\r]*MAINT_NOTIFICATIONS)[^\r]*")


class Balancer:
    """Sends connections to the routers in turn, and records the errors about unknown commands."""

    def __init__(self, cluster):
        self.routers = itertools.cycle([int(router["resp"].rpartition(":")[2]) for router in cluster.info["routers"]])
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.port = self.listener.getsockname()[1]
        self.unknown = []
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        with contextlib.suppress(OSError):
            while True:
                client, _ = self.listener.accept()
                router = socket.create_connection(("127.0.0.1", next(self.routers)))
                for pair in ((client, router), (router, client)):
                    pair[0].setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    threading.Thread(target=self.copy, args=pair, daemon=True).start()

    def copy(self, source, destination):
        with contextlib.suppress(OSError):
            while data := source.recv(1 << 16):
                self.unknown += UNKNOWN.findall(data)
                destination.sendall(data)
        with contextlib.suppress(OSError):
            destination.shutdown(socket.SHUT_RDWR)
        source.close()


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    for cluster in _running(tmp_path_factory.mktemp("applications"), "--routers", "2"):
        cluster.wait_until_risen()
        yield cluster


@pytest.fixture(params=[0, 1])
def url(request, cluster):
    balancer = Balancer(cluster)
    yield f"redis://127.0.0.1:{balancer.port}/{request.param}"
    balancer.listener.shutdown(socket.SHUT_RDWR)
    balancer.listener.close()
    assert balancer.unknown == []


def concurrently(function, count):
    with ThreadPoolExecutor(THREADS) as pool:
        return list(pool.map(function, range(count)))


def test_the_balancer_notices_an_unknown_command(cluster):
    balancer = Balancer(cluster)
    with pytest.raises(redis.ResponseError):
        redis.Redis(port=balancer.port).pfadd("visitors", "a")
    assert len(balancer.unknown) == 1


def test_django_redis_loses_no_increment(url):
    if not settings.configured:
        settings.configure()
    cache = RedisCache(url, {})
    cache.set("counter", 0, 600)
    assert sorted(concurrently(lambda _: cache.incr("counter"), 400)) == list(range(1, 401))


def test_the_lock_of_redis_py_has_one_holder(url):
    client = redis.Redis.from_url(url)

    def count(_):
        with client.lock("lock", timeout=30, sleep=0.005) as lock:
            lock.extend(5)
            client.set("guarded", int(client.get("guarded") or 0) + 1)

    concurrently(count, 80)
    assert client.get("guarded") == b"80" and not client.exists("lock")


@pytest.mark.parametrize("strategy", ["fixed-window", "moving-window", "sliding-window-counter"])
def test_a_rate_limit_admits_its_number(url, strategy):
    limiter = limits.strategies.STRATEGIES[strategy](limits.storage.storage_from_string(url))
    assert sum(concurrently(lambda _: limiter.hit(limits.parse("100/year"), strategy), 300)) == 100


def test_huey_runs_each_task_once(url):
    queue = huey.RedisHuey("tasks", url=url)
    double = queue.task(name="double")(lambda number: 2 * number)
    results = concurrently(double, 100)
    concurrently(lambda _: queue.execute(queue.dequeue()), 100)
    assert [result() for result in results] == [2 * number for number in range(100)]
    assert queue.pending_count() == 0 and queue.read_schedule() == []


def test_dramatiq_runs_each_message_once(url):
    broker, received = RedisBroker(url=url, middleware=[]), []
    note = dramatiq.actor(lambda number: received.append(number), actor_name="note", broker=broker)
    worker = dramatiq.Worker(broker, worker_threads=4, worker_timeout=100)
    worker.start()
    try:
        concurrently(note.send, 100)
        wait_for(lambda: len(received) >= 100, what="all messages")
    finally:
        worker.stop()
    assert sorted(received) == list(range(100))


def test_django_channels_reach_a_group(url):
    async def exchange():
        layer = RedisChannelLayer(hosts=[url])
        channels = [await layer.new_channel() for _ in range(THREADS)]
        await asyncio.gather(*(layer.group_add("room", channel) for channel in channels))
        receivers = asyncio.gather(*(layer.receive(channel) for channel in channels))
        await layer.group_send("room", {"type": "hello"})
        return await asyncio.wait_for(receivers, 30)

    assert asyncio.run(exchange()) == [{"type": "hello"}] * THREADS


def test_blocked_consumers_share_a_queue(url):
    client = redis.Redis.from_url(url)
    with ThreadPoolExecutor(THREADS) as pool:
        popped = pool.map(lambda _: client.blpop(["work"], 30)[1], range(200))
        for number in range(200):
            client.rpush("work", number)
        assert sorted(map(int, popped)) == list(range(200))


@pytest.mark.real_timers
@pytest.mark.timing
def test_runaway_scripts_cause_no_election(fresh_cluster):
    fresh_cluster.wait_until_risen()
    client = fresh_cluster.redis()
    client.set("kept", 1)
    assert fresh_cluster.kvctl("config", "set", "program.time", "100ms").returncode == 0
    fresh_cluster.wait_until_caught_up()
    term = fresh_cluster.group_of("_keys")["term"]
    scripts = ["while true do end", "string.find(string.rep('a', 9999), 'a*a*a*a*a*b')",
               "while true do pcall(redis.call, 'incr', 'kept') end"]

    def run(number):
        with pytest.raises(redis.ResponseError, match="nothing was applied"):
            client.eval(f"redis.call('del', 'kept') {scripts[number % len(scripts)]}", 0)

    concurrently(run, 24)
    assert client.get("kept") == b"1" and fresh_cluster.group_of("_keys")["term"] == term


@pytest.fixture
def secure_cluster(tmp_path):
    for cluster in _running(tmp_path / "cluster", "--secure"):
        cluster.wait_until_risen()
        yield cluster


def test_a_script_has_the_permissions_of_its_user(secure_cluster):
    add_user(secure_cluster, "app", "--allow", "app:*=read,write", "--allow", "log:*=write")
    app = Session(secure_cluster, "app")
    assert int(app.say("EVAL", "return redis.call('rpush', 'app:list', 'a')", "0")) == 1
    assert int(app.say("EVAL", "return redis.call('rpush', 'log:list', 'a')", "0")) == 1
    for call in ("'get', 'other'", "'lpop', 'log:list'", "'set', 'log:k', 'v', 'get'", "'publish', 'other', 'm'",
                 "'lmove', 'app:list', 'other', 'left', 'left'", "'sunionstore', 'app:set', 'other'"):
        assert "NOPERM" in str(app.say("EVAL", f"return redis.call({call})", "0")), call
    assert "NOPERM" in str(app.say("EVAL", "return 1", "1", "other"))
    assert int(app.say("ZADD", "log:z", "1", "INCR", "2", "m")) == 2
    assert "NOPERM" in str(app.say("ZADD", "log:z", "CH", "INCR", "0", "m"))
    assert int(app.say("LLEN", "app:list")) == 1
