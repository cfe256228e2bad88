"""Client traffic that continues through an incident."""

import contextlib
import random
import threading
import time

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

TABLES = ("orders", "users")
KEYS = [f"{number:04}" for number in range(1_000)]


@contextlib.contextmanager
def repeating(*steps, every):
    """Calls each step on a thread of its own, at most once in `every` seconds."""
    done = threading.Event()

    def repeat(step, pause):
        while not done.wait(pause):
            began = time.monotonic()
            step()
            pause = max(0, began + every - time.monotonic())

    threads = [threading.Thread(target=repeat, args=(step, every * number / len(steps)))
               for number, step in enumerate(steps)]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        done.set()
        for thread in threads:
            thread.join()


@contextlib.contextmanager
def traffic(cluster, name, request, *, connections, every):
    """Repeats `request(client)` on connections to all routers. Errors are for the cluster to report."""
    routers = [daemon["resp"].split(":") for daemon in cluster.daemons.values() if "resp" in daemon]
    with contextlib.ExitStack() as stack:
        def connect(host, port):
            client = stack.enter_context(
                redis.Redis(host, int(port), client_name=name, socket_timeout=10, retry=Retry(NoBackoff(), 0)))

            def step():
                with contextlib.suppress(redis.RedisError):
                    request(client)
            return step

        with repeating(*(connect(*routers[number % len(routers)]) for number in range(connections)), every=every):
            yield


def application(cluster):
    """30 requests/s, on enough connections that an outage burns the error budget."""
    def request(client):
        table, key = random.choice(TABLES), random.choice(KEYS)
        return client.hset(table, key, "updated") if random.random() < 0.3 else client.hget(table, key)
    return traffic(cluster, "shop", request, connections=15, every=0.5)
