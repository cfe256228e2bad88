"""A transaction whose changes exceed a log entry takes effect whole, even if its leader dies meanwhile."""

import contextlib
import os
from concurrent.futures import ThreadPoolExecutor, wait

import pytest
import redis
from conftest import wait_for

KEYS = [f"key:{index}" for index in range(64)]
VALUE_BYTES = 256 << 10


def write(client, generation):
    """Rewrites 16 MiB with a few bytes of commands, and returns the number of writes so far."""
    transaction = client.pipeline()
    transaction.incr("writes")
    transaction.rpush("history", generation)
    for key in KEYS:
        transaction.setrange(key, 0, generation)
    return transaction.execute()[0]


def generations(client):
    transaction = client.pipeline()
    transaction.get("writes")
    transaction.lindex("history", -1)
    for key in KEYS:
        transaction.getrange(key, 0, 0)
    return set(transaction.execute())


def test_a_large_commit_is_atomic_when_its_leader_is_killed(fresh_cluster):
    cluster = fresh_cluster
    client = cluster.redis(timeout=120, db=1)
    for key in KEYS:
        client.set(key, os.urandom(VALUE_BYTES))
    assert write(client, 1) == 1
    assert generations(client) == {b"1"}
    assert client.strlen(KEYS[-1]) == VALUE_BYTES

    cluster.wait_until_equal(120)
    leader = cluster.group_of("_db1")["leader"]
    directory = cluster.directory / leader

    def stored_bytes():
        total = 0
        for folder, _, names in os.walk(directory):
            for name in names:
                # The node deletes and renames files meanwhile.
                with contextlib.suppress(FileNotFoundError):
                    total += os.stat(os.path.join(folder, name)).st_blocks * 512
        return total

    def pause_during_a_commit(pool):
        """Returns the generation that the paused leader is writing, and its pending reply."""
        for generation in range(2, 10):
            before = stored_bytes()
            pending = pool.submit(write, cluster.redis(timeout=120, db=1), generation)
            while not pending.done() and stored_bytes() <= before + (4 << 20):
                wait([pending], 0.001)
            cluster.pause(leader)
            if wait([pending], 0.2).not_done:
                return generation, pending
            cluster.resume(leader)
            assert pending.result() == generation
        pytest.fail("every commit ended before its leader could be paused")

    with ThreadPoolExecutor() as pool:
        generation, pending = pause_during_a_commit(pool)
        cluster.kill(leader)
        allowed = [{b"%d" % generation}]
        try:
            assert pending.result() == generation
        except redis.ResponseError as error:
            # The election may outlast the router's deadline.
            assert str(error).split()[0] in ("UNKNOWN", "UNAVAILABLE"), error
            allowed.append({b"%d" % (generation - 1)})
    cluster.start(leader)
    cluster.wait_until_equal(120)
    assert wait_for(lambda: generations(client), 120, what="the database") in allowed
