"""A transaction whose changes exceed a log entry takes effect whole, even if its leader dies meanwhile."""

import contextlib
import os
from concurrent.futures import ThreadPoolExecutor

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

    before = stored_bytes()
    with ThreadPoolExecutor() as pool:
        second = pool.submit(write, cluster.redis(timeout=120, db=1), 2)
        wait_for(lambda: second.done() or stored_bytes() > before + (4 << 20), 120, what="the first parts")
        cluster.keep_away(leader)
        try:
            assert second.result() == 2
            allowed = [{b"2"}]
        except redis.ResponseError as error:
            # The election may outlast the router's deadline.
            assert str(error).split()[0] in ("UNKNOWN", "UNAVAILABLE"), error
            allowed = [{b"1"}, {b"2"}]
    cluster.start(leader)
    cluster.wait_until_equal(120)
    assert wait_for(lambda: generations(client), 120, what="the database") in allowed
