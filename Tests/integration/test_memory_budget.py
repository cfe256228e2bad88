"""Daemons in a control group of 1 GiB survive commands that need more, and give their memory back.

RANGEKEEPER_SEED (1) draws other commands.
"""

import contextlib
import os
import random
import re
import socket
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import redis
from conftest import Cluster, is_alive, running, wait_for
from harness.skips import require_privileges
from test_metrics import value

pytestmark = pytest.mark.fault

SEED = int(os.environ.get("RANGEKEEPER_SEED", "1"))
VALUE = b"v" * 1_000_000


def mebibytes(pid, field="RssAnon"):
    return int(re.search(rf"{field}:\s+(\d+)", Path(f"/proc/{pid}/status").read_text())[1]) >> 10


@contextlib.contextmanager
def control_group(name):
    """A control group of 1 GiB; and a function that moves the calling process into it."""
    require_privileges()
    groups = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
    if "memory" in groups:
        parent, limit = Path(f"/sys/fs/cgroup/memory{groups['memory']}"), "memory.limit_in_bytes"
    else:
        # In version 2, only the root can have both processes and limited subgroups.
        parent, limit = Path("/sys/fs/cgroup"), "memory.max"
    group = parent / f"rangekeeper-test-{os.getpid()}-{name}"
    group.mkdir()
    try:
        (group / limit).write_text(str(1 << 30))
        yield lambda: (group / "cgroup.procs").write_text(str(os.getpid()))
    finally:
        wait_for(lambda: not (group / "cgroup.procs").read_text(), what="the end of the group's processes")
        group.rmdir()


@contextlib.contextmanager
def limited(directory, *names, flags=("--nodes", "1", "--replicas", "1")):
    """A cluster whose daemons `names` each run in a control group of 1 GiB; and their process ids."""
    with contextlib.ExitStack() as stack:
        joins = [stack.enter_context(control_group(name)) for name in names]
        cluster = stack.enter_context(running(Cluster(directory, "--spares", "0", *flags)))
        for name, join in zip(names, joins):
            cluster.kill(name)
            started = cluster.kvctl("playground", "start", name, preexec_fn=join)
            assert started.returncode == 0, started.stderr
        yield cluster, *map(cluster.pid, names)


def connect(cluster, database):
    client = cluster.redis(timeout=120, db=database)
    wait_for(lambda: client.set("first", 1), what="the database")
    return client


def test_a_node_runs_large_transactions_and_refuses_larger_scripts(tmp_path):
    with limited(tmp_path / "cluster", "node-1") as (cluster, pid):
        clients = [connect(cluster, database) for database in (1, 2, 3)]

        def transact(client):
            transaction = client.pipeline()
            for number in range(150):
                transaction.set(f"key{number}", VALUE)
            return transaction.execute()

        with ThreadPoolExecutor() as pool:
            assert list(pool.map(transact, clients)) == [[True] * 150] * 3

            def overflow(client):
                with pytest.raises(redis.ResponseError, match="program.memory"):
                    client.eval("local t = {} for i = 1, 1e8 do t[i] = {i} end", 0)

            list(pool.map(overflow, clients))
        writes_and_returns = """local reply = {}
            for i = 1, 150 do redis.call('set', 'other' .. i, ARGV[1]) reply[i] = ARGV[1] end
            return reply"""
        with contextlib.suppress(redis.ResponseError):
            clients[0].eval(writes_and_returns, 0, VALUE)
        assert clients[0].eval(writes_and_returns.replace("150", "60"), 0, VALUE) == [VALUE] * 60
        assert is_alive(pid)
        wait_for(lambda: mebibytes(pid) < 250, what="the return of the memory")


def test_a_router_outlasts_clients_that_do_not_read_or_finish(tmp_path):
    with limited(tmp_path / "cluster", "router-1") as (cluster, pid), contextlib.ExitStack() as sockets:
        client = connect(cluster, 1)
        for _ in range(10):
            client.rpush("list", *[VALUE[:100_000]] * 100)
        host, port = cluster.info["routers"][0]["resp"].rsplit(":", 1)

        def send(request):
            connection = sockets.enter_context(socket.create_connection((host, int(port)), timeout=60))
            # The router may disconnect it meanwhile.
            with contextlib.suppress(ConnectionError):
                connection.sendall(b"SELECT 1\r\n" + request)
            return connection

        readers = [send(b"LRANGE list 0 -1\r\n") for _ in range(12)]
        for reader in readers:
            # Its reply or its refusal has begun to arrive.
            with contextlib.suppress(ConnectionError):
                assert reader.recv(5, socket.MSG_WAITALL) == b"+OK\r\n"
                reader.recv(1)
            assert client.get("first") == b"1"
        assert mebibytes(pid, "VmHWM") > 300
        for _ in range(10):
            send(b"*70\r\n$5\r\nRPUSH\r\n" + (b"$1000000\r\n" + VALUE + b"\r\n") * 60)
        assert len(client.lrange("list", 0, -1)) == 1_000
        assert mebibytes(pid, "VmHWM") < 800
        sockets.close()
        wait_for(lambda: mebibytes(pid) < 60, what="the return of the memory")


def test_replies_that_a_client_has_read_no_longer_count(tmp_path):
    """Pipelined transactions return more than the router's whole budget, 10 MB at a time."""
    with limited(tmp_path / "cluster", "router-1") as (cluster, _):
        client = connect(cluster, 1)
        client.rpush("list", *[VALUE] * 5)
        connection = client.connection_pool.make_connection()
        transaction = [("MULTI",), ("LRANGE", "list", 0, -1), ("LRANGE", "list", 0, -1), ("EXEC",)]
        connection.send_packed_command(connection.pack_commands(transaction * 70))
        for _ in range(70):
            assert [connection.read_response() for _ in transaction][-1] == [[VALUE] * 5] * 2


def test_no_sequence_of_large_commands_kills_a_daemon(tmp_path):
    """Many groups take large commands while one of their followers is down."""
    names, tables = ("node-1", "node-2", "router-1"), ("lsm", "btree")
    with limited(tmp_path / "cluster", *names, flags=("--nodes", "3", "--groups", "24")) as (cluster, *pids):
        cluster.wait_until_healthy()
        for command in [("database", "create", 1, "--sharded", "--shards", 24),
                        *[("table", "create", engine, "--engine", engine) for engine in tables]]:
            created = cluster.kvctl(*command)
            assert created.returncode == 0, created.stderr
        clients = [connect(cluster, database) for database in range(5)]
        cluster.keep_away("node-3")

        def write(client, keys, transaction=False):
            pipeline = client.pipeline(transaction=transaction)
            for key in keys:
                pipeline.set(key, VALUE)
            return pipeline.execute()

        # More than the node may retain for the follower, but less than `log.retain` in each group.
        for first in range(0, 240, 20):
            wait_for(lambda first=first: write(clients[1], range(first, first + 20)), what="the first writes")

        def draw(choices):
            """Returns a command, as a function without arguments."""
            count, client, table = choices.choice((4, 30, 120)), choices.choice(clients[2:]), choices.choice(tables)
            keys = choices.sample(range(240), count)
            return choices.choice([
                lambda: write(clients[1], keys),
                lambda: write(client, keys, transaction=True),
                lambda: clients[0].hset(table, mapping=dict.fromkeys(keys[:60], VALUE)),
                lambda: clients[0].hmget(table, keys[:60]),
                lambda: client.eval("""local reply = {}
                    for i = 1, tonumber(ARGV[2]) do redis.call('set', i, ARGV[1]) reply[i] = ARGV[1] end
                    return reply""", 0, VALUE, count),
                lambda: client.eval("local t = {} for i = 1, 1e8 do t[i] = {i} end", 0),
            ])

        def run_sequence(number):
            choices = random.Random(f"{SEED}/{number}")
            while time.monotonic() < end:
                # A command may be refused, and its client disconnected.
                with contextlib.suppress(redis.ResponseError, redis.ConnectionError):
                    draw(choices)()

        end = time.monotonic() + 12
        with ThreadPoolExecutor() as pool:
            list(pool.map(run_sequence, range(4)))
        assert [name for name, pid in zip(names, pids) if not is_alive(pid)] == [], f"seed {SEED}"
        wait_for(lambda: write(clients[1], range(24)), what="writes after the load")
        for name in names[:2]:
            wait_for(lambda name=name: value(cluster.daemons[name], "kvnode_retained_log_bytes") < 160 << 20,
                     what="the release of log entries")
