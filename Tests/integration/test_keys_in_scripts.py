"""Scripts and transactions that list keys or are large give the replies of Redis."""

import subprocess

import pytest
import redis
from conftest import free_port, wait_for

SCAN_ALL = """
local cursor, all = '0', {}
repeat
    local page = redis.call('SCAN', cursor, unpack(ARGV))
    for _, key in ipairs(page[2]) do all[#all + 1] = key end
    cursor = page[1]
until cursor == '0'
table.sort(all)
return all
"""


@pytest.fixture
def oracle(tmp_path):
    port = free_port()
    server = subprocess.Popen(["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--save", ""],
                              cwd=tmp_path, stdout=subprocess.DEVNULL)
    client = redis.Redis(port=port, db=11, socket_timeout=60)
    try:
        wait_for(client.ping, what="Redis")
        yield client
    finally:
        server.kill()
        server.wait()


def replies(client):
    client.flushdb()
    client.mset({f"lock:{number}": 1 for number in range(30)} | {"other": 1, b"\xff\xff": 1, "": 1})
    client.rpush("lock:list", *[bytes(100)] * 100)
    client.hset("hash", "f", 1)
    found = [sorted(client.eval("return redis.call('KEYS', ARGV[1])", 0, pattern))
             for pattern in ("*", "lock:*", "lock:?", "*er", "[ho]*", "lock\\:1", "none*", "")]
    for options in ([], ["COUNT", 1], ["MATCH", "lock:1*"], ["TYPE", "list"], ["MATCH", "*s*", "TYPE", "HASH"]):
        found.append(sorted(client.eval(SCAN_ALL, 0, *options)))
    for call in ("'KEYS'", "'DBSIZE', 1", "'SCAN', 'x'", "'SCAN', 0, 'COUNT', 0", "'SCAN', 0, 'MATCH'"):
        found.append(client.eval(f"return redis.pcall({call}).err ~= nil", 0))
    found.append(client.eval_ro("redis.setresp(3) return {redis.call('dbsize'), redis.call('keys', 'o*')}", 0))
    found.append(client.pipeline().dbsize().delete("other").set("own", 1).keys("o*").scan(0, "own", 99).execute())

    # As Django's cache.set_many() does.
    values = {f"cache:{number}": number for number in range(5_000)}
    pipeline = client.pipeline().mset(values)
    for key in values:
        pipeline.expire(key, 300)
    found.append((pipeline.execute(), client.dbsize()))

    digest = client.script_load("-- a line of a long script\n" * 850 + "return redis.call('INCR', KEYS[1])")
    for is_transaction in (True, False):
        pipeline = client.pipeline(transaction=is_transaction)
        for _ in range(1_000):
            pipeline.evalsha(digest, 1, "count")
        found.append(pipeline.execute())
    client.flushdb()
    return found


def test_replies_are_those_of_redis(cluster, oracle):
    assert replies(cluster.redis(db=11, timeout=60)) == replies(oracle)
