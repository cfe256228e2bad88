"""`kvctl table swap` under load, with a router that misses it, and together with backups."""

import contextlib
import itertools
import json
import socket
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis
from conftest import wait_for
from test_data_backup import BackedUp, text
from test_router import Router

KINDS = {
    "range": ["--split", "m"],
    "acks": ["--acks", "leader", "--partition", "hash", "--vranges", "4"],
    "quorum": ["--consistency", "quorum", "--vranges", "4"],
}


def succeed(cluster, *words):
    result = cluster.kvctl(*words)
    assert result.returncode == 0, f"{words}: {result.stdout}{result.stderr}\n{cluster.kvctl('cluster', 'why').stdout}"
    return result


def create_pair(cluster, name, flags=()):
    """Fields `a` and `z` of each table say which one it is."""
    cluster.wait_until_risen()
    names = (name, f"{name}-copy")
    with cluster.redis() as client:
        for table, mark in zip(names, ("old", "new"), strict=True):
            succeed(cluster, "table", "create", table, *flags)
            client.hset(table, mapping={"a": mark, "z": mark})
    return names


class Relay:
    """Forwards connections to a local port while `is_open` is set, and delays their bytes otherwise."""

    def __init__(self, target):
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.port = self.listener.getsockname()[1]
        self.is_open = threading.Event()
        self.is_open.set()
        threading.Thread(target=self._accept, args=(target,), daemon=True).start()

    def _accept(self, target):
        with contextlib.suppress(OSError):
            while True:
                ends = (self.listener.accept()[0], socket.create_connection(("127.0.0.1", target)))
                for direction in (ends, ends[::-1]):
                    threading.Thread(target=self._forward, args=direction, daemon=True).start()

    def _forward(self, source, sink):
        with contextlib.suppress(OSError), source:
            while data := source.recv(65536):
                self.is_open.wait()
                sink.sendall(data)
            sink.shutdown(socket.SHUT_WR)


@pytest.fixture
def relayed(cluster, tmp_path):
    """A second router, and its link to the controller."""
    relay = Relay(int(cluster.daemons["controller-1"]["rpc"].rpartition(":")[2]))
    router = Router(relay, tmp_path / "router.log")
    yield router, relay.is_open
    relay.is_open.set()
    router.process.kill()
    router.process.wait()
    relay.listener.close()


def test_clients_switch_once_without_errors_or_lost_writes(cluster):
    live, copy = create_pair(cluster, "load", KINDS["range"])
    stop, seen_new = threading.Event(), threading.Event()
    # For each writer: (field, the table seen before the write, the table seen after it).
    logs = {prefix: [] for prefix in "bx"}

    def look(client, field):
        must_be_new = seen_new.is_set()
        mark = client.hget(live, field)
        assert mark == b"new" or (mark == b"old" and not must_be_new)
        if mark == b"new":
            seen_new.set()
        return mark

    def write(prefix):
        with cluster.redis() as client:
            for number in itertools.count():
                is_last = stop.is_set()
                before, field = look(client, "a"), f"{prefix}{number}".encode()
                client.hset(live, field, 1)
                logs[prefix].append((field, before, look(client, "z")))
                if is_last:
                    return

    def list_all():
        with cluster.redis() as client:
            while not stop.is_set():
                records = client.hgetall(live)
                assert records[b"a"] == records[b"z"]

    with ThreadPoolExecutor(3) as pool:
        clients = [pool.submit(write, prefix) for prefix in logs] + [pool.submit(list_all)]
        try:
            wait_for(lambda: all(logs.values()), what="writes")
            succeed(cluster, "table", "swap", live, copy)
        finally:
            stop.set()
        for client in clients:
            client.result()
    with cluster.redis() as client:
        tables = {b"new": client.hgetall(live), b"old": client.hgetall(copy)}
    for log in logs.values():
        assert (log[0][1], log[-1][1]) == (b"old", b"new")
        for field, before, after in log:
            holders = {mark for mark, records in tables.items() if field in records}
            assert holders and holders <= {before, after}, field
            assert len(holders) == 1, field


def test_a_plan_applies_once_and_the_swap_can_be_undone(cluster, tmp_path):
    live, copy = create_pair(cluster, "plan")
    plan = tmp_path / "plan.json"
    with cluster.redis() as client:
        client.set("plain", 1)
        plan.write_text(succeed(cluster, "table", "swap", live, copy, "--dry-run", "-o", "json").stdout)
        assert client.hget(live, "a") == b"old"
        operation = json.loads(succeed(cluster, "ops", "apply", plan, "--wait", "-o", "json").stdout)
        assert (operation["kind"], operation["tables"]) == ("swapTables", [live, copy])
        assert cluster.kvctl("ops", "apply", plan).returncode != 0
        assert client.hget(live, "a") == b"new"
        succeed(cluster, *operation["undo"].split()[1:])
        assert client.hget(live, "a") == b"old"
        assert cluster.json("audit", "list")["commands"][-1]["verb"] == "table.swap"

        # A drop frees the table's present name, and only that.
        succeed(cluster, "table", "swap", live, copy)
        succeed(cluster, "table", "drop", copy, "--yes")
        assert (client.type(live), client.type(copy)) == (b"hash", b"none")
        assert client.set(copy, 1)
        with pytest.raises(redis.ResponseError, match="WRONGTYPE"):
            client.set(live, 1)


@pytest.mark.extended
def test_a_router_without_the_new_map_does_not_reach_the_old_table(cluster, relayed):
    router, link = relayed
    live, copy = create_pair(cluster, "stale", KINDS["quorum"])
    with router.redis() as stale, cluster.redis() as client:
        wait_for(lambda: stale.hset(live, "a", "old") == 0, what="a write through the second router")
        link.clear()
        succeed(cluster, "table", "swap", live, copy)
        assert client.hget(live, "a") == b"new"
        for command in (["HGET", live, "a"], ["HSET", live, "z", "late"]):
            with pytest.raises(redis.ResponseError):
                stale.execute_command(*command)
        link.set()
        assert wait_for(lambda: stale.hget(live, "a")) == b"new"
        assert client.hgetall(copy) == {b"a": b"old", b"z": b"old"}


@pytest.mark.extended
def test_shards_move_before_and_after_a_swap(cluster):
    live, copy = create_pair(cluster, "moved")
    succeed(cluster, "split", live, "--at", "m", "--wait")
    succeed(cluster, "table", "swap", live, copy)
    succeed(cluster, "shard", "merge", str(cluster.json("table", "describe", copy)["shards"][0]["id"]), "--wait")
    succeed(cluster, "split", live, "--at", "m", "--wait")
    with cluster.redis() as client:
        assert (client.hvals(live), client.hvals(copy)) == ([b"new"] * 2, [b"old"] * 2)


@pytest.mark.extended
def test_more_shards_than_one_transaction_holds(cluster):
    live, copy = create_pair(cluster, "wide", ["--partition", "hash", "--vranges", "2100"])
    succeed(cluster, "table", "swap", live, copy)
    with cluster.redis() as client:
        assert (client.hvals(live), client.hvals(copy)) == ([b"new"] * 2, [b"old"] * 2)


@pytest.mark.extended
@pytest.mark.fault
def test_restores_follow_the_names(tmp_path):
    cluster = BackedUp(tmp_path / "cluster", "--spares", "0")
    second = BackedUp(tmp_path / "second", "--spares", "0", data=cluster.data)

    def write(value):
        with cluster.redis() as client:
            client.set("plain", value)
            client.hset("t", value, 1)
        moment = int(time.time() * 1000) + 1
        cluster.store_everything("t")
        return text(moment)

    try:
        cluster.up()
        cluster.redis().execute_command("KV.CREATE", "t")
        good, bad = write("good"), write("bad")
        cluster.work("table", "restore", "t", "--at", good, "--as", "copy", "--wait")
        cluster.work("table", "swap", "t", "copy")
        later = write("later")
        for moment, name in ((bad, "bad"), (later, "later")):
            cluster.work("table", "restore", "t", "--at", moment, "--as", name, "--wait")
            assert cluster.records(name).keys() == {b"good", name.encode()}
        cluster.store_everything("t")
        cluster.down("--wipe", "--yes")
        second.up()
        second.work("backup", "restore", "--from", cluster.metadata)
        assert second.records("t").keys() == {b"good", b"later"}
        assert second.records("copy").keys() == {b"good", b"bad"}
    finally:
        for one in (cluster, second):
            one.kvctl("playground", "down")


@pytest.mark.extended
def test_pipelines_and_transactions_across_many_swaps(cluster):
    names = create_pair(cluster, "many", KINDS["acks"])
    stop = threading.Event()

    def write(table, field, is_transaction):
        count = 0
        with cluster.redis() as client:
            while not count or not stop.is_set():
                pipeline = client.pipeline(transaction=is_transaction)
                for _ in range(20):
                    count += 1
                    pipeline.hset(table, field, count)
                    if not is_transaction:
                        pipeline.hincrby(table, f"{field}-sum")
                pipeline.execute()
        return count

    with ThreadPoolExecutor(3) as pool:
        writers = {"b": pool.submit(write, names[0], "b", False), "x": pool.submit(write, names[1], "x", False),
                   "t": pool.submit(write, names[0], "t", True)}
        try:
            for _ in range(12):
                succeed(cluster, "table", "swap", *names)
        finally:
            stop.set()
    with cluster.redis() as client:
        for field, writer in writers.items():
            assert max(int(client.hget(table, field) or 0) for table in names) == writer.result()
            if field != "t":
                assert sum(int(client.hget(table, f"{field}-sum") or 0) for table in names) == writer.result()
