"""Bounds at the door, and settings that are wrong."""

import socket

import pytest
import redis

from admin_client import AdminClient
from conftest import run, wait_for

MEGABYTE = 1 << 20


def test_largest_record_is_kept(cluster):
    client = cluster.redis(timeout=30)
    client.execute_command("KV.CREATE", "large", "IFMISSING")
    key, value = b"k" * MEGABYTE, b"v" * MEGABYTE
    assert client.hset("large", key, value) == 1
    assert client.hget("large", key) == value
    assert client.hdel("large", key) == 1


@pytest.mark.parametrize("key, value", [
    (b"k", b"v" * (MEGABYTE + 1)), (b"k" * (MEGABYTE + 1), b"v")], ids=["value", "key"])
def test_over_the_limit_is_an_error_and_the_connection_goes_on(cluster, key, value):
    client = cluster.redis(timeout=30, single_connection_client=True)
    client.execute_command("KV.CREATE", "large", "IFMISSING")
    before = client.client_id()
    with pytest.raises(redis.ResponseError, match="TOOLARGE|at most"):
        client.hset("large", key, value)
    assert client.hset("large", "small", "x") in (0, 1)
    assert client.client_id() == before, "the connection was closed"


def test_long_keys_bound_shards(fresh_cluster):
    """Commands to a shard name both its bounds. A table with long ones can be moved and dropped."""
    cluster = fresh_cluster
    client = cluster.redis(timeout=30)
    client.execute_command("KV.CREATE", "beside")
    client.hset("beside", "k", "v")
    low, high = b"a" * 600_000, b"c" * 600_000
    client.execute_command("KV.CREATE", "long", "SPLIT", low, high)
    records = {letter * 600_000: letter for letter in (b"b", b"d", b"e", b"f")}
    for key, value in records.items():
        assert client.hset("long", key, value) == 1
    upper = max(shard["id"] for shard in cluster.json("shard", "list", "long")["shards"])
    moved = cluster.kvctl("shard", "move", upper, "--wait")
    assert moved.returncode == 0, moved
    assert {key: client.hget("long", key) for key in records} == records
    assert client.delete("long") == 1
    assert client.hget("beside", "k") == b"v"


def longest(last):
    """A key as long as it may be; such keys differ in the last byte."""
    return b"k" * (MEGABYTE - 1) + last


def listed(client, table):
    """The records of the table, one a page."""
    cursor, found = b"", {}
    while cursor is not None:
        cursor, fields = client.execute_command("KV.LIST", table, "LIMIT", 1, "CURSOR", cursor)
        found |= dict(zip(fields[0::3], fields[1::3]))
    return found


def create(client, *words):
    """Thousands of shards may take longer than a router waits: then it says that it does not know."""
    def is_made():
        try:
            return client.execute_command("KV.CREATE", *words)
        except redis.ResponseError as error:
            assert str(error).startswith("UNKNOWN"), error
            return None
    wait_for(is_made, 60, "the table")


@pytest.mark.fault
@pytest.mark.extended
def test_whatever_is_accepted_lives_a_whole_life(fresh_cluster):
    """Tables with as many shards, and as much of split points, as they may begin with, and the longest of
    names, keys and values: listed, cut, moved, copied to another node, read after the end of all daemons,
    and dropped."""
    cluster, client = fresh_cluster, fresh_cluster.redis(timeout=60)
    cluster.wait_until_risen()
    tables = {engine: engine.ljust(128, "x") for engine in ("LSM", "BTREE")}
    splits = [longest(last) for last in (b"b", b"d", b"f", b"h")]
    records = {longest(b"%c" % last): b"v" for last in b"abcdefgh"}
    records |= dict.fromkeys([b"a", longest(b"c"), b"z" * MEGABYTE], b"v" * MEGABYTE)
    for engine, table in tables.items():
        create(client, table, "ENGINE", engine, "IFMISSING", "SPLIT", *splits)
        for key, value in records.items():
            assert client.hset(table, key, value) == 1
    few = {b"%d" % number: b"v" for number in range(100)}
    create(client, "many", "PARTITION", "HASH", "VRANGES", 4096, "IFMISSING")
    client.hset("many", mapping=few)

    def check():
        # What differs would be megabytes to print.
        for table in tables.values():
            for found in (listed(client, table), dict(client.hscan_iter(table, count=1))):
                is_equal = found == records
                assert is_equal, (table, [(key[-1:], len(value)) for key, value in found.items()])
        assert client.hgetall("many") == few

    wait_for(lambda: client.hkeys(tables["LSM"]), what="the level at the router")
    check()
    with AdminClient(cluster.daemons["controller-1"]["rpc"]) as controller:
        for table in tables.values():
            # No command line holds such a key.
            cut = controller.call("split", table=table, at=longest(b"c").decode(), to="none")
            assert cut["ok"], cut
            operation = cut["result"]["operation"]["id"]
            watched = cluster.kvctl("ops", "watch", operation)
            assert watched.returncode == 0, watched
            upper = cluster.json("ops", "show", operation)["work"]["upper"]
            moved = cluster.kvctl("shard", "move", upper, "--wait")
            assert moved.returncode == 0, moved
    replaced = cluster.kvctl("replace", "node-1", "--wait")
    assert replaced.returncode == 0, replaced
    cluster.kill(*cluster.daemons)
    again = cluster.kvctl("playground", "up", "--detach")
    assert again.returncode == 0, again
    cluster.wait_until_healthy(60)
    check()
    # An answer larger than a frame.
    shards = cluster.json("shard", "list")["shards"]
    assert len(shards) == 2 * (len(splits) + 2) + 4096
    assert sum(one["start"] == longest(b"c").decode() for one in shards) == 2
    assert client.delete(*tables.values(), "many") == 3
    wait_for(lambda: not cluster.json("table", "list")["tables"], 60, "the end of the tables")


def fill_beside_long_keys(cluster, records, *form):
    """The table `many`: beside the longest keys each look into an engine's files takes about a millisecond."""
    client = cluster.redis(timeout=60)
    cluster.wait_until_risen()
    create(client, "long", "IFMISSING", "SPLIT", *(longest(last) for last in (b"b", b"d", b"f", b"h")))
    for last in b"abcdefgh":
        client.hset("long", longest(b"%c" % last), b"v")
    create(client, "many", *form, "IFMISSING")
    for start in range(0, len(records), 1_000):
        client.hset("many", mapping=dict(list(records.items())[start:start + 1_000]))
    # What was written lately is in memory.
    cluster.down()
    cluster.up()
    cluster.wait_until_healthy(60)
    return client


@pytest.mark.fault
@pytest.mark.extended
def test_a_table_of_thousands_of_ranges_is_served_beside_long_keys(fresh_cluster):
    few = {b"%d" % number: b"v" for number in range(100)}
    client = fill_beside_long_keys(fresh_cluster, few, "PARTITION", "HASH", "VRANGES", 4096)
    for _ in range(3):
        assert client.hgetall("many") == few
        assert client.hlen("many") == len(few)
    # More than a turn has time for: what is read later keeps its place.
    pipeline = client.pipeline(transaction=False)
    for value in (b"1", b"2", b"3"):
        pipeline.hmget("many", list(few)).hset("many", mapping=dict.fromkeys(few, value))
    assert pipeline.execute()[0::2] == [[value] * len(few) for value in (b"v", b"1", b"2")]


@pytest.mark.long
@pytest.mark.fault
@pytest.mark.parametrize("command, form", [("HMGET", ()), ("HDEL", ()), ("HMGET", ("CONSISTENCY", "QUORUM"))])
@pytest.mark.timing
def test_thousands_of_slow_looks_cost_no_leader(fresh_cluster, command, form):
    records = {b"%d" % number: b"v" for number in range(20_000)}
    client = fill_beside_long_keys(fresh_cluster, records, *form)
    terms = [group["term"] for group in fresh_cluster.groups()]
    try:
        client.execute_command(command, "many", *records)
    except redis.ResponseError as error:
        assert "no answer after" in str(error), "it may take longer than a router waits"
    assert [group["term"] for group in fresh_cluster.groups()] == terms


@pytest.mark.parametrize("words, reason", [
    (["SPLIT", *range(10_000, 14_096)], "TOOLARGE.*at most 4096 shards"),
    (["SPLIT", *(bytes([last]) * MEGABYTE for last in b"abcd"), "e"], "TOOLARGE.*at most 4194304"),
    (["SPLIT", b"a" * (MEGABYTE + 1)], "TOOLARGE.*at most 1048576"),
    (["PARTITION", "HASH", "VRANGES", 4097], "4096")], ids=["splits", "bytes", "key", "ranges"])
def test_tables_above_a_bound_are_refused_by_name(cluster, words, reason):
    client = cluster.redis(timeout=30)
    with pytest.raises(redis.ResponseError, match=reason):
        client.execute_command("KV.CREATE", "above", *words)
    assert not client.exists("above")


@pytest.mark.parametrize("name", ["_system", "with space", "x" * 129, ""])
def test_table_names_are_checked(cluster, name):
    with pytest.raises(redis.ResponseError, match="table name"):
        cluster.redis().execute_command("KV.CREATE", name)


def test_malformed_commands_end_the_connection_only(cluster):
    for bytes_ in (b"*1\r\n$99999999999\r\n", b"*-5\r\n\x00\xff", b"*1000000000\r\n$1\r\n"):
        with socket.create_connection(("127.0.0.1", cluster.resp_port), timeout=10) as raw:
            raw.sendall(bytes_)
            raw.shutdown(socket.SHUT_WR)
            while raw.recv(4096):
                pass
    assert cluster.redis().ping()


DAEMONS = {
    "kvnode": ("rpc", ["--name", "n", "--data", "/nowhere", "--controllers", "127.0.0.1:1"]),
    "kvrouter": ("resp", ["--name", "r", "--controllers", "127.0.0.1:1"]),
    "kvcontrollerd": ("rpc", ["--name", "c", "--data", "/nowhere"]),
}


@pytest.mark.parametrize("program", DAEMONS)
@pytest.mark.parametrize("line, reason", [
    ("{listener} = nonsense", "host:port"), ("no-such-setting = 1", "unknown setting")])
def test_bad_configuration_exits_78_with_file_and_line(tmp_path, program, line, reason):
    listener, _ = DAEMONS[program]
    file = tmp_path / "bad.ini"
    file.write_text("# a comment\n[listen]\n" + line.format(listener=listener) + "\n")
    result = run(program, "--config", file)
    assert result.returncode == 78, result.stderr
    assert f"{file}:3" in result.stderr and reason in result.stderr


@pytest.mark.parametrize("program", DAEMONS)
def test_check_config(tmp_path, program):
    _, flags = DAEMONS[program]
    good = run(program, *flags, "--check-config")
    assert good.returncode == 0, good.stderr
    assert "listen" in good.stdout
    bad = run(program, *flags, "--listen-admin", "nowhere", "--check-config")
    assert bad.returncode == 78 and "--listen-admin" in bad.stderr


@pytest.mark.parametrize("program", DAEMONS)
def test_unknown_flag_is_a_usage_error(program):
    result = run(program, "--lissen-admin", "127.0.0.1:1")
    assert result.returncode == 2 and "--listen-admin" in result.stderr
