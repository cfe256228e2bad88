"""Plain keys, small hashes and transactions at a router alone, against scripted nodes and a scripted controller
(fake_cluster.py): maps that are behind, shards that move, names that lie apart, hashes that a router
of release 0.5 converts to tables."""

import asyncio
import socket
import time
from functools import partial

import fake_cluster
import pytest
import redis
from conftest import wait_for
from fake_cluster import NAMES, FakeCluster, response
from test_client_sessions import is_error
from test_redis_protocol import read_reply
from test_router import Router, encode, error_of, read_until


@pytest.fixture
def fake():
    cluster = FakeCluster()
    yield cluster
    cluster.close()


@pytest.fixture
def router(fake, tmp_path):
    running = Router(fake, tmp_path / "router.log")
    yield running
    assert running.stop() == 0, (tmp_path / "router.log").read_text()


@pytest.fixture
def names(fake):
    """The table of names, which is there already."""
    fake.add_table(NAMES)
    fake.publish()


def count_questions(fake):
    """Counts what the controller is asked from now on."""
    asked, answer = [], fake._table

    def count(writer, reader):
        asked.append(reader.data[4])
        answer(writer, reader)
    fake._table = count
    return asked


def test_the_first_write_makes_the_table_of_names(fake, router):
    client = router.redis()
    assert client.get("a") is None and client.exists("a") == 0 and client.dbsize() == 0
    assert fake.table_requests == 0
    assert client.set("a", "1") and client.get("a") == b"1"
    assert fake.table_requests == 1 and list(fake.tables) == [NAMES]
    # To clients it has no name, and its name is free for a key.
    assert client.execute_command("KV.TABLES") == [] and client.hget(NAMES, "a") is None
    assert "table name" in error_of(lambda: client.execute_command("KV.CREATE", NAMES))
    assert "no such table" in error_of(lambda: client.execute_command("KV.DROP", NAMES))
    assert client.set(NAMES, "2") and client.get(NAMES) == b"2"
    assert client.hgetall("_other") == {} and sorted(client.keys()) == [b"_keys", b"a"]


def test_the_group_that_owns_a_name_knows_that_it_is_missing(fake, router, names):
    client = router.redis()
    client.set("string", "1")
    asked = count_questions(fake)
    assert client.hget("nothing", "k") is None and client.hgetall("nothing") == {}
    assert client.get("nothing") is None and client.ttl("nothing") == -2
    assert client.delete("nothing") == client.exists("nothing") == 0
    for call in (lambda: client.hget("string", "k"), lambda: client.hset("string", "k", "v"),
                 lambda: client.hlen("string"), lambda: client.hdel("string", "k")):
        assert error_of(call).startswith("WRONGTYPE ")
    assert asked == []


def test_a_name_is_free_once_its_table_is_gone(fake, router, names):
    """Its claim goes last, and a controller tells that nothing stands behind it."""
    for name in ("set", "incr", "get", "delete"):
        fake.claim(name, 99)
    asked = count_questions(fake)
    client = router.redis()
    assert client.get("get") is None
    assert asked == [3]
    assert client.set("set", "1") and client.get("set") == b"1"
    assert client.incr("incr") == 1 and client.delete("delete") == 0
    assert client.exists("get", "set") == 1 and client.type("get") == b"none"
    assert sorted(client.scan_iter()) == [b"incr", b"set"]
    assert asked == [3]


def test_a_table_that_the_map_lacks_is_no_free_name(fake, router, names):
    [shard] = fake.add_table("t")
    fake.records[shard[0]] = {b"k": (b"v", bytes(16))}
    fake.claim("t", fake.tables["t"][0])
    fake.revision += 1
    client = router.redis()
    message = error_of(lambda: client.set("t", "1"))
    assert "wrong kind of value" in message and "DEL" in message
    assert client.type("t") == b"hash" and client.hget("t", "k") == b"v"
    assert "wrong kind of value" in error_of(lambda: client.get("t"))
    assert client.mget("t", "x") == [None, None] and client.ttl("t") == -1


def test_a_counter_whose_node_dies_is_not_counted_twice(fake, router, names):
    client = router.redis()
    client.set("n", "5")
    fake.nodes[0].behave = lambda operation: "do and drop"
    assert error_of(lambda: client.incr("n")).startswith("UNKNOWN ")
    fake.nodes[0].behave = lambda operation: None
    assert client.get("n") == b"6"


def move_names(fake):
    """Gives the shard of names another epoch, and tells nobody."""
    [(number, start, end, group, epoch)] = fake.tables[NAMES][2]
    fake.tables[NAMES][2][0] = (number, start, end, group, epoch + 1)
    fake.revision += 1


def test_a_transaction_is_planned_anew_when_its_shard_moved_on(fake, router, names):
    client = router.redis()
    client.set("n", "1")
    client.get("n")
    move_names(fake)
    pipeline = client.pipeline()
    pipeline.incr("n")
    pipeline.set("m", "2")
    pipeline.mget("n", "m", "x")
    assert pipeline.execute() == [2, True, [b"2", b"2", None]]
    move_names(fake)
    assert client.rename("n", "o") and client.get("o") == b"2" and client.get("n") is None
    assert client.msetnx({"p": "1", "q": "2"}) and not client.msetnx({"q": "3", "r": "4"})
    assert client.exists("r") == 0


def test_what_lies_apart_is_refused_whole(fake, router):
    fake.add_table(NAMES, splits=["m"])
    fake.publish()
    client = router.redis()
    pipeline = client.pipeline()
    pipeline.set("a", "1")
    pipeline.set("z", "1")
    message = error_of(pipeline.execute)
    assert "'a' and 'z'" in message and "transaction=False" in message
    assert client.mget("a", "z") == [None, None]
    assert client.mset({"a": "1", "z": "2"}) and client.mget("a", "z") == [b"1", b"2"]
    assert "'a' and 'z'" in error_of(lambda: client.rename("a", "z"))
    assert client.copy("a", "z", replace=True) and client.get("z") == b"1"
    assert client.delete("a", "z") == 2


def test_a_watched_key_keeps_a_transaction_from_what_others_changed(fake, router, names):
    client, other = router.redis(), router.redis()
    with client.pipeline() as pipeline:
        pipeline.watch("n", "missing")
        other.set("n", "1")
        pipeline.multi()
        pipeline.set("n", "2")
        with pytest.raises(redis.WatchError):
            pipeline.execute()
        pipeline.watch("n", "missing")
        pipeline.multi()
        pipeline.incr("n")
        assert pipeline.execute() == [2]


def test_a_client_watches_no_more_than_a_transaction_holds(fake, router, names):
    connection = router.raw()
    long_names = [str(number) * (1 << 20) for number in range(5)]
    connection.sendall(b"".join(encode("WATCH", name) for name in long_names) + encode("PING"))
    answers = read_until(connection, b"+PONG\r\n").split(b"\r\n")
    assert [answer.split()[0] for answer in answers[:5]] == [b"+OK"] * 3 + [b"-TOOLARGE"] * 2


def test_a_transaction_waits_for_the_table_of_names(fake, router):
    client = router.redis()
    pipeline = client.pipeline()
    for number in range(5):
        pipeline.execute_command("KV.PUT", f"t{number}", "k", number)
    pipeline.hget("missing", "k")
    *sequencers, missing = pipeline.execute()
    assert [len(sequencer) for sequencer in sequencers] == [34] * 5 and missing is None
    assert list(fake.tables) == [NAMES] and client.hget("t4", "k") == b"4"


def test_a_transaction_makes_small_hashes_only(fake, router, names):
    """Whatever their names are: nothing is there before all of it is."""
    client, other = router.redis(), router.redis()
    client.set("text", "1")
    pipeline = client.pipeline().delete("cart").hset("cart", "a", 1).hset("text", "a", 1).incr("text")
    one, two, error, text = pipeline.execute(raise_on_error=False)
    assert [one, two, text] == [0, 1, 2] and str(error).startswith("WRONGTYPE ")
    assert client.pipeline().delete("cart").hset("cart", "b", 2).hgetall("cart").execute() == [
        1, 1, {b"b": b"2"}]
    with client.pipeline() as pipeline:
        pipeline.watch("text")
        other.set("text", "5")
        pipeline.multi()
        pipeline.hset("new", "a", 1)
        with pytest.raises(redis.WatchError):
            pipeline.execute()
    assert not client.exists("new") and fake.table_requests == 0


def test_a_transaction_that_would_drop_a_table_does_nothing(fake, router, names):
    fake.add_table("t")
    fake.publish()
    client = router.redis()
    client.hset("t", "a", "1")
    pipeline = client.pipeline().set("text", "1").delete("t").hset("t", "b", "2")
    assert "before MULTI" in error_of(pipeline.execute)
    assert client.hgetall("t") == {b"a": b"1"} and client.get("text") is None
    # The connection goes on.
    assert client.pipeline().hset("t", "b", "2").hget("t", "a").execute() == [1, b"1"]


def test_commands_of_one_connection_keep_their_order_over_all_codes(fake, router, names):
    """The node refuses the writes of the first round, and serves the reads."""
    refused = set()

    def behave(operation):
        if operation.is_write and operation.key not in refused:
            refused.add(operation.key)
            return response(operation.token, fake_cluster.UNAVAILABLE)
        return None
    fake.nodes[0].behave = behave
    connection = router.raw()
    for number in range(20):
        key = f"k{number}"
        connection.sendall(encode("SET", key, number) + encode("GET", key))
        expected = b"+OK\r\n$%d\r\n%d\r\n" % (len(str(number)), number)
        assert read_until(connection, expected) == expected


# Small hashes


def test_names_that_are_too_long_reach_no_node(fake, router, names):
    """It would end the connection, with all that other clients have under way there."""
    client, name = router.redis(), "n" * ((1 << 20) + 1)
    for line in ("HSET a 1", "HSETNX a 1", "HINCRBY a 1", "HGET a", "HMGET a b", "HDEL a", "HLEN",
                 "HGETALL", "HSCAN 0", "HRANDFIELD", "KV.GET a", "KV.DEL a", "KV.LIST", "GET", "DEL"):
        command, *words = line.split()
        message = error_of(partial(client.execute_command, command, name, *words))
        assert message.startswith("TOOLARGE "), line
    pipeline = client.pipeline().set("a", 1).hget(name, "a")
    answers = pipeline.execute(raise_on_error=False)
    assert answers[0] is True and str(answers[1]).startswith("TOOLARGE ")
    assert all(len(operation.key) <= 1 << 20 for operation in fake.nodes[0].seen)


def test_names_of_small_hashes_are_names_like_others(fake, router, names):
    client = router.redis()
    client.hset("user:1", "a", "1")
    client.set("user:2", "s")
    assert client.type("user:1") == b"hash" and client.object("encoding", "user:1") == b"listpack"
    assert client.ttl("user:1") == -1
    assert list(client.scan_iter(_type="hash")) == [b"user:1"]
    assert list(client.scan_iter(_type="string")) == [b"user:2"]
    assert client.mget("user:1", "user:2") == [None, b"s"]
    for call in (lambda: client.get("user:1"), lambda: client.strlen("user:1"),
                 lambda: client.hget("user:2", "a"), lambda: client.hgetall("user:2"),
                 lambda: client.hset("user:2", "a", "1")):
        assert error_of(call).startswith("WRONGTYPE ")
    assert client.copy("user:1", "user:3") and client.rename("user:1", "renamed")
    # A name that a table would have otherwise.
    assert client.hset("renamed", "b", "2") == 1 and client.hlen("renamed") == 2
    assert client.delete("renamed", "user:3") == 2 and client.hgetall("user:3") == {}
    assert fake.table_requests == 0


def test_small_hashes_are_read_whole_in_pipelines_and_transactions(fake, router, names):
    client = router.redis()
    for is_transaction in (False, True):
        pipeline = client.pipeline(transaction=is_transaction)
        for number in range(20):
            pipeline.hset(f"user:{number}", "n", number).hgetall(f"user:{number}")
        frames = fake.nodes[0].frames
        answers = pipeline.execute()
        assert answers[1::2] == [{b"n": b"%d" % number} for number in range(20)]
        assert fake.nodes[0].frames - frames < 10
    fake.add_table("t")
    fake.publish()
    client.hset("t", "k", "v")
    assert "before MULTI" in error_of(client.pipeline().hgetall("t").execute)
    # Nothing is written into what was to go.
    assert "before MULTI" in error_of(client.pipeline().delete("t").hset("t", "new", "v").execute)
    connection = router.raw()
    connection.sendall(encode("MULTI") + encode("DEL", "user:1") + encode("HSET", "user:1", "a", 1))
    assert read_until(connection, b"QUEUED\r\n+QUEUED\r\n")
    fake.grow("user:1")
    fake.publish()
    wait_for(lambda: client.object("encoding", "user:1") == b"hashtable", what="the table")
    connection.sendall(encode("EXEC") + encode("PING"))
    assert b"before MULTI" in read_until(connection, b"\r\n+PONG\r\n")
    assert client.hgetall("t") == {b"k": b"v"} and client.hgetall("user:1") == {b"n": b"1"}


#: The bytes before the commands of a program that names no tables and watches no keys.
PROGRAM_HEAD = 18
#: On one name, with the answers of RESP2.
HASH_SCRIPT = [
    (("HSET", "a", 1, "b", 2), b":2\r\n"), (("HGET", "a"), b"$1\r\n1\r\n"),
    (("HINCRBY", "a", 5), b":6\r\n"),
    (("HGETALL",), b"*4\r\n$1\r\na\r\n$1\r\n6\r\n$1\r\nb\r\n$1\r\n2\r\n"),
    (("HSET", "c", 3), b":1\r\n"), (("HMGET", "c", "z"), b"*2\r\n$1\r\n3\r\n$-1\r\n"),
    (("HDEL", "a", "z"), b":1\r\n"), (("HLEN",), b":2\r\n"), (("HEXISTS", "a"), b":0\r\n"),
    (("HSETNX", "a", 7), b":1\r\n"),
    (("HKEYS",), b"*3\r\n$1\r\na\r\n$1\r\nb\r\n$1\r\nc\r\n"),
    (("HGET", "a"), b"$1\r\n7\r\n"),
]


def test_commands_that_meet_a_new_table_are_executed_again_in_their_order(fake, router, names):
    """The table takes the place of the hash in front of one of the operations under way."""
    def behave(operation):
        if "user:1" not in fake.tables:
            # The leader stops after the first three commands on each hash, as it may at any time.
            head, encoded = operation.value[:PROGRAM_HEAD], fake_cluster.Reader(operation.value[PROGRAM_HEAD:]).blob()
            first = list(fake_cluster.read_commands(encoded))[:6]
            operation.value = head + fake_cluster.blob(b"".join(encode(*words) for words in first))
            answer = fake.apply(operation)
            fake.grow("user:1")
            return answer
        return None
    fake.nodes[0].behave = behave
    connection = router.raw()
    # The other hash is none of this.
    connection.sendall(b"".join(
        encode(command, "user:1", *words) + encode("HSET", "user:2", number, number)
        for number, ((command, *words), _) in enumerate(HASH_SCRIPT)))
    expected = b"".join(answer + b":1\r\n" for _, answer in HASH_SCRIPT)
    assert read_until(connection, expected) == expected
    assert "user:1" in fake.tables


def drop_unheard(fake, client):
    """A table "t" that the router knows is dropped, and nobody is told. Answers its number, the records of names, and that
    of a small hash."""
    client.hset("other:small", "a", "new")
    fake.add_table("t")
    fake.publish()
    wait_for(lambda: b"t" in client.execute_command("KV.TABLES"))
    number, *_ = fake.tables.pop("t")
    fake.revision += 1
    records = fake.records[fake.tables[NAMES][2][0][0]]
    return number, records, records[b"other:small"]


def test_a_router_that_hears_late_of_a_drop_misses_nothing_that_has_the_name_now(fake, router, names):
    client = router.redis()
    _, records, small_hash = drop_unheard(fake, client)
    records[b"t"] = small_hash
    fake.grow("t")
    command = ("HMGET", "t", "a", "b")
    try:
        answer = client.execute_command(*command)
    except redis.exceptions.TryAgainError:
        answer = client.execute_command(*command)
    assert answer == [b"new", None]


def test_a_read_of_a_dropped_table_does_not_see_a_later_deletion_of_its_connection(fake, router, names):
    _, records, small_hash = drop_unheard(fake, router.redis())
    records[b"t"] = small_hash
    questions, answer = [], fake._table
    fake._table = lambda *question: questions.append(question)
    connection = router.raw()
    connection.sendall(encode("HGET", "t", "a"))
    wait_for(lambda: questions)
    connection.sendall(encode("DEL", "t"))
    wait_for(lambda: b"t" not in records)

    async def go_on():
        answer(*questions[0])
    fake.call(go_on())
    assert read_until(connection, b":1\r\n").startswith(b"-TRYAGAIN ")


def test_a_command_waits_for_the_table_that_takes_the_place_of_its_hash(fake, router, names):
    client = router.redis()
    client.hset("user:1", "a", "1")
    fake.creating.add("user:1")
    fake.grow("user:1")
    connection = router.raw()
    connection.sendall(encode("HSET", "user:1", "a", 2) + encode("HGETALL", "user:1"))
    time.sleep(0.3)
    fake.creating.clear()
    fake.publish()
    expected = b":0\r\n*2\r\n$1\r\na\r\n$1\r\n2\r\n"
    assert read_until(connection, expected) == expected
    # DEL drops the table.
    client.hset("user:3", "a", "1")
    fake.grow("user:3")
    connection.sendall(
        encode("HSET", "user:3", "b", 2) + encode("DEL", "user:3") + encode("PING"))
    assert read_until(connection, b"PONG\r\n") == b":1\r\n:1\r\n+PONG\r\n"
    assert "user:3" not in fake.tables and client.hgetall("user:3") == {}
    fake.creating.add("user:2")
    fake.grow("user:2")
    assert error_of(lambda: client.hget("user:2", "a")).startswith("UNAVAILABLE ")


def test_nothing_is_missing_while_its_hash_becomes_a_table(fake, router, names):
    client = router.redis()
    client.hset("user:1", mapping={"a": "1", "b": "2"})
    fake.creating.add("user:1")
    fake.grow("user:1")
    connections = []
    for command, words, answer in [
            ("KV.GET", ["a"], b"*2\r\n$1\r\n1\r\n$34\r\n"), ("KV.DEL", ["b"], b":1\r\n"),
            ("KV.LIST", [], b"*2\r\n$-1\r\n*")]:
        connections.append((router.raw(), answer))
        connections[-1][0].sendall(encode(command, "user:1", *words))
    time.sleep(0.2)
    fake.creating.clear()
    fake.publish()
    for connection, answer in connections:
        data = b""
        while len(data) < len(answer):
            data += connection.recv(1 << 16)
        assert data.startswith(answer) and data != b"*2\r\n$-1\r\n*0\r\n"
    fake.creating.add("user:2")
    client.hset("user:2", "a", "1")
    fake.grow("user:2")
    message = error_of(lambda: client.execute_command("KV.GET", "user:2", "a"))
    assert message.startswith("UNAVAILABLE ")


def test_a_transaction_waits_for_the_table_of_a_hash_without_being_sent_again(fake, router, names):
    client, connection = router.redis(), router.raw()
    client.hset("user:1", "a", "1")
    fake.creating.add("user:1")
    fake.grow("user:1")
    fake.publish()
    refused = []

    def behave(operation):
        if operation.code == fake_cluster.EXECUTE and "user:1" in fake.creating:
            refused.append(operation)
    fake.nodes[0].behave = behave
    connection.sendall(encode("MULTI") + encode("HINCRBY", "user:1", "a", 1) + encode("EXEC"))
    time.sleep(0.3)
    fake.creating.clear()
    fake.publish()
    read_until(connection, b"*1\r\n:2\r\n")
    assert len(refused) == 1


def test_a_transaction_goes_on_where_a_hash_became_a_table(fake, router, names):
    client = router.redis()
    client.hset("user:1", "a", "1")

    def behave(operation):
        if operation.code == fake_cluster.EXECUTE and "user:1" not in fake.tables:
            fake.grow("user:1")
    fake.nodes[0].behave = behave
    pipeline = client.pipeline().incr("n").hincrby("user:1", "a", 1).hget("user:1", "a").incr("n")
    assert pipeline.execute() == [1, 2, b"2", 2]
    assert client.get("n") == b"2" and client.hget("user:1", "a") == b"2"
    # Between MULTI and EXEC.
    for words in (["INCR", "n"], ["PING"]):
        connection, name = router.raw(), f"user:{words[0]}"
        client.hset(name, "a", "1")
        connection.sendall(encode("MULTI") + encode("HLEN", name) + encode(*words)
                           + encode("HGETALL", name))
        read_until(connection, 3 * b"+QUEUED\r\n")
        fake.grow(name)
        fake.publish()
        wait_for(lambda name=name: client.object("encoding", name) == b"hashtable", what="the table")
        connection.sendall(encode("EXEC") + encode("PING"))
        assert read_until(connection, b"+PONG\r\n").startswith(b"-TRYAGAIN "), "a transaction cannot scan a table"
    assert client.get("n") == b"2"


def amid_conversion(fake, router, is_told, script, name="user:1"):
    """The answers to a pipeline that comes while a hash becomes a table, which takes a while to drop."""
    client = router.redis()
    client.hset(name, "a", "old")
    fake.creating.add(name)
    fake.grow(name)
    if is_told:
        fake.publish()
        assert client.object("encoding", name) == b"hashtable"

    def drop_slowly(writer, reader):
        asyncio.get_running_loop().call_later(0.05 if reader.data[4] == 2 else 0, FakeCluster._table, fake, writer, reader)
    fake._table = drop_slowly

    lines = script.replace(b"@", name.encode()).split(b";")
    connection = router.raw()
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    for line in lines:
        connection.sendall(line + b"\r\n")
        # So that they look for the table at different moments.
        time.sleep(0.002)
    time.sleep(0.05)
    fake.creating.clear()
    fake.publish()
    with connection, connection.makefile("rb") as stream:
        return [read_reply(stream) for _ in lines]


def test_a_deletion_that_meets_a_conversion_spares_the_write_behind_it(fake, router, names):
    # Which of the two sees the table first is chance.
    for name in (f"user:{number}" for number in range(8)):
        deleted, version = amid_conversion(fake, router, False, b"DEL @; KV.PUT @ b new", name)
        assert not is_error(version) and (deleted == b"1" or "TRYAGAIN" in str(deleted))
        assert router.redis().hgetall(name) == {b"b": b"new"} | ({b"a": b"old"} if is_error(deleted) else {})


def test_a_deletion_of_a_hash_that_is_being_converted_can_be_retried(fake, router, names):
    answers = amid_conversion(fake, router, True, b"DEL @; EXISTS @; TYPE @; SET @ s")
    assert str(answers[0]).split()[0] in ("TRYAGAIN", "UNAVAILABLE") and answers[1:3] == [b"1", b"hash"]
    assert "WRONGTYPE" in str(answers[3]) and router.redis().delete("user:1") == 1


def test_a_transaction_drops_no_table_that_its_hash_becomes(fake, router, names):
    answers = amid_conversion(fake, router, False, b"MULTI; DEL @; SET @ s; EXEC")
    # Refused as a whole where the router knows of the table by then.
    assert is_error(answers[-1]) or "TRYAGAIN" in str(answers[-1][0])
    assert router.redis().hgetall("user:1") == {b"a": b"old"}


def test_a_key_is_deleted_for_whose_name_a_table_waits(fake, router, names):
    """As a restore does."""
    client = router.redis()
    client.set("wanted", "1")
    fake.creating.add("wanted")
    fake.add_table("wanted")
    fake.publish()
    # Behind the map.
    client.execute_command("KV.CREATE", "other")
    assert client.pipeline(transaction=False).delete("wanted").exists("wanted").execute() == [1, 0]
