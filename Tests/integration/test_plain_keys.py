"""Plain keys, small hashes, deadlines, counters and transactions as Redis has them: answers command by command, and programs that
people have. See docs/develop/redis-protocol.md."""

import asyncio
import itertools
import socket
import time

import cachelib
import flask
import flask_session
import pytest
import redis
from conftest import wait_for
from django.core.cache.backends.redis import RedisCache
from redis.backoff import NoBackoff
from redis.retry import Retry

names = itertools.count()

#: What Redis answers, line by line. `:a` is a key of the test's own, '' an empty word.
TRANSCRIPT = """
SET :a 1 -> OK
GET :a -> "1"
GET :x -> nil
SET :a 2 NX -> nil
SET :a 2 XX GET -> "1"
SET :a 3 EX -> ERR syntax error
SET :a 3 EX 0 -> ERR invalid expire time in 'set' command
SET :a 3 EX x -> ERR value is not an integer or out of range
SET :a 3 KEEPTTL EX 5 -> ERR syntax error
GET :a -> "2"
SETNX :a 4 -> 0
SETNX :b 4 -> 1
SETEX :c 100 v -> OK
TTL :c -> 100
PSETEX :c 100000 w -> OK
SETEX :c 0 v -> ERR invalid expire time in 'setex' command
SET :c x KEEPTTL -> OK
TTL :c -> 100
SET :c y -> OK
TTL :c -> -1
TTL :x -> -2
GETSET :a 5 -> "2"
GETSET :new 5 -> nil
GETDEL :new -> "5"
GETDEL :new -> nil
GETEX :a EX 100 -> "5"
TTL :a -> 100
GETEX :a PERSIST -> "5"
GETEX :a -> "5"
GETEX :a NX -> ERR syntax error
TTL :a -> -1
MSET :m 1 :n 2 -> OK
MSET :m 1 :n -> ERR wrong number of arguments for 'mset' command
MGET :m :x :n -> ["1" nil "2"]
MSETNX :n 3 :o 4 -> 0
MSETNX :o 4 :p 5 -> 1
MSETNX :q 4 :r -> ERR wrong number of arguments for 'msetnx' command
EXISTS :o :p :p :x -> 3
APPEND :s abc -> 3
APPEND :s def -> 6
STRLEN :s -> 6
STRLEN :x -> 0
SETRANGE :s 1 __ -> 6
SETRANGE :s 8 ! -> 9
SETRANGE :s -1 ! -> ERR offset is out of range
SETRANGE :x 5 '' -> 0
GETRANGE :s 0 3 -> "a__d"
GETRANGE :s -3 -1 -> "\\x00\\x00!"
GETRANGE :s 5 3 -> ""
GETRANGE :x 0 -1 -> ""
GETRANGE :s x 1 -> ERR value is not an integer or out of range
SUBSTR :s 0 0 -> "a"
INCR :i -> 1
INCRBY :i 41 -> 42
DECR :i -> 41
DECRBY :i 50 -> -9
DECRBY :i -9223372036854775808 -> ERR decrement would overflow
INCRBY :i 9223372036854775808 -> ERR value is not an integer or out of range
INCR :s -> ERR value is not an integer or out of range
SET :i 9223372036854775807 -> OK
INCR :i -> ERR increment or decrement would overflow
INCRBYFLOAT :f 1.5 -> "1.5"
INCRBYFLOAT :f 3.0e1 -> "31.5"
INCRBYFLOAT :f x -> ERR value is not a valid float
INCRBYFLOAT :s 1 -> ERR value is not a valid float
EXPIRE :a 100 -> 1
EXPIRE :a 50 GT -> 0
EXPIRE :a 50 LT -> 1
EXPIRE :a 200 NX -> 0
EXPIRE :a 200 XX GT -> 1
EXPIRE :a 10 NX XX -> ERR NX and XX, GT or LT options at the same time are not compatible
EXPIRE :a 10 GT LT -> ERR GT and LT options at the same time are not compatible
EXPIRE :a 10 FOO -> ERR Unsupported option FOO
EXPIRE :x 10 -> 0
TTL :a -> 200
PEXPIRE :a 100000 -> 1
PERSIST :a -> 1
PERSIST :a -> 0
PERSIST :x -> 0
EXPIREAT :a 4000000000 -> 1
EXPIRETIME :a -> 4000000000
PEXPIRETIME :a -> 4000000000000
PEXPIREAT :a 4000000000123 -> 1
PEXPIRETIME :a -> 4000000000123
EXPIRETIME :x -> -2
PTTL :x -> -2
EXPIRE :a -1 -> 1
EXISTS :a -> 0
SET :a 1 PXAT 5 -> OK
EXISTS :a -> 0
TYPE :s -> string
TYPE :x -> none
TOUCH :s :x :m -> 2
RENAME :s :t -> OK
RENAME :s :t -> ERR no such key
GET :t -> "a__def\\x00\\x00!"
RENAMENX :t :m -> 0
RENAMENX :t :u -> 1
RENAMENX :u :u -> 0
RENAME :u :u -> OK
EXPIRE :u 100 -> 1
RENAME :u :m -> OK
TTL :m -> 100
COPY :m :v -> 1
TTL :v -> 100
COPY :m :v -> 0
COPY :n :v REPLACE -> 1
GET :v -> "2"
COPY :x :v -> 0
COPY :m :m -> ERR source and destination objects are the same
COPY :m :w FOO -> ERR syntax error
DEL :m :m :x :n -> 2
UNLINK :v :o -> 2
HSET :h a 1 b 2 c x -> 3
TYPE :h -> hash
HINCRBY :h a 5 -> 6
HINCRBY :h new 5 -> 5
HINCRBY :h c 1 -> ERR hash value is not an integer
HINCRBY :h a x -> ERR value is not an integer or out of range
HINCRBYFLOAT :h a 0.5 -> "6.5"
HINCRBYFLOAT :h c 1 -> ERR hash value is not a float
HINCRBYFLOAT :h a x -> ERR value is not a valid float
HEXPIRE :h 100 FIELDS 2 a x -> [1 -2]
HTTL :h FIELDS 3 a b x -> [100 -1 -2]
HEXPIRE :h 50 GT FIELDS 1 a -> [0]
HEXPIRE :h 50 NX FIELDS 2 a b -> [0 1]
HPEXPIRE :h 200000 XX FIELDS 1 b -> [1]
HPERSIST :h FIELDS 3 a c x -> [1 -1 -2]
HPEXPIREAT :h 4000000000123 FIELDS 1 a -> [1]
HPEXPIRETIME :h FIELDS 1 a -> [4000000000123]
HEXPIREAT :h 4000000000 FIELDS 1 a -> [1]
HEXPIRETIME :h FIELDS 1 a -> [4000000000]
HSET :h a 1 -> 0
HPTTL :h FIELDS 1 a -> [-1]
HEXPIRE :h 0 FIELDS 1 c -> [2]
HEXISTS :h c -> 0
HEXPIRE :h -1 FIELDS 1 a -> ERR invalid expire time, must be >= 0
HEXPIRE :h 1 FIELDS 0 a -> ERR Parameter `numFields` should be greater than 0
HTTL :h FIELDS 0 a -> ERR Number of fields must be a positive integer
HTTL :h FIELDS 2 a -> ERR The `numfields` parameter must match the number of arguments
HTTL :h FOO 1 a -> ERR Mandatory argument FIELDS is missing or not at the right position
HTTL :x FIELDS 2 a b -> [-2 -2]
HPERSIST :x FIELDS 1 a -> [-2]
HEXPIRE :x 10 FIELDS 1 a -> [-2]
HSETEX :e FXX FIELDS 1 a 1 -> 0
EXISTS :e -> 0
HSETEX :e FNX EX 100 FIELDS 2 a 1 b 2 -> 1
HTTL :e FIELDS 2 a b -> [100 100]
HSETEX :e FNX FIELDS 2 b 3 c 3 -> 0
HSETEX :e FXX FIELDS 2 b 3 c 3 -> 0
HSETEX :e KEEPTTL FIELDS 2 a 5 c 6 -> 1
HTTL :e FIELDS 3 a b c -> [100 100 -1]
HSETEX :e FOO FIELDS 1 a 1 -> ERR unknown argument: FOO
HGETEX :e PERSIST FIELDS 2 b x -> ["2" nil]
HGETEX :e EX 100 FIELDS 1 b -> ["2"]
HTTL :e FIELDS 1 b -> [100]
HGETDEL :e FIELDS 3 a a x -> ["5" nil nil]
HGETDEL :e FIELDS 2 b c -> ["2" "6"]
EXISTS :e -> 0
HGETDEL :e FIELDS 1 a -> [nil]
HSETNX :e a 1 -> 1
HSETNX :e a 2 -> 0
HMSET :e b 2 -> OK
HMGET :e b x a -> ["2" nil "1"]
HSTRLEN :e a -> 1
HLEN :e -> 2
HKEYS :e -> ["a" "b"]
HVALS :e -> ["1" "2"]
HGETALL :e -> ["a" "1" "b" "2"]
HSCAN :e 0 -> ["0" ["a" "1" "b" "2"]]
HSCAN :e 0 MATCH b NOVALUES -> ["0" ["b"]]
HSCAN :e x -> ERR invalid cursor: start again from 0
OBJECT ENCODING :e -> "listpack"
EXPIRE :e 100 -> 1
HSET :e a 3 -> 0
TTL :e -> 100
PERSIST :e -> 1
RENAME :e :g -> OK
COPY :g :e -> 1
HDEL :e a b -> 2
EXISTS :e :g -> 1
SET :g 1 -> OK
TYPE :g -> string
HGETALL :g -> WRONGTYPE Operation against a key holding the wrong kind of value
HRANDFIELD :x -> nil
HRANDFIELD :x 5 -> []
HRANDFIELD :h 0 -> []
HRANDFIELD :h x -> ERR value is not an integer or out of range
HRANDFIELD :h 1 FOO -> ERR syntax error
GET :h -> WRONGTYPE Operation against a key holding the wrong kind of value
INCR :h -> WRONGTYPE Operation against a key holding the wrong kind of value
MGET :h :i -> [nil "9223372036854775807"]
HGET :i a -> WRONGTYPE Operation against a key holding the wrong kind of value
HSET :i a 1 -> WRONGTYPE Operation against a key holding the wrong kind of value
HTTL :i FIELDS 1 a -> WRONGTYPE Operation against a key holding the wrong kind of value
TTL :h -> -1
PERSIST :h -> 0
EXISTS :h -> 1
DEL :h :i :f -> 3
EXISTS :h :i -> 0
"""

#: With COMMAND INFO: arity, first and last key, step. Redis has other key positions for BITOP, PUBLISH, SUBSCRIBE and SUNSUBSCRIBE.
SHAPES = """
get 2 1 1 1|set -3 1 1 1|setnx 3 1 1 1|setex 4 1 1 1|psetex 4 1 1 1|getset 3 1 1 1|getdel 2 1 1 1|getex -2 1 1 1
mget -2 1 -1 1|mset -3 1 -1 2|msetnx -3 1 -1 2|append 3 1 1 1|strlen 2 1 1 1|setrange 4 1 1 1|getrange 4 1 1 1
substr 4 1 1 1|incr 2 1 1 1|decr 2 1 1 1|incrby 3 1 1 1|decrby 3 1 1 1|incrbyfloat 3 1 1 1|del -2 1 -1 1
unlink -2 1 -1 1|exists -2 1 -1 1|type 2 1 1 1|touch -2 1 -1 1|expire -3 1 1 1|pexpire -3 1 1 1|expireat -3 1 1 1
pexpireat -3 1 1 1|ttl 2 1 1 1|pttl 2 1 1 1|expiretime 2 1 1 1|pexpiretime 2 1 1 1|persist 2 1 1 1|rename 3 1 2 1
renamenx 3 1 2 1|copy -3 1 2 1|randomkey 1 0 0 0|scan -2 0 0 0|keys 2 0 0 0|dbsize 1 0 0 0|hincrby 4 1 1 1
hincrbyfloat 4 1 1 1|hexpire -6 1 1 1|hpexpire -6 1 1 1|hexpireat -6 1 1 1|hpexpireat -6 1 1 1|hpersist -5 1 1 1
httl -5 1 1 1|hpttl -5 1 1 1|hexpiretime -5 1 1 1|hpexpiretime -5 1 1 1|hrandfield -2 1 1 1|hgetdel -5 1 1 1
hgetex -5 1 1 1|hsetex -6 1 1 1|multi 1 0 0 0|exec 1 0 0 0
discard 1 0 0 0|watch -2 1 -1 1|unwatch 1 0 0 0
rpush -3 1 1 1|lpush -3 1 1 1|lpushx -3 1 1 1|rpushx -3 1 1 1|llen 2 1 1 1|lindex 3 1 1 1|lrange 4 1 1 1|lpos -3 1 1 1
lset 4 1 1 1|linsert 5 1 1 1|lrem 4 1 1 1|ltrim 4 1 1 1|sort -2 1 1 1|sort_ro -2 1 1 1|lpop -2 1 1 1|rpop -2 1 1 1
lmpop -4 0 0 0|lmove 5 1 2 1|rpoplpush 3 1 2 1|blpop -3 1 -2 1|brpop -3 1 -2 1|blmpop -5 0 0 0|blmove 6 1 2 1
brpoplpush 4 1 2 1|sadd -3 1 1 1|srem -3 1 1 1|scard 2 1 1 1|sismember 3 1 1 1|smismember -3 1 1 1|smembers 2 1 1 1
smove 4 1 2 1|spop -2 1 1 1|srandmember -2 1 1 1|sscan -3 1 1 1|sintercard -3 0 0 0|sunion -2 1 -1 1|sinter -2 1 -1 1
sdiff -2 1 -1 1|sunionstore -3 1 -1 1|sinterstore -3 1 -1 1|sdiffstore -3 1 -1 1|zadd -4 1 1 1|zincrby 4 1 1 1|zrem -3 1 1 1
zcard 2 1 1 1|zscore 3 1 1 1|zmscore -3 1 1 1|zrank -3 1 1 1|zrevrank -3 1 1 1|zrandmember -2 1 1 1|zscan -3 1 1 1
zrange -4 1 1 1|zrangestore -5 1 2 1|zrevrange -4 1 1 1|zrangebyscore -4 1 1 1|zrevrangebyscore -4 1 1 1|zrangebylex -4 1 1 1
zrevrangebylex -4 1 1 1|zcount 4 1 1 1|zlexcount 4 1 1 1|zintercard -3 0 0 0|zunion -3 0 0 0|zinter -3 0 0 0|zdiff -3 0 0 0
zunionstore -4 1 1 1|zinterstore -4 1 1 1|zdiffstore -4 1 1 1|zpopmin -2 1 1 1|zpopmax -2 1 1 1|zmpop -4 0 0 0
bzpopmin -3 1 -2 1|bzpopmax -3 1 -2 1|bzmpop -5 0 0 0|zremrangebyrank 4 1 1 1|zremrangebyscore 4 1 1 1|zremrangebylex 4 1 1 1
xadd -5 1 1 1|xsetid -3 1 1 1|xlen 2 1 1 1|xrange -4 1 1 1|xrevrange -4 1 1 1|xread -4 0 0 0|xdel -3 1 1 1|xtrim -4 1 1 1
setbit 4 1 1 1|getbit 3 1 1 1|bitcount -2 1 1 1|bitpos -3 1 1 1|bitfield -2 1 1 1|bitfield_ro -2 1 1 1|lcs -3 1 2 1
eval -3 0 0 0|eval_ro -3 0 0 0|script -2 0 0 0|evalsha -3 0 0 0|evalsha_ro -3 0 0 0|unsubscribe -1 0 0 0|psubscribe -2 0 0 0
punsubscribe -1 0 0 0|ssubscribe -2 1 -1 1|spublish 3 1 1 1|pubsub -2 0 0 0
"""


class Connection:
    """Words to a server, and its answers as the transcript writes them."""

    def __init__(self, port, protocol=2):
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=20)
        self.stream = self.socket.makefile("rb")
        if protocol == 3:
            self.ask("HELLO 3")

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.stream.close()
        self.socket.close()

    def send(self, *lines):
        sent = b""
        for line in lines:
            words = [b"" if word == "''" else word.encode() for word in line.split(" ")]
            sent += b"*%d\r\n" % len(words)
            sent += b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words)
        self.socket.sendall(sent)

    def read(self):
        line = self.stream.readline()
        assert line.endswith(b"\r\n"), line
        kind, rest = line[:1], line[1:-2].decode()
        if kind == b"_" or kind in b"$*" and rest == "-1":
            return "nil"
        if kind == b"$":
            text = self.stream.read(int(rest) + 2)[:-2].decode("latin-1").replace("\0", "\\x00")
            return f'"{text}"'
        if kind in b"*~%":
            count = int(rest) * (2 if kind == b"%" else 1)
            return f"[{' '.join(self.read() for _ in range(count))}]"
        return rest

    def ask(self, line):
        self.send(line)
        return self.read()


def lines(text, prefix):
    """Commands and their answers."""
    for line in text.strip().split("\n"):
        command, _, answer = line.partition(" -> ")
        yield command.replace(" :", f" {prefix}:"), answer


@pytest.fixture(scope="module")
def port(cluster):
    cluster.wait_until_risen()
    return cluster.resp_port


@pytest.fixture
def prefix():
    return f"plain{next(names)}"


@pytest.fixture(params=[2, 3], ids=["RESP2", "RESP3"])
def protocol(request):
    return request.param


@pytest.fixture
def client(port, protocol):
    with redis.Redis(port=port, protocol=protocol, socket_timeout=20, decode_responses=True,
                     retry=Retry(NoBackoff(), 0)) as connection:
        yield connection


# Command by command


@pytest.mark.timing
def test_each_command_on_a_connection_of_its_own(port, protocol, prefix):
    for command, answer in lines(TRANSCRIPT, prefix):
        with Connection(port, protocol) as connection:
            assert connection.ask(command) == answer, command


@pytest.mark.timing
def test_all_commands_in_one_pipeline(port, protocol, prefix):
    script = list(lines(TRANSCRIPT, prefix))
    with Connection(port, protocol) as connection:
        connection.send(*(command for command, _ in script))
        for command, answer in script:
            assert connection.read() == answer, command


def test_all_strings_in_one_transaction(port, protocol, prefix):
    """Without those commands that make the leader evaluate the whole transaction."""
    alone = ("MSETNX", "RENAME", "RENAMENX", "COPY", "H", "DEL :h", "TYPE :h", "GET :h", "INCR :h",
             "MGET :h", "TTL :h", "PERSIST :h", "EXISTS :h")
    text = "\n".join(line for line in TRANSCRIPT.strip().split("\n") if not line.startswith(alone))
    # What the commands left out would have made or removed.
    text = text.partition("TOUCH")[0].replace("EXISTS :o :p :p :x -> 3\n", "")
    script = [(command, answer) for command, answer in lines(text, prefix)
              if "wrong number" not in answer]
    with Connection(port, protocol) as connection:
        assert connection.ask("MULTI") == "OK"
        connection.send(*(command for command, _ in script), "EXEC")
        assert [connection.read() for _ in script] == ["QUEUED"] * len(script)
        assert connection.stream.readline() == b"*%d\r\n" % len(script)
        for command, answer in script:
            assert connection.read() == answer, command


def test_all_commands_in_one_evaluated_transaction(port, protocol, prefix):
    """With MSETNX, RENAME, RENAMENX and COPY."""
    script = [(command, answer) for command, answer in lines(TRANSCRIPT, prefix) if "wrong number" not in answer]
    with Connection(port, protocol) as connection:
        assert connection.ask("MULTI") == "OK"
        connection.send(*(command for command, _ in script), "EXEC")
        assert [connection.read() for _ in script] == ["QUEUED"] * len(script)
        assert connection.stream.readline() == b"*%d\r\n" % len(script)
        for command, answer in script:
            assert connection.read() == answer, command


def test_a_transaction_that_renames_cannot_use_a_table(client, prefix):
    source, target = f"{prefix}:a", f"{prefix}:b"
    client.execute_command("KV.CREATE", prefix)
    client.hset(prefix, "k", "v")
    client.set(source, "1")
    with pytest.raises(redis.ResponseError, match="WRONGTYPE"):
        client.pipeline().rename(source, target).hset(prefix, "k", "w").execute()
    assert client.mget(source, target) == ["1", None] and client.hget(prefix, "k") == "v"


def test_arguments_are_counted_as_in_redis(port):
    shapes = {name: [int(number) for number in numbers] for name, *numbers in
              (entry.split() for entry in SHAPES.strip().replace("\n", "|").split("|"))}
    with Connection(port) as connection:
        for name, (arity, *keys) in shapes.items():
            info = connection.ask(f"COMMAND INFO {name}")
            assert info.startswith(f'[["{name}" {arity} ['), info
            assert "] {} {} {} [".format(*keys) in info, info
            # One too few; of those with a fixed number, one too many.
            counts = [abs(arity) - 1] if arity < 0 else [arity - 1, arity + 1]
            for count in counts:
                if count > 0:
                    answer = connection.ask(" ".join([name] + ["1"] * (count - 1)))
                    assert answer.endswith(f"wrong number of arguments for '{name}' command")


# Names


def test_names_of_keys_and_tables_are_found_alike(client, prefix):
    keys = {f"{prefix}:{number}" for number in range(30)}
    hashes = {f"{prefix}:h{number}" for number in range(5)}
    client.mset(dict.fromkeys(keys, "v"))
    # One of them is a table.
    client.execute_command("KV.CREATE", f"{prefix}:h0")
    for name in hashes:
        client.hset(name, "k", "v")
    before = client.dbsize()
    assert before >= 35
    for count in (3, 100):
        found = list(client.scan_iter(match=f"{prefix}:*", count=count))
        assert sorted(found) == sorted(keys | hashes)
    assert set(client.scan_iter(match=f"{prefix}:*", _type="string")) == keys
    assert set(client.scan_iter(match=f"{prefix}:*", _type="hash")) == hashes
    assert list(client.scan_iter(match=f"{prefix}:*", _type="list")) == []
    assert sorted(client.keys(f"{prefix}:1?")) == [f"{prefix}:1{digit}" for digit in range(10)]
    assert client.exists(client.randomkey())
    assert client.delete(*keys, *hashes) == 35
    assert client.keys(f"{prefix}:*") == []


def test_a_table_is_neither_overwritten_nor_expired(client, prefix):
    client.execute_command("KV.CREATE", prefix)
    client.hset(prefix, "k", "v")
    client.set(f"{prefix}:s", "1")
    for call in (lambda: client.set(prefix, "1"), lambda: client.expire(prefix, 10),
                 lambda: client.rename(f"{prefix}:s", prefix), lambda: client.rename(prefix, "x"),
                 lambda: client.copy(f"{prefix}:s", prefix, replace=True),
                 lambda: client.mset({prefix: "1"})):
        with pytest.raises(redis.ResponseError, match="WRONGTYPE .*DEL"):
            call()
    assert client.hgetall(prefix) == {"k": "v"} and client.get(f"{prefix}:s") == "1"
    assert client.delete(prefix) == 1 and client.set(prefix, "1") and client.get(prefix) == "1"
    with pytest.raises(redis.ResponseError):
        client.execute_command("KV.CREATE", prefix)
    assert client.delete(prefix) == 1 and client.hset(prefix, "k", "v") == 1


def test_commands_behind_the_drop_of_a_table_take_effect_in_their_order(client, prefix):
    for commands, answers in (
            (("SET n 1", "GET n", "INCR n", "GET n"), [True, "1", 2, "2"]),
            (("HGET n a", "HINCRBY n a 1", "HGET n a", "HINCRBY n a 1", "HGETALL n"), [None, 1, "1", 2, {"a": "2"}])):
        name = f"{prefix}:n"
        client.execute_command("KV.CREATE", name)
        pipeline = client.pipeline(transaction=False).delete(name)
        for command in commands:
            pipeline.execute_command(*(name if word == "n" else word for word in command.split()))
        assert pipeline.execute() == [1, *answers]
        client.delete(name)


@pytest.mark.parametrize("ending", ["", ":small"])
def test_random_fields(client, prefix, ending):
    fields, name = {f"k{number}": f"v{number}" for number in range(10)}, prefix + ending
    if not ending:
        client.execute_command("KV.CREATE", name)
    client.hset(name, mapping=fields)
    assert {client.hrandfield(name) for _ in range(300)} == set(fields)
    assert sorted(client.hrandfield(name, 100)) == sorted(fields)
    assert len(set(client.hrandfield(name, 4))) == 4 and len(client.hrandfield(name, -50)) == 50
    found = client.hrandfield(name, 3, withvalues=True)
    pairs = found if isinstance(found[0], list) else zip(found[::2], found[1::2])
    assert all(fields[key] == value for key, value in pairs)


@pytest.mark.timing
def test_values_expire(client, prefix):
    client.set(f"{prefix}:a", "1", px=300)
    client.hset(prefix, mapping={"a": "1", "b": "2"})
    client.hpexpire(prefix, 300, "a")
    assert client.get(f"{prefix}:a") == "1" and client.hget(prefix, "a") == "1"
    assert 0 < client.pttl(f"{prefix}:a") <= 300
    wait_for(lambda: client.get(f"{prefix}:a") is None, 5, "the end of a key")
    wait_for(lambda: client.hget(prefix, "a") is None, 5, "the end of a field")
    assert client.exists(f"{prefix}:a") == 0 and client.keys(f"{prefix}:*") == []
    assert client.hgetall(prefix) == {"b": "2"} and client.hlen(prefix) == 1
    assert client.set(f"{prefix}:a", "2", nx=True) and client.incr(f"{prefix}:a") == 3


def test_sizes_up_to_the_limit(client, prefix):
    value = "v" * (1 << 20)
    assert client.set(prefix, value) and client.get(prefix) == value
    assert client.strlen(prefix) == 1 << 20 and client.getrange(prefix, -2, -1) == "vv"
    for call in (lambda: client.set(prefix, value + "v"), lambda: client.append(prefix, "v"),
                 lambda: client.setrange(prefix, 1 << 20, "v"), lambda: client.get(value + "v")):
        with pytest.raises(redis.ResponseError, match="^TOOLARGE "):
            call()
    assert client.memory_usage(prefix) >= 1 << 20
    assert client.object("encoding", prefix) == "raw"


@pytest.mark.parametrize("words", ["SSCAN :s 0 MATCH", "ZSCAN :z 0 MATCH", "PSUBSCRIBE", "PUBSUB CHANNELS", "PUBSUB SHARDCHANNELS"])
def test_patterns_of_members_and_channels_are_limited(port, prefix, words):
    with Connection(port) as connection:
        for command, answer in lines(f"SADD :s a -> 1\nZADD :z 1 a -> 1\n{words} *{'a' * 255}b* -> TOOLARGE a pattern", prefix):
            assert connection.ask(command).startswith(answer)


# Small hashes


def test_fields_of_small_hashes_expire_one_by_one_and_with_their_hash(client, prefix):
    name = f"{prefix}:h"
    client.hset(name, mapping={"a": "1", "b": "2"})
    client.hpexpire(name, 300, "a")
    assert client.hget(name, "a") == "1" and 0 < client.hpttl(name, "a")[0] <= 300
    wait_for(lambda: client.hget(name, "a") is None, 5, "the end of a field")
    assert client.hgetall(name) == {"b": "2"} and client.hlen(name) == 1
    assert client.hincrby(name, "a", 3) == 3 and client.httl(name, "a") == [-1]
    client.pexpire(name, 300)
    wait_for(lambda: not client.exists(name), 5, "the end of a hash")
    assert client.hgetall(name) == {} and client.hset(name, "c", "1") == 1
    assert client.hkeys(name) == ["c"] and client.ttl(name) == -1


@pytest.mark.parametrize("name", ["_system", "with space", "n" * 129, "caf\u00e9", "\x00"])
def test_names_that_no_table_may_have_are_those_of_small_hashes(client, name):
    assert client.hset(name, "k", "v") == 1 and client.hgetall(name) == {"k": "v"}
    with pytest.raises(redis.ResponseError, match="table name"):
        client.execute_command("KV.CREATE", name)
    assert client.execute_command("KV.GET", name, "k")[0] == "v"
    assert client.delete(name) == 1


def test_a_hash_gets_pages_while_clients_count_in_it(port, prefix):
    """Nothing is lost or counted twice, and each client sees what it wrote."""
    name, clients, rounds = f"{prefix}:h", 8, 60

    async def count(worker):
        async with redis.asyncio.Redis(port=port) as client:
            for number in range(rounds):
                pipeline = client.pipeline(transaction=number % 3 == 0)
                pipeline.hincrby(name, "sum", 1).hincrby(name, f"own{worker}", 1)
                pipeline.hset(name, f"filler{worker}:{number}", "v" * 300)
                pipeline.hget(name, f"own{worker}").hexists(name, f"filler{worker}:{number}")
                answers = await pipeline.execute()
                assert answers[1:] == [number + 1, 1, b"%d" % (number + 1), True]

    async def run():
        await asyncio.gather(*(count(worker) for worker in range(clients)))

    asyncio.run(run())
    client = redis.Redis(port=port)
    wait_for(lambda: client.object("encoding", name) == b"hashtable", what="the pages")
    assert client.hget(name, "sum") == b"%d" % (clients * rounds)
    assert client.hlen(name) == 1 + clients + clients * rounds
    assert client.delete(name) == 1 and client.hgetall(name) == {}


def test_a_pipeline_writes_more_than_a_record_holds(client, prefix):
    name = f"{prefix}:h"
    pipeline = client.pipeline(transaction=False)
    for number in range(100):
        pipeline.hset(name, mapping={f"{number}:{field}": "v" * 1_000 for field in range(30)})
    assert pipeline.execute() == [30] * 100 and client.hlen(name) == 3_000
    assert client.delete(name) == 1


def test_a_large_hash_that_is_deleted_stays_deleted(client, prefix):
    names = [f"{prefix}:{number}" for number in range(10)]
    for place, name in enumerate(names):
        for field in range(8):
            client.hset(name, str(field), "v" * 20_000)
        # In front of each step of its way.
        time.sleep(place / 500)
        assert client.delete(name) == 1
    # A controller may still be at work.
    time.sleep(1)
    assert client.exists(*names) == 0 and client.keys(f"{prefix}:*") == []


def test_own_commands_change_a_hash_in_place(client, prefix):
    name = f"{prefix}:h"
    client.hset(name, mapping={"a": "1", "b": "2", "c": "3"})
    client.expire(name, 100)
    assert client.execute_command("KV.DEL", name, "c") == 1 and client.execute_command("KV.PUT", name, "a", "3")
    assert client.hgetall(name) == {"a": "3", "b": "2"} and client.ttl(name) > 0
    assert name not in client.execute_command("KV.TABLES")


# Transactions


def test_commands_are_queued_as_in_redis(port, protocol, prefix):
    with Connection(port, protocol) as connection:
        for command, answer in lines("""
SET :a 1 -> OK
MULTI -> OK
MULTI -> ERR MULTI calls can not be nested
WATCH :a -> ERR WATCH inside MULTI is not allowed
INCR :a -> QUEUED
SET :a 1 FOO -> QUEUED
PING -> QUEUED
HSET :t k v -> QUEUED
DISCARD -> OK
EXEC -> ERR EXEC without MULTI
DISCARD -> ERR DISCARD without MULTI
MULTI -> OK
INCR -> ERR wrong number of arguments for 'incr' command
INCR :a -> QUEUED
EXEC -> EXECABORT Transaction discarded because of previous errors.
GET :a -> "1"
MULTI -> OK
INCR :a -> QUEUED
SET :a 1 FOO -> QUEUED
PING -> QUEUED
GET :x -> QUEUED
UNWATCH -> QUEUED
INCR :a -> QUEUED
EXEC -> [2 ERR syntax error PONG nil OK 3]
MULTI -> OK
EXEC -> []
WATCH :a -> OK
SET :a 5 -> OK
MULTI -> OK
INCR :a -> QUEUED
EXEC -> nil
MULTI -> OK
INCR :a -> QUEUED
EXEC -> [6]
WATCH :u -> OK
HSET :u a 1 -> 1
MULTI -> OK
HGETALL :u -> QUEUED
EXEC -> nil
MULTI -> OK
HGETALL :u -> QUEUED
HINCRBY :u a 1 -> QUEUED
HLEN :u -> QUEUED
GET :u -> QUEUED
EXEC -> [["a" "1"] 2 1 WRONGTYPE Operation against a key holding the wrong kind of value]
WATCH :a :x -> OK
UNWATCH -> OK
SET :a 7 -> OK
MULTI -> OK
GET :a -> QUEUED
EXEC -> ["7"]
KV.CREATE :t -> OK
WATCH :a :t -> WRONGTYPE WATCH supports only plain keys; for compare-and-set on a table record use KV.PUT table \
key value IF sequencer
SET :a 8 -> OK
MULTI -> OK
INCR :a -> QUEUED
EXEC -> nil
MULTI -> OK
INCR :a -> QUEUED
EXEC -> [9]
""", prefix):
            assert connection.ask(command) == answer, command


def test_lists_are_no_part_of_a_transaction(port, prefix):
    with Connection(port) as connection:
        connection.ask(f"KV.CREATE {prefix}")
        for command in (f"HGETALL {prefix}", "RANDOMKEY", "SUBSCRIBE a", "KV.CREATE t"):
            assert connection.ask("MULTI") == "OK"
            assert "before MULTI or after EXEC" in connection.ask(command)
            assert connection.ask("EXEC").startswith("EXECABORT ")


def test_names_of_tables_are_looked_at_in_transactions(client, prefix):
    client.execute_command("KV.CREATE", prefix)
    client.hset(prefix, "k", "v")
    pipeline = client.pipeline().ttl(prefix).pttl(prefix).exists(prefix).type(prefix).expiretime(prefix)
    assert pipeline.execute() == [-1, -1, 1, "hash", -1]


@pytest.mark.timing
def test_hashes_are_replaced_at_once(client, prefix):
    """As programs do it."""
    for name in (prefix, f"{prefix}:h"):
        for fields in ({"a": "1", "b": "2"}, {"c": "3"}):
            pipeline = client.pipeline().delete(name).hset(name, mapping=fields).expire(name, 100)
            assert pipeline.set(f"{name}:time", "now").execute()[1:] == [len(fields), True, True]
            assert client.hgetall(name) == fields and client.ttl(name) == 100
    client.execute_command("KV.CREATE", f"{prefix}t")
    client.hset(f"{prefix}t", "a", "1")
    with pytest.raises(redis.ResponseError, match="before MULTI"):
        client.pipeline().delete(f"{prefix}t").hset(f"{prefix}t", "b", "2").execute()
    assert client.hgetall(f"{prefix}t") == {"a": "1"}


def test_a_transaction_fills_a_hash_field_by_field(client, prefix):
    name = f"{prefix}:h"
    pipeline = client.pipeline()
    for number in range(2_000):
        pipeline.hset(name, f"field{number}", "v" * 20)
    assert pipeline.expire(name, 100).execute() == [1] * 2_000 + [True]
    assert client.hlen(name) == 2_000 and client.ttl(name) > 0 and client.object("encoding", name) == "hashtable"


def test_counters_of_many_clients_lose_nothing(port, prefix):
    """With INCR, and with WATCH as its documentation has it."""
    async def count(worker):
        async with redis.asyncio.Redis(port=port, protocol=2 + worker % 2) as client:
            for _ in range(20):
                await client.incr(f"{prefix}:incr")
                async with client.pipeline() as pipeline:
                    while True:
                        try:
                            await pipeline.watch(f"{prefix}:watch")
                            value = int(await pipeline.get(f"{prefix}:watch") or 0)
                            pipeline.multi()
                            pipeline.set(f"{prefix}:watch", value + 1)
                            await pipeline.execute()
                            break
                        except redis.WatchError:
                            continue

    async def run():
        await asyncio.gather(*(count(worker) for worker in range(8)))

    asyncio.run(run())
    client = redis.Redis(port=port)
    assert client.mget(f"{prefix}:incr", f"{prefix}:watch") == [b"160", b"160"]


def test_a_default_pipeline_takes_effect_at_once(client, prefix):
    a, b = f"{prefix}:a", f"{prefix}:b"
    assert client.pipeline().set(a, 1).incr(a).mset({b: 5}).expire(b, 100).mget(a, b).execute() == [
        True, 2, True, True, ["2", "5"]]
    with pytest.raises(redis.ResponseError, match="at most 262144 commands and 160 MiB"):
        pipeline = client.pipeline()
        for value in [bytes(1 << 20)] * 161:
            pipeline.set(a, value)
        pipeline.execute()
    assert client.get(a) == "2"
    pipeline = client.pipeline()
    for number in range(5_000):
        pipeline.set(a, number)
    assert pipeline.execute() == [True] * 5_000
    pipeline = client.pipeline(transaction=False)
    for number in range(5_000):
        pipeline.set(a, number)
    assert pipeline.execute() == [True] * 5_000


def test_locks(client, prefix):
    """Of redis-py, but for their release, which is a script: as its documentation has it without one."""
    assert client.set(prefix, "token", nx=True, px=60_000)
    assert not client.set(prefix, "other", nx=True, px=60_000)
    assert client.transaction(
        lambda pipeline: pipeline.multi() or pipeline.delete(prefix), prefix) == [1]
    assert client.set(prefix, "other", nx=True, px=60_000)


# Programs


def test_cache_of_django(port, prefix):
    client = RedisCache(f"redis://127.0.0.1:{port}", {"KEY_PREFIX": prefix})
    client.set("a", {"x": [1, 2]}, timeout=100)
    assert client.get("a") == {"x": [1, 2]} and client.get("b", 7) == 7
    assert not client.add("a", 1) and client.add("n", 1) and client.incr("n", 4) == 5
    with pytest.raises(ValueError):
        client.incr("missing")
    assert client.set_many({"b": 1, "c": "two"}, timeout=100) == []
    assert client.get_many(["a", "b", "c", "d"]) == {"a": {"x": [1, 2]}, "b": 1, "c": "two"}
    assert client.touch("b", 50) and not client.touch("d") and client.has_key("c")
    client.set("short", 1, timeout=1)
    wait_for(lambda: client.get("short") is None, 5, "the end of a value")
    client.delete_many(["a", "b", "c"])
    assert client.get_many(["a", "b", "c"]) == {} and client.delete("n") and not client.delete("n")


def test_sessions_of_flask(port, prefix):
    application = flask.Flask(__name__)
    application.config.update(
        SECRET_KEY="x", SESSION_TYPE="redis", SESSION_KEY_PREFIX=f"{prefix}:",
        SESSION_REDIS=redis.Redis(port=port), PERMANENT_SESSION_LIFETIME=100)
    flask_session.Session(application)

    @application.get("/")
    def visit():
        flask.session["visits"] = flask.session.get("visits", 0) + 1
        return str(flask.session["visits"])

    @application.get("/leave")
    def leave():
        flask.session.clear()
        return ""

    first, second = application.test_client(), application.test_client()
    assert [first.get("/").text for _ in range(3)] == ["1", "2", "3"] and second.get("/").text == "1"
    client = redis.Redis(port=port)
    stored = client.keys(f"{prefix}:*")
    assert len(stored) == 2 and all(0 < client.ttl(name) <= 100 for name in stored)
    first.get("/leave")
    assert first.get("/").text == "1"


def test_cachelib(port, prefix):
    cache = cachelib.RedisCache(
        host="127.0.0.1", port=port, key_prefix=f"{prefix}:", default_timeout=100)
    assert cache.set("a", [1]) and cache.get("a") == [1] and not cache.add("a", 2)
    assert cache.set_many({"b": 1, "c": 2}) == ["b", "c"]
    assert cache.get_many("a", "b", "x") == [[1], 1, None]
    assert cache.inc("n") == 1 and cache.inc("n", 5) == 6 and cache.dec("n") == 5
    assert cache.has("a") and cache.delete("a") and not cache.has("a")
    assert cache.delete_many("b", "c") == ["b", "c"]
    assert cache.clear() and not cache.has("n")
