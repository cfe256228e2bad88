"""Quotas charge CPU time, and a full router divides its connections between users."""

import os
import signal
import time
import timeit
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis
from conftest import Cluster, running, wait_for
from test_quotas import is_refused, kvctl, metric

# It runs for tens of milliseconds, and then fails.
EXPENSIVE = "for i = 1, 10000000 do end return redis.call('nosuch')"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    directory = tmp_path_factory.mktemp("shares") / "cluster"
    with running(Cluster(directory, environment={"KVROUTER_CLIENTS_MAX": "20"})) as cluster:
        cluster.wait_until_risen()
        for user in ("reports", "shop"):
            kvctl(cluster, f"user add {user} --password-file - --allow *=all", input="a long password")
            with log_in(cluster, user) as client:
                wait_for(client.ping, what="the user at the router")
        yield cluster


def log_in(cluster, user):
    return cluster.redis(username=user, password="a long password")


def test_a_failed_script_pays_for_its_cpu_time(cluster):
    with log_in(cluster, "reports") as client, log_in(cluster, "shop") as other:
        other.rpush("jobs", "job")
        kvctl(cluster, "quota set --user reports --requests 2")
        wait_for(lambda: metric(cluster, "limit", "reports", "requests") == 2)
        with pytest.raises(redis.ResponseError, match="Unknown"):
            client.eval(EXPENSIVE, 0)
        assert is_refused(client, "LLEN jobs") and other.llen("jobs") == 1
        wait_for(lambda: metric(cluster, "surcharges_total", "reports", "requests"))
        used, surcharged = (metric(cluster, name, "reports", "requests") for name in ("used_total", "surcharges_total"))
        assert used == surcharged + 1
        kvctl(cluster, "quota remove --user reports")


def short_script(cluster):
    """Returns a script that takes at most about 1.5 ms of CPU time on this machine. Quotas charge from 10 ms."""
    measured = 3_000_000
    with log_in(cluster, "shop") as client:
        # Elapsed time is at least CPU time, so other load can only shorten the script.
        seconds = min(timeit.repeat(lambda: client.eval(f"for i = 1, {measured} do end", 0), number=1, repeat=5))
    return f"for i = 1, {min(300_000, int(measured * 0.0015 / seconds))} do end return redis.call('incr', KEYS[1])"


def test_ordinary_commands_cost_one_request_on_a_node_that_is_often_preempted(cluster):
    commands = [("EVAL", short_script(cluster), 1, "n:1"), ("RPUSH", "l:1", "a"),
                ("ZADD", "z:1", 1, "x" * 5_000), ("APPEND", "s:1", "x" * 500), ("SETBIT", "b:1", 80_000, 1)] * 40
    with log_in(cluster, "shop") as client, ThreadPoolExecutor() as pool:
        client.set("n:1", 0)
        kvctl(cluster, "quota set --user shop --requests 100000 --bytes 100MiB")
        wait_for(lambda: metric(cluster, "limit", "shop", "requests"))
        leader = cluster.pid(cluster.group_of("_keys")["leader"])
        work = pool.submit(lambda: [client.execute_command(*command) for command in commands])
        # A script that is stopped outlasts its slice of the loop, and runs again on a worker.
        while not work.done():
            for number in (signal.SIGSTOP, signal.SIGCONT):
                os.kill(leader, number)
                time.sleep(0.003)
        work.result()
    wait_for(lambda: metric(cluster, "used_total", "shop", "requests") >= len(commands))
    assert metric(cluster, "used_total", "shop", "requests") == len(commands)
    assert [metric(cluster, "surcharges_total", "shop", resource) for resource in ("requests", "bytes")] == [0, 0]
    kvctl(cluster, "quota remove --user shop")


def test_a_user_connects_although_another_has_all_connections(cluster):
    held = []
    with pytest.raises(redis.ConnectionError):
        for _ in range(21):
            held.append(log_in(cluster, "reports"))
            held[-1].ping()
    assert len(held) > 15
    with log_in(cluster, "shop") as other:
        assert other.set("order", 1)
    for client in held:
        client.close()
