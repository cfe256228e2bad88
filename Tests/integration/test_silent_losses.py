"""Messages, scanned keys and the cause of an error reach the client, where they could be lost unnoticed."""

import socket
import struct
import time

import pytest
import redis
from conftest import _running
from drawn_commands import resp

PUBLISHING = "redis.call('SET', KEYS[1], 1) redis.call('PUBLISH', 'changes', KEYS[1])"
SCAN_STEP = """
local page = redis.call('SCAN', cjson.decode(ARGV[1]).cursor, 'COUNT', 20)
return {cjson.encode({cursor = tonumber(page[1])}), page[2]}
"""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    yield from _running(tmp_path_factory.mktemp("losses"))


@pytest.mark.parametrize("kind", ["script", "transaction", "plan"])
def test_a_commit_publishes_although_its_connection_is_reset(cluster, kind):
    client = cluster.redis()
    client.set("first", 1)
    port, keys = client.connection_pool.connection_kwargs["port"], [f"{kind}:{number}".encode() for number in range(40)]
    with client.pubsub() as subscriber:
        subscriber.subscribe("changes")
        assert subscriber.get_message(timeout=20)["type"] == "subscribe"
        for number, key in enumerate(keys):
            # A read of the transaction's own sequencer makes the router send it in another form.
            body = [[b"HSET", key, b"f", b"1"], [b"KV.GET", key, b"f"]] if kind == "plan" else [[b"SET", key, b"1"]]
            commands = ([[b"EVAL", PUBLISHING.encode(), b"1", key]] if kind == "script"
                        else [[b"MULTI"], *body, [b"PUBLISH", b"changes", key], [b"EXEC"]])
            with socket.create_connection(("127.0.0.1", port), timeout=20) as sender:
                sender.sendall(b"PING\r\n")
                sender.recv(16)
                sender.sendall(b"".join(map(resp, commands)))
                sender.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
                time.sleep(number % 4 * 0.0003)

        def written():
            return [key for key in keys if client.exists(key)]

        received = []
        while len(received) < max(1, len(written())):
            message = subscriber.get_message(timeout=10)
            assert message, set(written()) - set(received)
            received.append(message["data"])
    assert len(set(received)) == len(received) and set(received) <= set(written())


def test_a_script_cannot_publish_to_a_channel_that_is_too_long(cluster):
    client = cluster.redis()
    assert client.eval("return redis.call('PUBLISH', ARGV[1], 'x')", 0, "c" * 4096) == 0
    with pytest.raises(redis.ResponseError, match="TOOLARGE"):
        client.eval("return redis.call('PUBLISH', ARGV[1], 'x')", 0, "c" * 4097)


def test_a_cursor_survives_cjson(cluster):
    client, keys = cluster.redis(db=1), {f"user:{number * 7919 % 100_000}".encode() for number in range(300)}
    client.mset(dict.fromkeys(keys, 1))
    state, seen = b'{"cursor":0}', []
    for _ in keys:
        state, page = client.eval(SCAN_STEP, 0, state)
        seen += page
        if state == b'{"cursor":0}':
            break
    assert sorted(seen) == sorted(keys)


def test_a_foreign_cursor_does_not_end_the_scan_of_a_collection(cluster):
    client, members = cluster.redis(db=2), {f"member-{number}": number for number in range(600)}
    client.sadd("set", *members)
    client.zadd("zset", members)
    client.hset("hash", mapping=members)
    for scan, key in ((client.sscan, "set"), (client.zscan, "zset"), (client.hscan, "hash")):
        with pytest.raises(redis.ResponseError, match="invalid cursor"):
            scan(key, 1 << 32)


def test_the_error_for_a_large_command_names_its_limit(cluster):
    with pytest.raises(redis.ResponseError, match="TOOLARGE.* 64 MiB"):
        cluster.redis().rpush("list", *[b"x" * 999_999] * 70)
