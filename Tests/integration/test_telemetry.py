"""`metrics.series` against what clients really did, in real clusters."""

import concurrent.futures
import contextlib
import json
import socket
import struct
import time

import fake_telemetry as wire
import pytest
import redis
from admin_client import AdminClient
from conftest import BINARIES, Clock, Cluster, preloadable, run, running, wait_for
from fake_cluster import HELLO, blob, frame, sequence
from mixed_cluster import MixedCluster

STEP = 10
KINDS = {"requests", "errors", "p50", "p99", "p999", "cpu", "memory", "diskUsed", "diskTotal", "lag", "copy",
         "diskRead", "diskWrite", "connections", "descriptors"}


def call(cluster, **arguments):
    """The active controller's response, with its name."""
    def ask():
        for controller in cluster.info["controllers"]:
            with contextlib.suppress(ConnectionError), AdminClient(controller["rpc"]) as client:
                response = client.call("metrics.series", **arguments)
                if response.get("code") not in ("notLeader", "unavailable"):
                    return response | {"controller": controller["name"]}
        return None
    return wait_for(ask, what="an active controller")


def points(cluster, **arguments):
    """By the Unix second at which their step begins."""
    result = call(cluster, **arguments)["result"]
    assert result["stepMillis"] == STEP * 1000
    assert set(result["series"]) == KINDS
    rows = zip(*result["series"].values(), strict=True)
    return {result["start"] // 1000 + STEP * index: dict(zip(result["series"], row)) for index, row in enumerate(rows)}


def next_step(after=0):
    return int(time.time() + after) // STEP * STEP + STEP


def sleep_until(moment):
    time.sleep(max(0, moment - time.time()))


def point(cluster, step, **arguments):
    sleep_until(step + STEP)
    return wait_for(lambda: points(cluster, **arguments).get(step), what="the step")


def total(cluster, kind, **arguments):
    return sum((one[kind] or 0) * STEP for one in points(cluster, **arguments).values())


@pytest.mark.timing
def test_rates_and_percentiles_agree_with_kvbench(stallable_cluster):
    cluster = stallable_cluster
    # Writes take tens of milliseconds. Otherwise the tail is kvbench's own wait for a processor, which no server sees.
    cluster.slow_logs.touch()
    assert cluster.kvctl("table", "create", "t").returncode == 0
    # All of the load falls into one step, so that both sides describe the same requests.
    step = next_step()
    sleep_until(step + wire.INTERVAL)
    done = run("kvbench", "--port", cluster.resp_port, "--table", "t", "--workload", "put", "--connections", 4,
               "--pipeline", 1, "--value-bytes", 20_000, "--duration", "5s", "--json")
    assert done.returncode == 0, done.stderr
    bench, seen = json.loads(done.stdout), point(cluster, step)
    assert seen["requests"] == pytest.approx(bench["requests"] / STEP, rel=0.1)
    assert seen["errors"] == 0
    for ours, theirs in (("p50", "p50"), ("p99", "p99"), ("p999", "p99.9")):
        # Each bucket is twice as wide as the one before.
        assert 0.5 <= seen[ours] / bench["latencyMicros"][theirs] <= 2, ours
    assert seen["p999"] <= bench["latencyMicros"]["max"]

    router = point(cluster, step, node="router-1")
    assert (router["requests"], router["diskTotal"]) == (seen["requests"], None)
    views = cluster.json("node", "list")["nodes"]
    nodes = [point(cluster, step, node=view["name"]) for view in views]
    assert sum(node["requests"] for node in nodes) == pytest.approx(seen["requests"], rel=0.1)
    assert [node["diskTotal"] for node in nodes] == [view["disks"][0]["totalBytes"] for view in views]
    assert seen["diskTotal"] == nodes[0]["diskTotal"], "the nodes share one file system"
    for kind in ("cpu", "memory"):
        assert 0 < seen[kind] == pytest.approx(sum(daemon[kind] for daemon in [router, *nodes]), rel=0.1)


def test_arguments_and_malformed_reports(fresh_cluster):
    cluster = fresh_cluster
    assert call(cluster, node="nobody")["code"] == call(cluster, node="node-1", kind="router")["code"] == "refused"
    for wrong in ({"node": "node-1", "kind": "disk"}, {"kind": "node"}, {"since": 2, "until": 1}):
        assert call(cluster, **wrong)["code"] == "invalidRequest"
    assert points(cluster, since=2**64 - 1) == points(cluster, until=0) == {}

    def send(name, fields):
        """Sends a backlog of reports as a router, then a truncated frame, which ends the connection."""
        body = wire.message(30, [wire.report(uptime, fields) for uptime in range(2, 31, 2)])
        hello = struct.pack("<BQII", 2, 0, 0, 0) + blob(name) + sequence([])
        host, _, port = cluster.daemons["controller-1"]["rpc"].rpartition(":")
        with socket.create_connection((host, int(port)), timeout=20) as connection:
            connection.sendall(frame(HELLO, hello) + frame(wire.TELEMETRY, body) + frame(wire.TELEMETRY, body[:-1]))
            while connection.recv(65536):
                pass

    send("newer", {wire.TRAFFIC: wire.traffic([2000, 0, 2000]) + b"more", 200: b"unknown"})
    assert list(points(cluster, node="newer").values())[-1]["requests"] == 2000
    huge = dict.fromkeys((wire.TRAFFIC, wire.CPU, wire.MEMORY, wire.DESCRIPTORS, wire.OVERDUE, wire.CONNECTIONS), b"\xff" * 200)
    send("huge", huge)
    assert list(points(cluster, node="huge").values())[-1]["requests"] == 2**32 / wire.INTERVAL
    assert points(cluster)
    assert cluster.json("doctor")["verdict"] != "uncontrolled"


@pytest.mark.extended
@pytest.mark.fault
@pytest.mark.parametrize("client_timeout", [10, 0.5])
def test_total_outage_is_all_errors(fresh_cluster, client_timeout):
    """With the short timeout, clients disconnect before the router gives up."""
    cluster = fresh_cluster
    client = cluster.redis()
    client.execute_command("KV.CREATE", "t")
    for number in range(300):
        client.hset("t", number, "v")
    cluster.keep_away(*(node["name"] for node in cluster.info["nodes"][1:]))
    step = next_step(after=wire.INTERVAL)

    def keep_trying(_):
        client = cluster.redis(timeout=client_timeout)
        while time.time() < step + STEP:
            with pytest.raises(redis.RedisError):
                client.hset("t", "k", "v")
            time.sleep(0.05)

    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        list(pool.map(keep_trying, range(8)))
    seen = point(cluster, step)
    assert 0 < seen["errors"] == pytest.approx(seen["requests"], rel=0.02)
    # The request deadline is 5 s; its bucket ends at 6.55 s.
    assert (seen["p999"] or 0) < 5_800_000


@pytest.mark.extended
def test_client_mistakes_and_quotas_are_not_counted(fresh_cluster):
    cluster = fresh_cluster
    cluster.wait_until_risen()
    assert cluster.kvctl("table", "create", "t").returncode == 0
    assert cluster.kvctl("quota", "set", "--table", "t", "--requests", "1").returncode == 0
    client = cluster.redis()
    sleep_until(next_step() + wire.INTERVAL)
    batch = client.pipeline(transaction=False)
    for _ in range(100):
        batch.hget("t", "k").execute_command("HGET").set("free", "v")
    served = sum(not isinstance(reply, redis.RedisError) for reply in batch.execute(raise_on_error=False))
    assert 100 <= served < 150
    wait_for(lambda: total(cluster, "requests") == pytest.approx(served, rel=0.05), what="the requests")
    assert total(cluster, "errors") == 0


@pytest.mark.extended
@pytest.mark.fault
def test_history_survives_router_restart_and_controller_failover(tmp_path):
    with running(Cluster(tmp_path / "cluster", "--controllers", "3")) as cluster:
        assert cluster.kvctl("table", "create", "t").returncode == 0
        step = next_step()
        sleep_until(step + wire.INTERVAL)
        for _ in range(2):
            client = cluster.redis()
            for number in range(100):
                client.hset("t", number, "v")
            # The report sent at shutdown carries these requests.
            assert cluster.kvctl("playground", "stop", "router-1").returncode == 0
            cluster.start("router-1")
        # Beyond what daemons could send again.
        sleep_until(step + STEP + wire.BACKLOG * wire.INTERVAL)
        assert total(cluster, "requests") == pytest.approx(200, rel=0.1)
        before = point(cluster, step)
        cluster.kill(call(cluster)["controller"])
        failover = next_step() - STEP
        after = point(cluster, step)
        for kind in ("requests", "p50", "cpu", "diskTotal"):
            assert after[kind] == pytest.approx(before[kind], rel=0.1), kind
        assert point(cluster, failover)["diskTotal"] == before["diskTotal"]


@pytest.mark.extended
@pytest.mark.fault
def test_lag_and_copy_traffic(fresh_cluster):
    cluster = fresh_cluster
    assert cluster.kvctl("table", "create", "t").returncode == 0
    client, group = cluster.redis(), cluster.group_of("t")
    follower = next(replica["node"] for replica in group["replicas"] if replica["node"] != group["leader"])
    cluster.wait_until_equal()
    cluster.keep_away(follower)
    for number in range(200):
        client.hset("t", number, "v" * 10_000)
    seen = point(cluster, next_step(), node=follower)
    assert seen["lag"] == pytest.approx(200, rel=0.1)
    assert seen["cpu"] is None
    cluster.start(follower)
    cluster.wait_until_equal()
    shard = next(one for one in cluster.json("shard", "list")["shards"] if one["table"] == "t")
    target = next(one for one in cluster.groups() if one["id"] != group["id"])
    moved = cluster.kvctl("shard", "move", shard["id"], "--to", target["id"], "--wait")
    assert moved.returncode == 0, moved.stderr
    wait_for(lambda: total(cluster, "copy") >= 200 * 10_000, 60, "the copy")


@pytest.mark.extended
def test_wall_clock_step_moves_the_history(tmp_path):
    clock = Clock(tmp_path / "clock", preloadable("stepped_clock", tmp_path))
    with running(Cluster(tmp_path / "cluster", environment=clock.environment)) as cluster:
        step = next_step()
        before = point(cluster, step)
        clock.step(-3600)
        assert point(cluster, step - 3600)["cpu"] == pytest.approx(before["cpu"], rel=0.2)
        assert point(cluster, step + STEP - 3600)["diskTotal"] == before["diskTotal"]


@pytest.mark.extended
def test_released_daemons_take_part(tmp_path, latest_release):
    with running(MixedCluster(tmp_path / "cluster", latest_release / "programs")) as cluster:
        cluster.wait_until_risen()
        cluster.exchange(BINARIES, "node-1", "router-1")
        time.sleep(3 * wire.INTERVAL)
        for name in ("node-1", "router-1"):
            assert "unknown frame" not in (cluster.directory / "logs" / f"{name}.log").read_text()
        cluster.exchange(BINARIES, "controller-1", "controller-2", "controller-3")
        wait_for(lambda: points(cluster, node="node-1") and points(cluster, node="router-1"), what="their series")
        wait_for(lambda: points(cluster, node="node-2") and points(cluster, node="router-2"), what="the others' series")
