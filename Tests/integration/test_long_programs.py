"""Scripts and transactions that run on a worker thread of their leader."""

import threading

import pytest
import redis
from conftest import wait_for

#: As Laravel's queue moves the jobs that are due.
PROMOTE = """
local due = redis.call('zrangebyscore', KEYS[1], '-inf', ARGV[1])
redis.call('zremrangebyrank', KEYS[1], 0, #due - 1)
for first = 1, #due, 100 do redis.call('rpush', KEYS[2], unpack(due, first, math.min(first + 99, #due))) end
return #due
"""


def test_a_script_moves_a_backlog(fresh_cluster):
    fresh_cluster.wait_until_risen()
    client, jobs = fresh_cluster.redis(timeout=400, db=1), [b"%01000d" % number for number in range(15_000)]
    for first in range(0, len(jobs), 1_000):
        client.zadd("delayed", {job: int(job) for job in jobs[first:first + 1_000]})
    assert client.eval(PROMOTE, 2, "delayed", "ready", len(jobs)) == len(jobs)
    assert client.exists("delayed") == 0 and client.llen("ready") == len(jobs)
    assert client.lrange("ready", 7_000, 7_999) == jobs[7_000:8_000]


def test_an_endless_match_holds_up_neither_other_databases_nor_a_shutdown(fresh_cluster):
    fresh_cluster.wait_until_risen()
    held, other = fresh_cluster.redis(timeout=1, db=1), fresh_cluster.redis(db=2)
    assert fresh_cluster.redis(db=1).set("key", 1) and other.set("key", 1)

    def run():
        with pytest.raises(redis.RedisError):
            fresh_cluster.redis(timeout=120, db=1).eval("string.find(string.rep('a', 9999), 'a*a*a*a*a*b')", 0)

    def is_held():
        try:
            return not held.exists("key")
        except redis.TimeoutError:
            return True

    script = threading.Thread(target=run)
    script.start()
    wait_for(is_held)
    assert other.rpush("list", "job") == 1 and other.incr("key") == 2 and script.is_alive()
    # kvctl kills a daemon that has not stopped after 15 s, which is before the script reaches its CPU limit.
    assert "killing" not in fresh_cluster.down().stderr
    script.join(30)
    assert not script.is_alive()
