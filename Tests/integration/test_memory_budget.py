"""Daemons in a control group of 1 GiB survive commands that need more, and give their memory back."""

import contextlib
import os
import re
import socket
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import redis
from conftest import Cluster, is_alive, running, wait_for
from harness.skips import require_privileges

pytestmark = pytest.mark.fault

VALUE = b"v" * 1_000_000


def mebibytes(pid, field="RssAnon"):
    return int(re.search(rf"{field}:\s+(\d+)", Path(f"/proc/{pid}/status").read_text())[1]) >> 10


@contextlib.contextmanager
def limited(directory, name):
    """A cluster of one node, whose daemon `name` runs in a control group of 1 GiB; and that daemon's process id."""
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
        with running(Cluster(directory, "--nodes", "1", "--spares", "0", "--replicas", "1")) as cluster:
            cluster.kill(name)
            started = cluster.kvctl("playground", "start", name,
                                    preexec_fn=lambda: (group / "cgroup.procs").write_text(str(os.getpid())))
            assert started.returncode == 0, started.stderr
            yield cluster, cluster.pid(name)
    finally:
        wait_for(lambda: not (group / "cgroup.procs").read_text(), what="the end of the group's processes")
        group.rmdir()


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
