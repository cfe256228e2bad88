"""What Redis's own tools and its client libraries ask of a router unasked: redis-cli and its modes, redis-benchmark,
redis-py. See docs/develop/redis-protocol.md."""

import asyncio
import fcntl
import itertools
import os
import pty
import re
import select
import shutil
import socket
import struct
import subprocess
import termios
import time

import pytest
import redis
from conftest import wait_for
from fake_cluster import FakeCluster
from redis.backoff import NoBackoff
from redis.cache import CacheConfig
from redis.retry import Retry
from test_redis_protocol import cli, error_of, needs_cli
from test_router import Router

names = itertools.count()


@pytest.fixture(params=[2, 3], ids=["RESP2", "RESP3"])
def client(cluster, request):
    with redis.Redis(port=cluster.resp_port, protocol=request.param, socket_timeout=20,
                     decode_responses=True, retry=Retry(NoBackoff(), 0)) as connection:
        yield connection


@pytest.fixture
def table(cluster):
    """One with three records, of ten bytes each."""
    name = f"tools{next(names)}"
    client = cluster.redis()
    client.execute_command("KV.CREATE", name)
    client.hset(name, mapping={f"key{number}": "sixsix" for number in range(3)})
    yield name
    client.delete(name)


def ask(port, text):
    """All that comes for these commands, and QUIT behind them."""
    with socket.create_connection(("127.0.0.1", port), timeout=20) as connection:
        connection.sendall(text.replace("\n", "\r\n").encode() + b"\r\nQUIT\r\n")
        received = b""
        while piece := connection.recv(4096):
            received += piece
    return received.decode()


# redis-cli


def on_terminal(port, *arguments, typed=b"", until):
    """What redis-cli prints to a terminal, as far as what matches `until`."""
    own, other = pty.openpty()
    fcntl.ioctl(own, termios.TIOCSWINSZ, struct.pack("HHHH", 40, 200, 0, 0))
    process = subprocess.Popen(
        ["redis-cli", "-p", str(port), *arguments], stdin=other, stdout=other, stderr=other,
        env=os.environ | {"TERM": "xterm"})
    os.close(other)
    shown, end = b"", time.monotonic() + 20
    try:
        while not re.search(until, shown):
            assert select.select([own], [], [], max(0, end - time.monotonic()))[0], shown
            shown += os.read(own, 4096)
            if typed and b"> " in shown:
                os.write(own, typed)
                typed = b""
    finally:
        process.kill()
        process.wait()
        os.close(own)
    return shown


@needs_cli
def test_redis_cli_starts_and_hints(cluster):
    shown = on_terminal(cluster.resp_port, typed=b"HSET ", until=rb"table key value \[key value")
    assert b"rror" not in shown and b"nknown" not in shown


@needs_cli
def test_redis_cli_shows_figures(cluster, table):
    shown = on_terminal(
        cluster.resp_port, "--stat", "-i", "0.1",
        until=rb"(\d+ +\d+\.\d+[KMG] +\d+ +0 +\d+ \(\+\d+\) +\d+\s+){2}")
    assert b"rror" not in shown


@needs_cli
def test_redis_cli_finds_large_tables(cluster, table):
    shown = cli(cluster, "--bigkeys")
    assert re.search(r"Biggest +hash found .* has \d+ fields", shown), shown
    for options in (["--memkeys"], ["--memkeys", "--memkeys-samples", "0"]):
        shown = cli(cluster, *options)
        assert re.search(r"Biggest +hash found .* has \d+ bytes", shown), shown


@needs_cli
def test_redis_cli_says_that_there_are_no_hot_keys(cluster, table):
    result = subprocess.run(
        ["redis-cli", "-p", str(cluster.resp_port), "--hotkeys"], check=False, capture_output=True,
        text=True, timeout=20)
    assert result.returncode == 1 and "LFU maxmemory policy is not selected" in result.stderr


@needs_cli
def test_other_modes_of_redis_cli(cluster, table):
    least, most, mean, count = cli(cluster, "--latency").split()
    assert int(least) <= float(mean) <= int(most) and int(count) > 10
    assert table in cli(cluster, "--scan").split()
    assert cli(cluster, "-3", "-c", "PING") == "PONG\n"
    shown = cli(cluster, "--pipe", input="PING\r\nPING\r\n")
    assert "errors: 0, replies: 2" in shown
    shown = cli(cluster, input="help client kill\nhelp dbsize\nhelp @cluster\n")
    assert "[ID id [id ...]]" in shown and "CLUSTER" in shown and "(null)" not in shown


@pytest.mark.skipif(shutil.which("redis-benchmark") is None, reason="redis-tools is missing")
def test_redis_benchmark_reads_its_settings(cluster):
    result = subprocess.run(
        ["redis-benchmark", "-p", str(cluster.resp_port), "-n", "100", "-c", "2", "PING"],
        check=False, capture_output=True, text=True, timeout=60)
    assert 'host configuration "appendonly": yes' in result.stdout
    assert "WARN" not in result.stdout + result.stderr


# Libraries


def test_redis_py_reads_every_answer(client, table):
    """The parsers of libraries fail over answers of another form."""
    assert client.client_info()["resp"] == str(client.connection_pool.connection_kwargs["protocol"])
    assert client.client_list()[0]["flags"] == "N"
    assert client.client_trackinginfo()
    assert client.command()["hset"]["first_key_pos"] == 1
    assert client.command()["client"]["subcommands"]
    assert client.command_getkeys("HSET", table, "a", "1") == [table]
    assert client.config_get("slowlog*")["slowlog-max-len"] == "128"
    assert client.object("encoding", table) == "hashtable" and client.object("refcount", table) == 1
    assert client.object("encoding", "never") is None
    assert client.memory_stats()["total.allocated"] > 0
    assert client.slowlog_len() >= len(client.slowlog_get(3)) and client.latency_latest() == []
    assert client.role()[0] == "master" and client.acl_whoami() == "default"
    assert client.module_list() == []
    info = client.info("all")
    assert info["loading"] == 0 and info["maxmemory_policy"] == "noeviction"
    assert info["total_net_input_bytes"] > 0 and info["used_cpu_user"] >= 0
    assert info["cmdstat_role"]["calls"] > 0 and "cmdstat_other" not in info and info["cluster_enabled"] == 0
    assert len(info["run_id"]) == 40 and "cmdstat_role" not in client.info()


def test_asyncio_connects(cluster):
    async def run():
        async with redis.asyncio.Redis(port=cluster.resp_port, client_name="me") as client:
            return await client.ping() and await client.client_getname()

    assert asyncio.run(run()) in ("me", b"me")


def test_clients_of_redis_clusters_hear_that_this_is_none(cluster):
    start = time.monotonic()
    with pytest.raises(redis.exceptions.RedisClusterException):
        redis.RedisCluster(host="127.0.0.1", port=cluster.resp_port)
    assert time.monotonic() - start < 10
    for command in ("CLUSTER SLOTS", "CLUSTER INFO", "READONLY", "READWRITE", "ASKING"):
        answer = ask(cluster.resp_port, command)
        assert answer == "-ERR This instance has cluster support disabled\r\n+OK\r\n", command


def test_no_client_keeps_copies(cluster, client):
    """Nobody tells it what others change."""
    with pytest.raises(redis.RedisError, match="not supported"):
        redis.Redis(port=cluster.resp_port, protocol=3, cache_config=CacheConfig(),
                    retry=Retry(NoBackoff(), 0)).ping()
    assert "not supported" in error_of(lambda: client.client_tracking_on())
    assert client.client_tracking_off()


def test_maintenance_notifications_are_refused_as_by_redis(cluster):
    answer = ask(cluster.resp_port, "CLIENT MAINT_NOTIFICATIONS ON")
    assert answer.startswith("-ERR unknown subcommand 'MAINT_NOTIFICATIONS'. Try CLIENT HELP.")


def test_greetings_change_nothing_unless_they_are_right(cluster):
    answer = ask(cluster.resp_port, "HELLO 3 SETNAME me COLOR red\nHGET never k\nCLIENT GETNAME")
    assert answer == "-ERR Syntax error in HELLO option 'COLOR'\r\n$-1\r\n$-1\r\n+OK\r\n"
    answer = ask(cluster.resp_port, "HELLO three\nHELLO 5\nHELLO 3 AUTH me")
    assert [line.split()[0] for line in answer.splitlines()] == ["-ERR", "-NOPROTO", "-ERR", "+OK"]
    answer = ask(cluster.resp_port, "HELLO 3 AUTH default x SETNAME me\nCLIENT GETNAME")
    assert answer.startswith("%7") and answer.endswith("$2\r\nme\r\n+OK\r\n")
    # Without a password any is right, for those that were told to say a user.
    assert ask(cluster.resp_port, "AUTH default x") == "+OK\r\n+OK\r\n"


# Connections


def test_only_what_is_asked_for_is_not_answered(cluster):
    port, table = cluster.resp_port, f"tools{next(names)}"
    cluster.redis().execute_command("KV.CREATE", table)
    # Each: a write to a table, a read of a missing one, a barrier, what the router answers itself.
    for command in (f"HSET {table} a 1", "HGET never a", f"HLEN {table}", "PING", "nonsense"):
        answer = ask(port, f"PING\nCLIENT REPLY SKIP\n{command}\nECHO 1\nHGET {table} a")
        assert answer == "+PONG\r\n$1\r\n1\r\n$1\r\n1\r\n+OK\r\n", command
        answer = ask(port, f"PING\nCLIENT REPLY OFF\n{command}\nPING\nCLIENT REPLY SKIP\n"
                           f"HSET {table} a 1\nCLIENT REPLY ON\nHGET {table} a")
        assert answer == "+PONG\r\n+OK\r\n$1\r\n1\r\n+OK\r\n", command
    assert ask(port, "CLIENT REPLY OFF\nPING") == ""
    assert ask(port, "CLIENT REPLY OFF\nRESET") == "+RESET\r\n+OK\r\n"
    cluster.redis().delete(table)


def test_connections_are_ended(cluster, client):
    def connect():
        connection = socket.create_connection(("127.0.0.1", cluster.resp_port), timeout=10)
        connection.sendall(b"CLIENT ID\r\n")
        number = int(connection.recv(100)[1:])
        host, port = connection.getsockname()
        return connection, number, f"{host}:{port}"

    for options in (["ID"], ["ADDR"], []):
        connection, number, address = connect()
        with connection:
            named = [*options, number if options == ["ID"] else address]
            assert client.execute_command("CLIENT", "KILL", *named) in (1, "OK")
            assert connection.recv(100) == b""
            wait_for(lambda ended=str(number): ended not in [
                entry["id"] for entry in client.client_list()], what="the end of the connection")
    assert client.execute_command("CLIENT", "KILL", "ID", 1 << 40) == 0
    assert "No such client" in error_of(lambda: client.client_kill("127.0.0.1:1"))
    with connect()[0] as connection:
        connection.sendall(b"CLIENT ID\r\n")
        number = int(connection.recv(100)[1:])
        connection.sendall(b"CLIENT KILL ID %d SKIPME no\r\nPING\r\n" % number)
        received = b""
        while piece := connection.recv(100):
            received += piece
        assert received == b":1\r\n"


# Tables


def test_the_room_of_a_table_is_estimated(client, table):
    assert client.memory_usage(table) == 30 and client.memory_usage("never") is None
    client.hset(table, mapping={f"more{number}": "sixsix" for number in range(97)})
    exact = sum(len(key) + len(value) for key, value in client.hgetall(table).items())
    for samples in (0, 100):
        assert client.memory_usage(table, samples=samples) == exact
    for samples in (1, 5, 99):
        assert 0.8 * exact < client.memory_usage(table, samples=samples) < 1.2 * exact
    assert "syntax" in error_of(lambda: client.memory_usage(table, samples=-1))


def test_wait_tells_on_how_many_replicas_every_write_is(client, table):
    def replicas(name):
        description = client.execute_command("KV.DESCRIBE", name)
        if isinstance(description, list):
            description = dict(zip(description[0::2], description[1::2]))
        return description["replicas"]

    wanted = min(replicas(name) for name in client.execute_command("KV.TABLES")) // 2
    client.hset(table, "key0", "seven77")
    assert client.wait(5, 60_000) == wanted
    assert client.execute_command("WAITAOF", 1, 1, 0) == [1, wanted]


def test_the_wait_for_a_new_table_is_a_part_of_a_command(tmp_path):
    fake = FakeCluster()
    create = fake.add_table
    fake.add_table = lambda *arguments: (time.sleep(0.2), create(*arguments))[1]
    router = Router(fake, tmp_path / "router.log", "--slow-request=1us")
    try:
        client = router.redis()
        client.execute_command("KV.CREATE", "fresh")
        assert [entry["duration"] >= 200_000 for entry in client.slowlog_get()] == [True]
    finally:
        router.stop()
        fake.close()


def test_slow_commands_are_listed(tmp_path):
    fake = FakeCluster(tables=["t"])
    router = Router(fake, tmp_path / "router.log", "--slow-request=1us")
    try:
        client = router.redis(client_name="me", decode_responses=True)
        client.hset("t", "k", "v")
        client.hget("t", "k")
        entries = client.slowlog_get()
        assert [entry["command"] for entry in entries] == [b"hget t k", b"hset t k"]
        assert entries[0]["id"] == entries[1]["id"] + 1 and entries[0]["client_name"] == b"me"
        assert entries[0]["duration"] > 0 and abs(entries[0]["start_time"] - time.time()) < 60
        assert len(client.slowlog_get(1)) == 1 and client.slowlog_len() == 2
        assert client.config_get("slowlog-log-slower-than") == {"slowlog-log-slower-than": "1"}
        histogram = client.execute_command("LATENCY", "HISTOGRAM", "get")
        assert "get" in histogram and "put" not in histogram
        assert client.slowlog_reset() and client.slowlog_len() == 0
    finally:
        router.stop()
        fake.close()
