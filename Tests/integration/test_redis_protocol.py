"""The Redis protocol as clients meet it: redis-py in RESP2 and RESP3, redis-cli, redis-benchmark,
raw bytes. See docs/develop/redis-protocol.md."""

import itertools
import re
import shutil
import socket
import subprocess
import threading
import time
import urllib.request

import pytest
import redis
from conftest import wait_for
from redis.backoff import NoBackoff
from redis.retry import Retry

names = itertools.count()


@pytest.fixture(params=[2, 3], ids=["RESP2", "RESP3"])
def client(cluster, request):
    # decode_responses stays off: keys and values are bytes.
    with redis.Redis(port=cluster.resp_port, protocol=request.param, socket_timeout=20,
                     retry=Retry(NoBackoff(), 0)) as connection:
        yield connection


@pytest.fixture
def table(client):
    name = f"proto{next(names)}"
    client.execute_command("KV.CREATE", name)
    yield name
    client.delete(name)


@pytest.fixture(params=["RANGE", "HASH"])
def any_table(client, request):
    name = f"proto{next(names)}"
    options = ["SPLIT", "g", "p"] if request.param == "RANGE" else ["VRANGES", 8]
    client.execute_command("KV.CREATE", name, "PARTITION", request.param, *options)
    yield name
    client.delete(name)


def error_of(call):
    with pytest.raises(redis.ResponseError) as caught:
        call()
    return str(caught.value)


# Records


def test_hset_tells_how_many_fields_are_new(client, table):
    assert client.hset(table, "a", "1") == 1
    assert client.hset(table, "a", "2") == 0
    assert client.hset(table, mapping={"a": "3", "b": "1", "c": "1"}) == 2
    assert client.execute_command("HSET", table, "d", "1", "d", "2") == 1
    assert client.hget(table, "d") == b"2"


def test_reading_records(client, table):
    client.hset(table, mapping={"a": "1", "b": "", "c": b"\x00\xff\r\n"})
    assert client.hget(table, "a") == b"1"
    assert client.hget(table, "b") == b""
    assert client.hget(table, "c") == b"\x00\xff\r\n"
    assert client.hget(table, "x") is None
    assert client.hmget(table, "a", "x", "b", "a") == [b"1", None, b"", b"1"]
    assert client.hexists(table, "b") and not client.hexists(table, "x")
    assert client.hstrlen(table, "c") == 4 and client.hstrlen(table, "x") == 0


def test_deleting_records(client, table):
    client.hset(table, mapping={"a": "1", "b": "1"})
    assert client.hdel(table, "a", "x", "b", "a") == 2
    assert client.hdel(table, "a") == 0
    assert client.hget(table, "a") is None and client.hlen(table) == 0


def test_hsetnx_and_hmset(client, table):
    assert client.hsetnx(table, "a", "1") == 1
    assert client.hsetnx(table, "a", "2") == 0
    assert client.execute_command("HMSET", table, "a", "3", "b", "4") in (b"OK", True)
    assert client.hgetall(table) == {b"a": b"3", b"b": b"4"}
    client.hdel(table, "a")
    assert client.hsetnx(table, "a", "5") == 1


def test_a_missing_table_reads_as_a_missing_key(client):
    assert client.hget("never", "a") is None
    assert client.hgetall("never") == {} and client.hlen("never") == 0
    assert client.hkeys("never") == [] and client.hdel("never", "a") == 0
    assert client.type("never") == b"none" and client.exists("never") == 0


def test_whole_tables(client, any_table):
    expected = {f"{letter}{number}".encode(): f"{number}".encode()
                for letter in "abghopqz" for number in range(30)}
    client.hset(any_table, mapping=expected)
    assert client.hgetall(any_table) == expected
    assert client.hkeys(any_table) == sorted(expected)
    assert client.hvals(any_table) == [expected[key] for key in sorted(expected)]
    assert client.hlen(any_table) == len(expected)


def test_long_replies_come_whole_and_in_order(client, any_table):
    """They are written in parts; what follows in a pipeline waits for the last one."""
    expected = {b"key%04d" % number: bytes([97 + number % 26]) * 2_000 for number in range(1_000)}
    client.hset(any_table, mapping=expected)
    pipeline = client.pipeline(transaction=False)
    answers = pipeline.hgetall(any_table).hkeys(any_table).ping().hvals(any_table).hlen(any_table).execute()
    assert answers == [expected, sorted(expected), True, [expected[key] for key in sorted(expected)], 1_000]


def test_hscan_sees_every_record_once(client, any_table):
    expected = {f"key{number}".encode(): b"v" for number in range(257)}
    client.hset(any_table, mapping=expected)
    seen = list(client.hscan_iter(any_table, count=20))
    assert len(seen) == 257 and dict(seen) == expected
    matching = dict(client.hscan_iter(any_table, match="key1?", count=7))
    assert sorted(matching) == [f"key1{digit}".encode() for digit in range(10)]
    assert "cursor" in error_of(lambda: client.hscan(any_table, cursor=2**60))
    assert sorted(client.hscan_iter(any_table, count=50, no_values=True)) == sorted(expected)


@pytest.mark.parametrize("client", [3], indirect=True, ids=["RESP3"])
def test_lists_pass_over_what_was_deleted(client, table):
    """Thousands of deleted records end a page, and the list goes on behind them."""
    client.delete(table)
    client.execute_command("KV.CREATE", table, "PARTITION", "HASH", "ENGINE", "LSM")
    keys = [b"key%05d" % number for number in range(9_000)]
    for start in range(0, len(keys), 1_000):
        client.hset(table, mapping=dict.fromkeys(keys[start:start + 1_000], b"v"))
    left = {key: b"v" for key in (keys[4_000], *keys[-3:])}
    for start in range(0, len(keys), 1_000):
        client.hdel(table, *(key for key in keys[start:start + 1_000] if key not in left))
    for _ in range(2):
        assert client.hlen(table) == len(left)
        assert client.hgetall(table) == left
        assert dict(client.hscan_iter(table, count=2)) == left
    client.hset(table, keys[17], "again")
    assert client.hgetall(table) == left | {keys[17]: b"again"}


# Own commands


def test_sequencers_and_conditions(client, table):
    def execute(*arguments):
        return client.execute_command(*arguments)

    first = execute("KV.PUT", table, "k", "1")
    assert execute("KV.GET", table, "k") == [b"1", first]
    second = execute("KV.PUT", table, "k", "2", "IF", first)
    assert second > first
    message = error_of(lambda: execute("KV.PUT", table, "k", "3", "IF", first))
    assert message.startswith("CONDITION ") and second.decode() in message
    assert error_of(lambda: execute("KV.PUT", table, "k", "3", "IF", "ABSENT")).startswith(
        "CONDITION ")
    assert execute("KV.PUT", table, "new", "1", "IF", "ABSENT") > second
    assert error_of(lambda: execute("KV.DEL", table, "k", "IF", first)).startswith("CONDITION ")
    assert execute("KV.DEL", table, "k", "IF", second) == 1
    assert execute("KV.DEL", table, "k") == 0
    assert execute("KV.GET", table, "k") is None
    assert execute("KV.GET", table, "new", "QUORUM")[0] == b"1"
    assert error_of(lambda: execute("KV.PUT", table, "k", "1", "IF", "x")).startswith("invalid sequencer")


def test_kv_list_pages_in_order(client, any_table):
    keys = sorted(f"{letter}{number:03}" for letter in "afgoqz" for number in range(40))
    client.hset(any_table, mapping={key: key for key in keys})

    def pages(*options):
        cursor, found = b"", []
        while cursor is not None:
            cursor, records = client.execute_command(
                "KV.LIST", any_table, *options, *(["CURSOR", cursor] if cursor else []))
            assert records[0::3] == records[1::3] and all(len(s) == 34 for s in records[2::3])
            found += [key.decode() for key in records[0::3]]
        return found

    assert pages("LIMIT", 7) == keys
    assert pages("LIMIT", 240) == keys
    assert pages() == keys
    assert pages("QUORUM", "LIMIT", 100) == keys
    assert pages("FROM", "f010", "TO", "q003", "LIMIT", 11) == [
        key for key in keys if "f010" <= key < "q003"]
    assert pages("FROM", "zz") == []
    assert "LIMIT" in error_of(
        lambda: client.execute_command("KV.LIST", any_table, "LIMIT", 0))


def test_tables_are_made_described_and_dropped(client):
    name = f"proto{next(names)}"
    execute = client.execute_command
    assert execute("KV.CREATE", name, "PARTITION", "HASH", "VRANGES", 16, "ENGINE", "BTREE",
                   "REPLICAS", 3) == b"OK"
    assert f"table named {name}" in error_of(lambda: execute("KV.CREATE", name))
    assert execute("KV.CREATE", name, "IFMISSING") == b"OK"
    description = execute("KV.DESCRIBE", name)
    if isinstance(description, list):
        description = dict(zip(description[0::2], description[1::2]))
    assert description[b"partition"] == b"HASH" and description[b"engine"] == b"BTREE"
    assert description[b"shards"] == description[b"vranges"] == 16
    assert name.encode() in execute("KV.TABLES")
    client.hset(name, "k", "v")
    assert client.type(name) == b"hash" and client.exists(name, name, "never") == 2
    assert execute("KV.DROP", name) == b"OK"
    assert client.exists(name) == 0 and client.hget(name, "k") is None
    assert "table" in error_of(lambda: execute("KV.DROP", name))


def test_a_table_made_anew_is_empty(client, table):
    client.hset(table, "k", "v")
    assert client.delete(table, table, "never") == 1
    client.execute_command("KV.CREATE", table)
    assert client.hset(table, "k", "w") == 1
    assert client.hgetall(table) == {b"k": b"w"}


def test_scan_and_keys_go_over_tables(client):
    prefix = f"proto{next(names)}-"
    mine = sorted(f"{prefix}{number}".encode() for number in range(12))
    for name in mine:
        client.execute_command("KV.CREATE", name)
    assert sorted(client.scan_iter(match=f"{prefix}*", count=5)) == mine
    assert sorted(client.scan_iter(match=f"{prefix}*", _type="hash")) == mine
    assert list(client.scan_iter(match=f"{prefix}*", _type="string")) == []
    assert sorted(client.keys(f"{prefix}*")) == mine
    assert client.dbsize() >= 12
    assert client.unlink(*mine) == 12


@pytest.mark.parametrize("options", [
    ["PARTITION", "LIST"], ["ENGINE", "HEAP"], ["REPLICAS", "2"], ["VRANGES", "8"],
    ["PARTITION", "HASH", "VRANGES", "1"], ["PARTITION", "HASH", "SPLIT", "a"],
    ["SPLIT", "a", "a"], ["SPLIT", ""], ["PARTITION"], ["NONSENSE", "1"]], ids=" ".join)
def test_wrong_options_are_refused(client, options):
    error_of(lambda: client.execute_command("KV.CREATE", "never", *options))
    assert client.exists("never") == 0


# Limits and errors


def test_sizes_up_to_the_limit(client, table):
    value = b"v" * (1 << 20)
    key = b"k" * (1 << 20)
    assert client.hset(table, "k", value) == 1
    assert client.hget(table, "k") == value
    assert client.hset(table, key, "long") == 1
    assert client.hget(table, key) == b"long"
    for size in ((1 << 20) + 1, 2_000_000):
        assert error_of(lambda: client.hset(table, "k", b"v" * size)).startswith("TOOLARGE ")
        assert error_of(lambda: client.hget(table, b"v" * size)).startswith("TOOLARGE ")
        assert error_of(lambda: client.hget(b"v" * size, "k")).startswith("TOOLARGE ")
    assert client.hget(table, "k") == value


@pytest.mark.parametrize("name", ["", "_system", "with space", "n" * 129, "caf\u00e9"])
def test_bad_table_names_are_refused(client, name):
    assert "table name" in error_of(lambda: client.execute_command("KV.CREATE", name))


@pytest.mark.parametrize("command", [
    "HSET t", "HSET t k", "HSET t k v k", "HGET t", "HGET t k v", "HDEL t", "KV.PUT t k",
    "HELLO 4", "SELECT 16", "CLIENT NONSENSE", "CONFIG SET save x", "KV.PUT t k v IF"])
def test_wrong_commands_get_errors_and_the_connection_stays(client, command):
    error_of(lambda: client.execute_command(*command.split()))
    assert client.ping()


def test_auth_without_a_password_answers_as_redis_does(client):
    with pytest.raises(redis.AuthenticationError, match="without any password"):
        client.execute_command("AUTH", "x")
    assert client.ping()


@pytest.mark.parametrize("command,advice", [
    ("PFADD a b", "SCARD"), ("GEOADD a 1 1 b", "sorted set"),
    ("FCALL x 0", "EVAL"), ("MONITOR", "SLOWLOG GET"),
    ("MOVE k 1", "COPY"), ("NONSENSE", "COMMAND LIST")])
def test_missing_commands_tell_what_to_use_instead(client, command, advice):
    message = error_of(lambda: client.execute_command(*command.split()))
    assert message.startswith(f"unknown command '{command.split()[0]}'") and advice in message


def test_a_client_may_send_all_before_it_reads(cluster, client, table):
    field, value = b"k" * 300, b"v" * 300
    client.hset(table, field, value)
    count = 40_000
    with socket.create_connection(("127.0.0.1", cluster.resp_port), timeout=60) as connection:
        connection.sendall(
            b"*3\r\n$4\r\nHGET\r\n$%d\r\n%s\r\n$300\r\n%s\r\n" % (
                len(table), table.encode(), field) * count)
        expected = b"$300\r\n%s\r\n" % value * count
        received = bytearray()
        while len(received) < len(expected):
            received += connection.recv(1 << 20)
    assert received == expected


def test_a_client_that_pauses_while_it_reads_gets_every_reply(cluster, client, table):
    value = b"v" * (1 << 20)
    client.hset(table, "k", value)
    with socket.create_connection(("127.0.0.1", cluster.resp_port), timeout=60) as connection:
        stream = connection.makefile("rb")
        connection.sendall(f"HGET {table} k\r\n".encode() * 200)
        time.sleep(3)
        assert all(read_reply(stream) == value for _ in range(200))


@pytest.mark.parametrize("count", [0, 20])
def test_a_client_that_ends_its_side_gets_every_answer(cluster, client, table, count):
    """As `nc -N` does: the commands, and at once the end. One of which only a part came is none."""
    value = b"v" * (1 << 20)
    client.hset(table, "k", value)
    commands = [f"HLEN {table}", f"HSET {table} a 1", *count * [f"HGET {table} k"], f"HGET {table} a"]
    with socket.create_connection(("127.0.0.1", cluster.resp_port), timeout=60) as connection:
        stream = connection.makefile("rb")
        connection.sendall("\r\n".join([*commands, "*3", "$4", "HSET"]).encode())
        connection.shutdown(socket.SHUT_WR)
        # Meanwhile the router has more answers than it holds for a client that reads.
        time.sleep(count / 50)
        assert [read_reply(stream) for _ in commands] == [b"1", b"1", *count * [value], b"1"]
        assert stream.read() == b""


def test_lists_wait_for_a_client_to_read(cluster, client, table):
    """All together they are more than the router holds for a client."""
    value, count = b"v" * (1 << 20), 12
    for number in range(30):
        client.hset(table, f"{number:02}", value)
    with socket.create_connection(("127.0.0.1", cluster.resp_port), timeout=60) as connection:
        stream = connection.makefile("rb")
        connection.sendall(f"HVALS {table}\r\n".encode() * count)
        time.sleep(3)
        assert all(read_reply(stream) == 30 * [value] for _ in range(count))


def test_a_client_that_does_not_read_is_refused_and_not_left_waiting(cluster, client, table):
    value = b"v" * (1 << 20)
    client.hset(table, "k", value)
    command, count = f"HGET {table} k\r\n".encode(), 300

    def refused():
        address = cluster.info["routers"][0]["admin"]
        with urllib.request.urlopen(f"http://{address}/metrics", timeout=10) as page:
            found = re.search(r'requests_total{op="other",result="overloaded"} (\S+)',
                              page.read().decode())
        return float(found[1])

    before = refused()
    with socket.create_connection(("127.0.0.1", cluster.resp_port), timeout=60) as connection:
        stream = connection.makefile("rb")
        connection.sendall(command * count)
        wait_for(lambda: refused() > before, 60, "a refusal")
        connection.sendall(b"MULTI\r\n")
        answers = [read_reply(stream) for _ in range(count)]
        values = [answer for answer in answers if answer == value]
        errors = [str(answer) for answer in answers if isinstance(answer, Exception)]
        assert len(values) + len(errors) == count and 120 <= len(values) <= 200
        assert {error.split()[0] for error in errors} == {"TRYAGAIN"}
        # MULTI is taken whatever was refused before, so that nothing behind it is carried out without it.
        assert read_reply(stream) == b"OK"
        connection.sendall(f"HSET {table} k w\r\nEXEC\r\n".encode())
        assert [read_reply(stream) for _ in range(2)] == [b"QUEUED", [b"0"]]
        connection.sendall(command)
        assert read_reply(stream) == b"w"


def test_kv_list_goes_on_behind_long_keys(client, table):
    keys = [bytes([letter]) * 700_000 for letter in b"abc"]
    for key in keys:
        client.hset(table, key, "v")
    found, cursor = [], b""
    while cursor is not None:
        cursor, records = client.execute_command(
            "KV.LIST", table, "LIMIT", 1, *(["CURSOR", cursor] if cursor else []))
        found += records[0::3]
    assert found == keys


def test_the_longest_keys_are_listed_and_scanned(fresh_cluster):
    client = fresh_cluster.redis(60)
    client.execute_command("KV.CREATE", "long")
    start = b"k" * ((1 << 20) - 1)
    keys = [b"a", start + b"a", start + b"b", start + b"c", b"z"]
    for key in keys:
        client.hset("long", key, "v")
    assert client.hkeys("long") == keys and client.hlen("long") == len(keys)
    for count in (1, 10):
        assert [key for key, _ in client.hscan_iter("long", count=count)] == keys
    _, records = client.execute_command("KV.LIST", "long", "FROM", keys[1], "TO", keys[3])
    assert records[0::3] == keys[1:2]


# Transactions


def test_records_of_one_shard_change_at_once(client, table):
    client.hset(table, "a", "1")
    assert client.pipeline().hset(table, "a", "2").hget(table, "a").hdel(table, "a").execute() == [
        0, b"2", 1]
    assert client.hgetall(table) == {}
    assert client.pipeline().execute() == []


@pytest.mark.parametrize("ending", ["EXEC", "DISCARD", "RESET"])
def test_a_transaction_ends_as_in_redis(cluster, ending):
    name = f"proto{next(names)}"
    wanted = {"EXEC": [b"*2", b":1", b"+PONG", b":1"], "DISCARD": [b"+OK", b":0"],
              "RESET": [b"+RESET", b":0"]}[ending]
    with socket.create_connection(("127.0.0.1", cluster.resp_port), timeout=10) as connection:
        connection.sendall(
            f"MULTI\r\nHSET {name} k 1\r\nMULTI\r\nPING\r\n{ending}\r\nEXISTS {name}\r\n"
            f"MULTI\r\nEXEC\r\nEXEC\r\nDISCARD\r\nQUIT\r\n".encode())
        received = b""
        while piece := connection.recv(4096):
            received += piece
    assert received.split(b"\r\n")[:-1] == [
        b"+OK", b"+QUEUED", b"-ERR MULTI calls can not be nested", b"+QUEUED", *wanted, b"+OK",
        b"*0", b"-ERR EXEC without MULTI", b"-ERR DISCARD without MULTI", b"+OK"]
    cluster.redis().delete(name)


# Connections


#: Those of collections, scripts and pub/sub. Words with a colon are keys or channels. Each form gets exactly one reply.
NEWER_FORMS = """
RPUSH l:1 1 2 3 4 5 6 7 8 9 10 11 12 13 14|LPUSH l:1 0|LPUSHX l:1 0|RPUSHX l:1 0|LLEN l:1|LINDEX l:1 -1|LRANGE l:1 0 -1
LPOS l:1 1|LPOS l:1 1 RANK -1 COUNT 2 MAXLEN 50|LSET l:1 0 7|LINSERT l:1 BEFORE 2 8|LREM l:1 1 8|LTRIM l:1 0 50
SORT l:1|SORT l:1 BY nosort LIMIT 0 5 GET # DESC ALPHA STORE l:2|SORT_RO l:1 ASC|LPOP l:1|RPOP l:1 2
LMPOP 2 l:1 l:2 LEFT COUNT 2|LMOVE l:1 l:2 LEFT RIGHT|RPOPLPUSH l:1 l:2|BLPOP l:1 l:2 0.01|BRPOP l:3 0.01
BLMPOP 0.01 2 l:1 l:2 RIGHT|BLMOVE l:1 l:2 RIGHT LEFT 0.01|BRPOPLPUSH l:1 l:2 0.01
SADD s:1 a b c d e|SREM s:1 e|SCARD s:1|SISMEMBER s:1 a|SMISMEMBER s:1 a x|SMEMBERS s:1|SMOVE s:1 s:2 a|SPOP s:1|SPOP s:1 1
SRANDMEMBER s:1 -3|SSCAN s:1 0 MATCH * COUNT 5|SINTERCARD 2 s:1 s:2 LIMIT 1|SUNION s:1 s:2|SINTER s:1 s:2|SDIFF s:1 s:2
SUNIONSTORE s:3 s:1 s:2|SINTERSTORE s:3 s:1 s:2|SDIFFSTORE s:3 s:1 s:2
ZADD z:1 1 a 2 b 3 c 4 d 5 e 6 f 7 g 8 h|ZADD z:1 XX GT CH 9 h|ZINCRBY z:1 0.5 a|ZREM z:1 x|ZCARD z:1|ZSCORE z:1 a|ZMSCORE z:1 a x
KV.SALVAGE z:1 z:salvaged 0|ZRANK z:1 a|ZREVRANK z:1 a|ZRANDMEMBER z:1 2 WITHSCORES|ZSCAN z:1 0 MATCH * COUNT 5|ZRANGE z:1 0 -1 WITHSCORES
ZRANGE z:1 +inf (1 BYSCORE REV LIMIT 0 2|ZRANGESTORE z:2 z:1 - + BYLEX|ZREVRANGE z:1 0 1|ZRANGEBYSCORE z:1 1 2|ZREVRANGEBYSCORE z:1 2 1
ZRANGEBYLEX z:1 [a (c|ZREVRANGEBYLEX z:1 + -|ZCOUNT z:1 -inf +inf|ZLEXCOUNT z:1 - +|ZINTERCARD 2 z:1 z:2 LIMIT 1
ZUNION 2 z:1 z:2 WEIGHTS 1 2 AGGREGATE MAX WITHSCORES|ZINTER 2 z:1 z:2|ZDIFF 2 z:1 z:2|ZUNIONSTORE z:3 2 z:1 z:2
ZINTERSTORE z:3 2 z:1 z:2|ZDIFFSTORE z:3 2 z:1 z:2|ZPOPMIN z:1|ZPOPMAX z:1 2|ZMPOP 2 z:1 z:2 MIN COUNT 2|BZPOPMIN z:1 z:2 0.01
BZPOPMAX z:3 0.01|BZMPOP 0.01 2 z:1 z:2 MAX|ZREMRANGEBYRANK z:2 0 0|ZREMRANGEBYSCORE z:2 2 3|ZREMRANGEBYLEX z:2 - +
XADD x:1 1-1 f v|XSETID x:1 5-0 ENTRIESADDED 3 MAXDELETEDID 2-0|XADD x:1 NOMKSTREAM MAXLEN ~ 10 LIMIT 5 * f v|XLEN x:1
XRANGE x:1 - + COUNT 5|XREVRANGE x:1 + -|XREAD COUNT 1 STREAMS x:1 x:2 0 0|XREAD BLOCK 10 STREAMS x:1 $|XDEL x:1 1-1|XTRIM x:1 MINID 2
XINFO STREAM x:1|XINFO STREAM x:1 FULL COUNT 1|XINFO HELP
XGROUP CREATE x:1 g 0 MKSTREAM ENTRIESREAD 0|XGROUP SETID x:1 g 0|XGROUP CREATECONSUMER x:1 g c|XGROUP HELP
XREADGROUP GROUP g c COUNT 1 BLOCK 10 NOACK STREAMS x:1 >|XACK x:1 g 1-1|XPENDING x:1 g|XPENDING x:1 g IDLE 0 - + 5 c
XCLAIM x:1 g c 0 1-1 FORCE JUSTID|XAUTOCLAIM x:1 g c 0 0 COUNT 5|XINFO GROUPS x:1|XINFO CONSUMERS x:1 g
KV.XRESTORE x:1 g 0 -1 CONSUMER c 5 PENDING 1-1 c 5 1|XGROUP DELCONSUMER x:1 g c|XGROUP DESTROY x:1 g
SETBIT b:1 7 1|GETBIT b:1 7|BITCOUNT b:1|BITCOUNT b:1 0 7 BIT|BITPOS b:1 1 0 -1 BYTE|BITOP XOR b:3 b:1 b:2
BITFIELD b:1 GET u8 0 OVERFLOW SAT SET i4 8 3 INCRBY u8 0 1|BITFIELD_RO b:1 GET u8 0|LCS b:1 b:3|LCS b:1 b:3 IDX MINMATCHLEN 1 WITHMATCHLEN
EVAL return(KEYS[1]) 2 b:1 b:2 x|EVAL_RO return(KEYS[1]) 1 b:1|SCRIPT LOAD return(KEYS[1])
EVALSHA c25612b82607a58c0a27b966f5ea53f2556fcb4e 1 b:1|EVALSHA_RO c25612b82607a58c0a27b966f5ea53f2556fcb4e 1 b:1
SCRIPT EXISTS c25612b82607a58c0a27b966f5ea53f2556fcb4e|SCRIPT FLUSH|SCRIPT FLUSH ASYNC|SCRIPT HELP
SUBSCRIBE c:1|UNSUBSCRIBE c:1|PSUBSCRIBE c*|PUNSUBSCRIBE c*|SSUBSCRIBE c:1|SUNSUBSCRIBE|PUBLISH c:1 text|SPUBLISH c:1 text
PUBSUB CHANNELS|PUBSUB NUMSUB c:1 c:2|PUBSUB NUMPAT|PUBSUB SHARDCHANNELS c*|PUBSUB SHARDNUMSUB c:1|PUBSUB HELP"""
#: Every command that docs/develop/redis-protocol.md names, with each of its forms. T is a table with the
#: record k, S the record's sequencer, K a plain key.
FORMS = NEWER_FORMS + """
SET K 1|SET K 2 XX GET EX 100|SET K 3 PX 9999|SET K 4 EXAT 4000000000|SET K 5 PXAT 4000000000000|SET K 6 KEEPTTL|SETNX K 1
SETEX K 100 1|PSETEX K 100000 1|GET K|GETSET K 1|GETDEL K|MSET K 1 K2 2|MGET K K2|MSETNX K 1 K2 2|GETEX K|GETEX K EX 100
GETEX K PERSIST|INCR K|DECR K|INCRBY K 5|DECRBY K 5|INCRBYFLOAT K 0.5|APPEND K x|STRLEN K|SETRANGE K 1 x|GETRANGE K 0 -1
SUBSTR K 0 1|EXISTS K K2|TYPE K|TOUCH K|EXPIRE K 100|EXPIRE K 200 XX GT|PEXPIRE K 100000|EXPIREAT K 4000000000
PEXPIREAT K 4000000000000|TTL K|PTTL K|EXPIRETIME K|PEXPIRETIME K|PERSIST K|RENAME K K3|RENAMENX K3 K|COPY K K3 REPLACE
RANDOMKEY|DEL K2 K3|OBJECT ENCODING K|MEMORY USAGE K|UNLINK K|SCAN 0 TYPE string
HINCRBY T n 1|HINCRBYFLOAT T n 0.5|HEXPIRE T 100 FIELDS 1 n|HPEXPIRE T 100000 GT FIELDS 2 n x|HEXPIREAT T 4000000000 FIELDS 1 n
HPEXPIREAT T 4000000000000 FIELDS 1 n|HTTL T FIELDS 1 n|HPTTL T FIELDS 1 n|HEXPIRETIME T FIELDS 1 n|HPEXPIRETIME T FIELDS 1 n
HPERSIST T FIELDS 1 n|HSETEX T EX 100 FNX FIELDS 1 m 1|HGETEX T PERSIST FIELDS 1 m|HGETDEL T FIELDS 2 m x
HRANDFIELD T|HRANDFIELD T -5 WITHVALUES|HDEL T n|WATCH K|UNWATCH
HSET T a 1|HSET T a 1 b 2|HMSET T a 1 b 2|HSETNX T k v|HGET T k|HMGET T k x|HDEL T a b|HEXISTS T k
HSTRLEN T k|KV.PUT T a 1|KV.PUT T b 1 IF ABSENT|KV.GET T k|KV.GET T k QUORUM|KV.DEL T a|KV.DEL T b
KV.PUT T k v IF S|HGETALL T|HKEYS T|HVALS T|HLEN T|HSCAN T 0|HSCAN T 0 MATCH * COUNT 5 NOVALUES
KV.PUT T k v ACKS LEADER|KV.GET T k STALE 1s
KV.LIST T|KV.LIST T FROM a TO z LIMIT 5 QUORUM|KV.LIST T CURSOR k61
KV.CREATE T2 PARTITION HASH ENGINE BTREE REPLICAS 3 VRANGES 8|KV.CREATE T2 IFMISSING|KV.DROP T2
KV.CREATE T2 PARTITION RANGE ENGINE LSM SPLIT a b IFMISSING|KV.DESCRIBE T|KV.TABLES|KV.HELP
DEL T2 T2|UNLINK T2|EXISTS T T2|TYPE T|TYPE T2|SCAN 0|SCAN 0 MATCH * COUNT 5 TYPE hash|KEYS *|DBSIZE
KV.READY|PING|PING text|ECHO text|HELLO|HELLO 2 SETNAME me|HELLO 3|HELLO 2|SELECT 0|TIME
CLIENT ID|CLIENT INFO|CLIENT LIST|CLIENT LIST TYPE normal|CLIENT LIST ID 1 2|CLIENT GETNAME|CLIENT SETNAME me|CLIENT SETINFO LIB-NAME me
CLIENT SETINFO LIB-VER 1|CLIENT NO-EVICT on|CLIENT NO-TOUCH on|CLIENT KILL ID 999999999 SKIPME no|CLIENT REPLY ON
CLIENT TRACKING OFF|CLIENT TRACKINGINFO|CLIENT GETREDIR|CLIENT UNPAUSE|CLIENT UNBLOCK 1|CLIENT HELP
COMMAND|COMMAND COUNT|COMMAND LIST|COMMAND LIST FILTERBY PATTERN h*|COMMAND INFO|COMMAND INFO hset none|COMMAND DOCS|COMMAND DOCS hset
COMMAND GETKEYS DEL T T2|COMMAND GETKEYSANDFLAGS HGET T k|COMMAND HELP
INFO|INFO server clients stats replication keyspace|INFO everything
CONFIG GET *|CONFIG GET save maxclients|CONFIG HELP
MEMORY USAGE T|MEMORY USAGE T SAMPLES 0|MEMORY STATS|MEMORY DOCTOR|MEMORY MALLOC-STATS|MEMORY PURGE|MEMORY HELP
OBJECT ENCODING T|OBJECT IDLETIME T|OBJECT REFCOUNT T|OBJECT HELP|SLOWLOG GET|SLOWLOG GET -1|SLOWLOG LEN|SLOWLOG RESET|SLOWLOG HELP
LATENCY HISTOGRAM|LATENCY HISTOGRAM get|LATENCY LATEST|LATENCY HISTORY x|LATENCY RESET|LATENCY DOCTOR|LATENCY HELP
ROLE|WAIT 1 100|WAITAOF 1 1 100|ACL WHOAMI|ACL USERS|ACL LIST|ACL GETUSER default|ACL CAT|ACL CAT write
ACL HELP|MODULE LIST|MODULE HELP
FLUSHDB|FLUSHALL SYNC|MULTI|EXEC|MULTI|DISCARD|RESET
"""
#: Those that are there to be refused.
REFUSED = """
CLIENT CACHING YES|CLIENT PAUSE 10|CONFIG SET save x|CONFIG REWRITE|CONFIG RESETSTAT
OBJECT FREQ T|LATENCY GRAPH x|CLUSTER INFO|READONLY|READWRITE|ASKING
ACL SETUSER x on|ACL DELUSER x|SCRIPT KILL
"""


def forms(text):
    return text.strip().replace("\n", "|").split("|")


def read_reply(stream):
    """The next reply of either protocol version; errors as exceptions, maps flat."""
    line = stream.readline()
    assert line.endswith(b"\r\n"), line
    kind, rest = line[:1], line[1:-2]
    if kind == b"-":
        return redis.ResponseError(rest.decode())
    if kind == b"$":
        return stream.read(int(rest) + 2)[:-2] if int(rest) >= 0 else None
    if kind in b"*~%":
        return [read_reply(stream) for _ in range(int(rest) * (2 if kind == b"%" else 1))]
    return {b"+": rest, b":": rest, b",": rest, b"_": None}[kind]


def test_every_documented_command_answers_through_one_session(client, table):
    client.hset(table, "k", "v")
    port = client.connection_pool.connection_kwargs["port"]
    replies = {}
    with socket.create_connection(("127.0.0.1", port), timeout=20) as connection:
        stream = connection.makefile("rb")
        for form in forms(FORMS) + forms(REFUSED):
            sequencer = client.execute_command("KV.GET", table, "k")[1].decode()
            named = {"T": table, "T2": f"{table}-2", "S": sequencer, "K": f"{table}-k",
                     "K2": f"{table}-k2", "K3": f"{table}-k3"}
            words = [named.get(word, word) for word in form.split()]
            connection.sendall(" ".join(words).encode() + b"\r\n")
            replies[form] = read_reply(stream)
            assert isinstance(replies[form], Exception) == (form in forms(REFUSED)), form
    # Without a password AUTH is refused; QUIT ends the session.
    used = {"|".join(form.lower().split()[:count]).encode() for form in replies for count in (1, 2)}
    assert set(replies["COMMAND LIST"]) - used == {b"auth", b"quit"}


def test_what_libraries_ask(client):
    assert client.ping() and client.echo("x") == b"x"
    assert client.client_id() > 0
    assert client.client_setname("me") and client.client_getname() in ("me", b"me")
    assert any(entry["name"] == "me" for entry in client.client_list())
    assert client.config_get("save") == {"save": ""}
    assert client.config_get("nothing") == {}
    info = client.info()
    assert info["server_name"] == "rangekeeper" and info["role"] == "master"
    assert "redis_version" in client.info("server")
    assert client.command_count() > 30
    assert client.time()[0] > 1_600_000_000
    assert client.select(0)


def test_client_list_and_command_list_take_what_they_are_asked_for(cluster, client):
    with client.client() as other:
        mine, its = client.client_id(), other.client_id()
        listed = client.client_list(client_id=[its])
        assert [entry["id"] for entry in listed] == [str(its)] and its != mine
        assert client.client_list(_type="pubsub") == []
        assert len(client.client_list(_type="normal")) >= 2
    assert "client type" in error_of(lambda: client.execute_command("CLIENT LIST TYPE x"))
    listed = client.execute_command("COMMAND LIST", "FILTERBY", "PATTERN", "hs*")
    assert sorted(listed) == [b"hscan", b"hset", b"hsetex", b"hsetnx", b"hstrlen"]
    listed = client.execute_command("COMMAND LIST", "FILTERBY", "ACLCAT", "transactions")
    assert sorted(listed) == [b"discard", b"exec", b"multi", b"unwatch", b"watch"]


@pytest.mark.parametrize("subcommand", ["DOCS", "INFO"])
def test_no_command_is_told_of_thousands_of_times(client, subcommand):
    """Others would wait for it."""
    assert "command names given, but only" in error_of(lambda: client.execute_command(f"COMMAND {subcommand}", *["client"] * 60_000))
    assert client.execute_command(f"COMMAND {subcommand}", "client", "client")


@pytest.mark.parametrize("words", [
    ["CLIENT", "SETINFO", "LIB-NAME", "a b"], ["CLIENT", "SETINFO", "LIB-VER", "1\nid=7 addr=x"],
    ["CLIENT", "SETNAME", "a b"], ["HELLO", "2", "SETNAME", "a\nid=7 addr=x"],
    ["CLIENT", "SETINFO", "COLOR", "red"]], ids=" ".join)
def test_no_client_writes_lines_into_the_list(client, words):
    before = len(client.client_list())
    error_of(lambda: client.execute_command(*words))
    assert len(client.client_list()) <= before


def test_info_is_read_whatever_tables_are_called(client):
    name = f"proto{next(names)}:b,c=d%"
    client.execute_command("KV.CREATE", name)
    info = client.info()
    assert info["tables"] <= info["db0"]["keys"]
    wait_for(lambda: client.info("keyspace")["db0"]["keys"] == client.dbsize(), what="INFO to agree with DBSIZE")
    shown = name.replace("%", "%25").replace(":", "%3A").replace(",", "%2C").replace("=", "%3D")
    assert info["used_memory"] > 0 and info["blocked_clients"] == 0
    if info["tables"] <= 100:
        assert info[f"table_{shown}"]["partition"] == "RANGE"
    client.delete(name)


def test_hello_answers_the_server_and_switches(cluster):
    with socket.create_connection(("127.0.0.1", cluster.resp_port), timeout=10) as connection:
        connection.sendall(b"HELLO 3\r\n")
        assert connection.recv(4096).startswith(b"%7\r\n$6\r\nserver\r\n$11\r\nrangekeeper\r\n")
        connection.sendall(b"HGET never k\r\n")
        assert connection.recv(4096) == b"_\r\n"
        connection.sendall(b"HELLO 2\r\n")
        assert connection.recv(4096).startswith(b"*14\r\n")
        connection.sendall(b"HGET never k\r\nQUIT\r\n")
        received = b""
        while piece := connection.recv(4096):
            received += piece
        assert received == b"$-1\r\n+OK\r\n"


def test_broken_bytes_get_an_error_and_the_end(cluster):
    for broken in (b"*1\r\n:5\r\n", b"*9999999\r\n", b"*1\r\n$-7\r\n", b'GET "a\r\n'):
        with socket.create_connection(("127.0.0.1", cluster.resp_port), timeout=10) as connection:
            connection.sendall(b"PING\r\n" + broken)
            received = b""
            while piece := connection.recv(4096):
                received += piece
            assert received.startswith(b"+PONG\r\n-ERR Protocol error"), (broken, received)


def test_pipelines_answer_in_order(client, table):
    pipeline = client.pipeline(transaction=False)
    for number in range(500):
        pipeline.hset(table, f"k{number}", number)
        pipeline.hget(table, f"k{number}")
        pipeline.hlen(table)
        pipeline.hdel(table, f"k{number}")
        pipeline.hexists(table, f"k{number}")
    assert pipeline.execute() == [
        reply for number in range(500)
        for reply in (1, str(number).encode(), 1, 1, False)]


@pytest.mark.parametrize("client", [3], indirect=True, ids=["RESP3"])
def test_pipelined_commands_for_a_key_take_effect_in_their_order(client, table):
    commands = [
        (("HGET", "k"), None), (("HSET", "k", "a"), 1), (("HGET", "k"), b"a"),
        (("HSET", "k", "abc"), 0), (("HSTRLEN", "k"), 3), (("HGET", "k"), b"abc"),
        (("HSETNX", "k", "no"), 0), (("HMGET", "k", "x"), [b"abc", None]),
        (("HDEL", "k"), 1), (("HEXISTS", "k"), 0), (("HSET", "k", "b"), 1),
        (("KV.GET", "k", "QUORUM"), b"b"), (("HSET", "k", "c"), 0), (("HGET", "k"), b"c"),
        (("HDEL", "k"), 1)]
    for _ in range(50):
        pipeline = client.pipeline(transaction=False)
        for (name, *arguments), _ in commands:
            pipeline.execute_command(name, table, *arguments)
        answers = [answer[0] if command[0] == "KV.GET" else answer
                   for (command, _), answer in zip(commands, pipeline.execute())]
        assert answers == [expected for _, expected in commands]


def test_many_connections_write_at_once(cluster, client, table):
    failures = []

    def work(worker):
        try:
            with redis.Redis(port=cluster.resp_port, socket_timeout=30) as connection:
                for number in range(50):
                    connection.hset(table, f"{worker}-{number}", number)
        except redis.RedisError as error:
            failures.append(error)

    threads = [threading.Thread(target=work, args=(worker,)) for worker in range(40)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert not failures
    assert client.hlen(table) == 2000


def test_a_thousand_idle_connections(cluster):
    connections = [socket.create_connection(("127.0.0.1", cluster.resp_port), timeout=20)
                   for _ in range(1000)]
    for connection in connections:
        connection.sendall(b"PING\r\n")
    assert all(connection.recv(100) == b"+PONG\r\n" for connection in connections)
    for connection in connections:
        connection.close()


# Programs


needs_cli = pytest.mark.skipif(shutil.which("redis-cli") is None, reason="redis-tools is missing")


def cli(cluster, *arguments, **options):
    result = subprocess.run(
        ["redis-cli", "-p", str(cluster.resp_port), *arguments], capture_output=True, text=True,
        timeout=60, **options)
    assert result.returncode == 0, result.stderr
    return result.stdout


@needs_cli
@pytest.mark.parametrize("flags", [[], ["-3"]], ids=["RESP2", "RESP3"])
def test_redis_cli(cluster, flags):
    name = f"proto{next(names)}"
    assert cli(cluster, *flags, "HSET", name, "a", "1", "b", "2") == "2\n"
    assert cli(cluster, *flags, "HGETALL", name).split() == ["a", "1", "b", "2"]
    assert cli(cluster, *flags, "DEL", name) == "1\n"
    assert "PONG" in cli(cluster, *flags, input="PING\nHGET never k\n")


@needs_cli
def test_redis_cli_knows_the_commands(cluster):
    shown = cli(cluster, input="help hset\nhelp kv.list\n")
    assert "table key value [key value ...]" in shown and "write records" in shown
    assert "[FROM key]" in shown


@needs_cli
def test_all_default_tests_of_redis_benchmark(cluster):
    result = subprocess.run(
        ["redis-benchmark", "-p", str(cluster.resp_port), "--dbnum", "1", "-n", "200", "-c", "4", "--csv"],
        capture_output=True, text=True, timeout=120)
    assert result.returncode == 0 and "Error" not in result.stdout + result.stderr, result.stdout + result.stderr
    assert {"LPUSH", "RPOP", "SADD", "SPOP", "ZADD", "ZPOPMIN", "LRANGE_600"} <= set(re.findall(r'^"(\w+)', result.stdout, re.M))
    assert cli(cluster, "-n", "1", "FLUSHDB") == "OK\n"


@needs_cli
@pytest.mark.parametrize("pipeline", ["1", "16"])
def test_redis_benchmark(cluster, pipeline):
    name = f"bench{next(names)}"
    for command in (["HSET", name, "__rand_int__", "xxx"], ["HGET", name, "__rand_int__"]):
        result = subprocess.run(
            ["redis-benchmark", "-p", str(cluster.resp_port), "-n", "4000", "-c", "20", "-q",
             "-P", pipeline, "-r", "1000", *command], capture_output=True, text=True, timeout=120)
        assert "requests per second" in result.stdout, result.stdout + result.stderr
        assert "Error" not in result.stdout + result.stderr
    assert cli(cluster, "DEL", name) == "1\n"
