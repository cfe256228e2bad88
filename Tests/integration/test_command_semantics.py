"""WATCH, atomic multi-key commands, KV commands on small hashes, and limits on replies."""

import itertools
import random
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis
from conftest import _running, wait_for
from test_backup import metrics
from test_moving_transactions import begin_move
from test_node_commands import do
from test_plain_keys import Connection, lines

numbers = itertools.count()


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    yield from _running(tmp_path_factory.mktemp("semantics") / "cluster", "--nodes", "3", "--spares", "0", "--routers", "2")


@pytest.fixture
def client(cluster):
    cluster.wait_until_risen()
    with cluster.redis(timeout=30) as connection:
        yield connection


@pytest.fixture
def prefix():
    return f"case{next(numbers)}"


@pytest.fixture
def say(cluster, client, prefix):
    """Checks a transcript on one connection. An expected error is a prefix of the reply."""
    with Connection(cluster.resp_port) as connection:
        def check(text):
            for command, expected in lines(text.replace("; ", "\n"), prefix):
                reply = connection.ask(command)
                assert reply == expected or reply.startswith(expected + " "), command
        yield check


def total(cluster, family):
    return sum(sum(metrics(cluster, f"node-{number}", family).values()) for number in (1, 2, 3))


def move_keys(cluster, target=None):
    """Returns the group that the shard has left."""
    [shard] = cluster.json("shard", "list", "_keys")["shards"]
    target = target or next(one["id"] for one in cluster.groups() if one["id"] != shard["group"])
    do(cluster, "shard", "move", shard["id"], "--to", target, "--wait")
    return shard["group"]


def transfer_keys(cluster):
    [shard] = cluster.json("shard", "list", "_keys")["shards"]
    [leader] = [one["leader"] for one in cluster.groups() if one["id"] == shard["group"]]
    do(cluster, "group", "transfer-leader", shard["group"], "node-2" if leader == "node-1" else "node-1", "--wait")


# WATCH

INCREMENT = "MULTI -> OK; INCR :n -> QUEUED; EXEC -> "


@pytest.mark.parametrize("change", [
    lambda client, key: (client.set(key, 1), client.delete(key)),
    lambda client, key: (client.hset(key, "a", 1), client.hdel(key, "a")),
    lambda client, key: (client.set(key, 1, px=1), time.sleep(0.05)),
    lambda client, key: client.pipeline().incr(key).delete(key).execute(),
], ids=["string", "hash", "expiry", "transaction"])
def test_watch_notices_a_key_that_was_created_and_deleted(client, say, prefix, change):
    say("WATCH :k -> OK")
    change(client, f"{prefix}:k")
    say(f"WATCH :k -> OK; {INCREMENT}nil; WATCH :k -> OK; {INCREMENT}[1]")


def test_watch_ignores_other_keys_and_writes_without_effect(client, say, prefix):
    say("WATCH :k -> OK; DEL :k -> 0; SET :k 1 XX -> nil; EXPIRE :k 5 -> 0")
    others = [f"{prefix}:{number}" for number in range(2_000)]
    assert client.mset(dict.fromkeys(others, 1)) and client.delete(*others) == len(others)
    say(f"{INCREMENT}[1]")


def test_watch_notices_changes_under_another_leader_or_group(cluster, say):
    say("WATCH :k -> OK")
    transfer_keys(cluster)
    say(f"SET :k 1 -> OK; DEL :k -> 1; {INCREMENT}nil; WATCH :k -> OK")
    home = move_keys(cluster)
    say("SET :k 1 -> OK; DEL :k -> 1")
    move_keys(cluster, home)
    say(f"{INCREMENT}nil; WATCH :k -> OK; {INCREMENT}[1]")
    cluster.wait_until_equal()


def test_a_failed_watch_aborts_a_transaction_that_depends_on_its_keys(say):
    say(f"KV.CREATE :t -> OK; WATCH :n :t -> WRONGTYPE; {INCREMENT}nil; {INCREMENT}[1]")
    say(f"WATCH{' :n' * 4_097} -> TOOLARGE; {INCREMENT}nil")
    say(f"WATCH :k :t -> WRONGTYPE; GET :k -> nil; {INCREMENT}nil")
    say(f"WATCH :k :t -> WRONGTYPE; {INCREMENT}[2]")
    say(f"WATCH :n :t -> WRONGTYPE; UNWATCH -> OK; {INCREMENT}[3]")
    say(f"WATCH :n :t -> WRONGTYPE; WATCH :n -> OK; {INCREMENT}[4]")


# Small hashes


def test_kv_commands_in_a_transaction_see_a_small_hash(client, prefix):
    name = f"{prefix}:h"
    client.hset(name, mapping={"a": 1, "b": 2, "c": 3, "d": 4})

    def execute(*commands):
        pipeline = client.pipeline()
        for command, *words in commands:
            pipeline.execute_command(command, name, *words)
        return [str(one).split()[0] if isinstance(one, Exception) else one
                for one in pipeline.execute(raise_on_error=False)]

    first, deleted, missing, last = execute(("KV.GET", "a"), ("KV.DEL", "b"), ("KV.DEL", "x"), ("KV.GET", "a"))
    assert (deleted, missing) == (1, 0) and first[0] == last[0] == b"1"
    for failing in (("KV.DEL", "a", "IF", first[1]), ("KV.DEL", "x", "IF", last[1])):
        with pytest.raises(redis.WatchError):
            execute(("KV.DEL", "c"), failing)
    assert execute(("KV.DEL", "a", "IF", last[1]), ("KV.DEL", "d", "IF", last[1])) == [1, 1]
    assert client.hkeys(name) == [b"c"]


def test_a_transaction_tells_missing_names_from_small_hashes(client, prefix):
    name, missing = f"{prefix}:h", f"{prefix}:missing"
    client.hset(name, "a", 1)
    _, version = client.execute_command("KV.GET", name, "a")
    pipeline = client.pipeline().execute_command("KV.PUT", name, "c", 3)
    with pytest.raises(redis.WatchError):
        pipeline.execute_command("KV.DEL", missing, "k", "IF", version).execute()
    deleted, _ = client.pipeline().execute_command("KV.DEL", missing, "k").execute_command("KV.PUT", name, "b", 2).execute()
    assert deleted == 0
    assert client.hgetall(name) == {b"a": b"1", b"b": b"2"} and not client.exists(missing)


def test_reads_leave_a_small_hash_as_it_is(cluster, client, prefix):
    name, execute = f"{prefix}:h", client.execute_command
    client.hset(name, mapping={"a": 1, "b": 2, "c": 3, "d": 4})
    value, version = execute("KV.GET", name, "a")
    assert value == b"1" and execute("KV.GET", name, "x") is None
    assert execute("KV.GET", name, "a", "QUORUM") == [b"1", version]
    assert execute("KV.GET", name, "a", "STALE", "1s")[:2] == [b"1", version]
    cursor, page = execute("KV.LIST", name, "FROM", "b", "TO", "d", "LIMIT", 1)
    assert page == [b"b", b"2", version]
    assert execute("KV.LIST", name, "FROM", "b", "TO", "d", "CURSOR", cursor) == [None, [b"c", b"3", version]]
    assert cluster.kvctl("record", "get", name, "a").stdout == "1\n"
    do(cluster, "record", "list", name)
    assert client.object("encoding", name) == b"listpack" and client.expire(name, 100)


def test_conditions_read_from_a_small_hash_survive_its_pages(client, prefix):
    name, execute = f"{prefix}:h", client.execute_command
    client.hset(name, mapping={"a": 1, "b": 2})
    _, old = execute("KV.GET", name, "a")
    client.hset(name, "a", 3)
    (_, a), (_, b) = execute("KV.GET", name, "a"), execute("KV.GET", name, "b")
    for field, version in (("a", old), ("x", a), ("a", "ABSENT")):
        with pytest.raises(redis.ResponseError, match="CONDITION"):
            execute("KV.PUT", name, field, "wrong", "IF", version)
    assert execute("KV.PUT", name, "a", 4, "IF", a) > a and execute("KV.DEL", name, "b", "IF", b) == 1
    with pytest.raises(redis.ResponseError, match="CONDITION"):
        execute("KV.PUT", name, "a", "wrong", "IF", a)
    assert client.hgetall(name) == {b"a": b"4"}


def test_the_owner_of_a_hash_with_pages_can_delete_it(cluster, client, say, prefix):
    password = "a-long-enough-password"
    added = cluster.kvctl("user", "add", "app", "--password-file", "-", "--allow", f"{prefix}:*=read,write", input=password)
    assert added.returncode == 0, added.stderr
    wait_for(lambda: "app" in client.acl_users())
    say(f"KV.CREATE :t -> OK; AUTH app {password} -> OK; HSET :h a 1 b {'v' * 40_000} -> 2; KV.DEL :h a -> 1")
    say('OBJECT ENCODING :h -> "hashtable"; KV.DROP :h -> NOPERM; DEL :h -> 1; EXISTS :h -> 0; DEL :t -> NOPERM')
    say(f"WATCH :n forbidden -> NOPERM; {INCREMENT}nil")


# Multi-key commands


def test_mset_that_names_a_table_writes_nothing(client, say, prefix):
    say("KV.CREATE :t -> OK; MSET :a 1 :t 1 :z 1 -> WRONGTYPE; MGET :a :t :z -> [nil nil nil]; EXISTS :a :t -> 1")
    pipeline = client.pipeline().mset({f"{prefix}:a": 1, f"{prefix}:t": 1}).get(f"{prefix}:a")
    error, value = pipeline.execute(raise_on_error=False)
    assert str(error).startswith("WRONGTYPE") and value is None
    say("MULTI -> OK; INCR :n -> QUEUED; MSET :t 1 -> QUEUED; EXEC -> [1 WRONGTYPE")
    say('KV.CREATE :a -> OK; DEL :a :t -> 2; MSET :a 1 :t 2 -> OK; MGET :a :t -> ["1" "2"]')


def run_during(action, *steps):
    """Repeats each step in a thread of its own while `action` runs."""
    done = []

    def repeat(step):
        for number in itertools.count(1):
            step(number)
            if done and number >= 10:
                return

    with ThreadPoolExecutor(len(steps)) as pool:
        futures = [pool.submit(repeat, step) for step in steps]
        try:
            action()
        finally:
            done.append(True)
        for future in futures:
            future.result()


def test_multi_key_commands_are_atomic(cluster, client, prefix):
    reader = cluster.redis(timeout=30, port=int(cluster.info["routers"][1]["resp"].rpartition(":")[2]))
    # Separate operations on values this large would be spread over several frames and turns of the node.
    keys = [f"{prefix}:{number}" for number in range(40)]

    def write(number):
        client.mset(dict.fromkeys(keys, b"%10d" % number * 9_000))
        if number % 3 == 0:
            assert client.delete(*keys) in (0, len(keys))

    def read(_):
        assert len({value and int(value[:10]) for value in reader.mget(keys)}) == 1

    def count(_):
        assert reader.exists(*keys) in (0, len(keys))

    write(1)
    run_during(lambda: (transfer_keys(cluster), move_keys(cluster)), write, read, count)
    client.delete(*keys)


def check_order(client, prefix, action):
    """A pipeline sees its own writes in order, and a counter that others increment never decreases."""
    keys, counter = [f"{prefix}:{number}" for number in range(8)], f"{prefix}:counter"
    model, generator = {}, random.Random(1)

    def mix(number):
        pipeline, expected = client.pipeline(transaction=False), []
        for step in range(30):
            some, value = generator.sample(keys, generator.randint(1, 3)), b"%d.%d" % (number, step)
            kind = generator.randrange(4)
            if kind == 0:
                pipeline.mset(dict.fromkeys(some, value))
                model.update(dict.fromkeys(some, value))
                expected.append(True)
            elif kind == 1:
                pipeline.delete(*some)
                expected.append(sum(model.pop(key, None) is not None for key in some))
            else:
                pipeline.mget(some)
                expected.append([model.get(key) for key in some])
        assert pipeline.execute() == expected

    def count(_):
        client.incr(counter)
        client.set(f"{prefix}:brief", 1, px=1)

    def read(_):
        pipeline = client.pipeline(transaction=False)
        for other in ("brief", "counter", "missing") * 10:
            pipeline.mget(counter, f"{prefix}:{other}")
        seen = [int(value or 0) for value, _ in pipeline.execute()]
        assert seen == sorted(seen)

    run_during(action, mix, count, read)


def test_multi_key_commands_keep_the_order_of_a_pipeline(client, prefix):
    check_order(client, prefix, lambda: time.sleep(1))


@pytest.fixture
def slow_copier(tmp_path):
    yield from _running(tmp_path / "cluster", "--nodes", "3", "--spares", "0", environment={"KVNODE_COPY_RATE": "64KiB"})


def test_a_shard_that_is_being_copied_keeps_the_guarantees(slow_copier):
    cluster = slow_copier
    cluster.wait_until_risen()
    client = cluster.redis(timeout=30)
    client.mset({f"a{number}": bytes(100_000) for number in range(30)} | {"y": 1, "z": 2})
    begin_move(cluster, "_keys")
    assert client.mget("x", "y", "z") == [None, b"1", b"2"]
    check_order(client, "order", lambda: None)
    with Connection(cluster.resp_port) as connection:
        connection.send("WATCH x", "SET x 1", "DEL x y", "MULTI", "EXEC", "WATCH w x", "MULTI", "EXEC")
        assert [connection.read() for _ in range(8)] == ["OK", "OK", "2", "OK", "nil", "OK", "OK", "[]"]


def test_mget_is_not_logged(cluster, client, prefix):
    keys = [f"{prefix}:a", f"{prefix}:b"]
    client.mset(dict.fromkeys(keys, 1))
    before = total(cluster, "kvnode_proposed_operations_total")
    pipeline = client.pipeline(transaction=False)
    for _ in range(500):
        pipeline.mget(keys)
    assert pipeline.execute() == [[b"1", b"1"]] * 500
    # Expiry of other keys is logged, and so is a read during which the node was descheduled.
    assert total(cluster, "kvnode_proposed_operations_total") - before < 50


@pytest.mark.parametrize("count, size", [(4_097, 1), (17, 1 << 20)])
def test_multi_key_commands_work_above_the_limits_of_a_transaction(client, prefix, count, size):
    keys, value = [f"{prefix}:{number}" for number in range(count)], bytes(size)
    pipeline = client.pipeline(transaction=False).mset(dict.fromkeys(keys, value))
    pipeline.mget(keys).mget(keys[:2]).exists(*keys).delete(*keys).mget(keys[:2])
    assert pipeline.execute() == [True, [value] * count, [value] * 2, count, count, [None] * 2]


# Limits


def test_repeating_a_key_does_not_amplify_a_reply_beyond_the_limit(cluster, client, prefix):
    small, text, table, value = f"{prefix}:h", f"{prefix}:s", prefix, bytes(30_000)
    client.hset(small, "f", value)
    client.execute_command("KV.CREATE", table)
    client.hset(table, "f", value)
    client.set(text, value)
    many = 3_000
    before = total(cluster, "kvnode_gets_total")
    for command in (("HMGET", small, *["f"] * many), ("HMGET", table, *["f"] * many), ("MGET", *[text] * many),
                    ("HGETEX", table, "FIELDS", many, *["f"] * many), ("HRANDFIELD", small, -many, "WITHVALUES")):
        with pytest.raises(redis.ResponseError, match="TOOLARGE"):
            client.execute_command(*command)
    with pytest.raises(redis.ResponseError, match="TOOLARGE"):
        client.pipeline().hmget(small, ["f"] * 2 * many).execute()
    assert 0 < total(cluster, "kvnode_gets_total") - before < 100
    assert client.hmget(table, ["f", "x"] * 50) == client.hmget(small, ["f", "x"] * 50) == [value, None] * 50
