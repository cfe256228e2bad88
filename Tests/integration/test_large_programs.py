"""Transactions, scripts and replies above the size of a frame, and SCRIPT KILL."""

import os
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis
from conftest import wait_for
from test_metrics import value

MOVE = """
local jobs = redis.call('LRANGE', KEYS[1], 0, -1)
redis.call('RENAME', KEYS[1], KEYS[2])
return jobs
"""


def test_large_transactions_and_replies(fresh_cluster):
    client = fresh_cluster.redis(timeout=120, db=1)
    jobs = [os.urandom(10_000) for _ in range(2_000)]
    digest = client.script_load("return redis.call('LLEN', KEYS[1])")
    transaction = client.pipeline()
    for job in jobs:
        transaction.rpush("due", job)
    transaction.evalsha(digest, 1, "due").evalsha("0" * 40, 0).ping()
    *lengths, missing, pong = transaction.execute(raise_on_error=False)
    assert lengths == [*range(1, 2_001), 2_000]
    assert isinstance(missing, redis.exceptions.NoScriptError) and pong is True

    assert client.eval(MOVE, 2, "due", "ready") == jobs
    assert client.rpush("ready", *jobs) == 4_000
    assert client.pipeline(transaction=False).llen("ready").lrange("ready", 2_000, -1).llen("due").execute() == [4_000, jobs, 0]
    transaction = client.pipeline()
    for _ in jobs:
        transaction.lpop("ready")
    assert transaction.execute() == jobs

    client.set("large", bytes(1 << 20))
    transaction = client.pipeline().lpop("ready")
    for _ in range(161):
        transaction.get("large")
    with pytest.raises(redis.ResponseError, match="TOOLARGE.* 160 MiB"):
        transaction.execute()
    assert client.llen("ready") == 2_000


def test_large_writes_are_atomic_within_a_slot(fresh_cluster):
    assert fresh_cluster.kvctl("database", "create", "3", "--sharded").returncode == 0
    client = fresh_cluster.redis(timeout=120, db=3)
    keys = [f"{{slot}}{index}" for index in range(5_000)]
    client.mset(dict.fromkeys(keys, "0"))
    with ThreadPoolExecutor() as pool:
        write = pool.submit(fresh_cluster.redis(timeout=120, db=3).mset, dict.fromkeys(keys, "1" * 2_000))
        while not write.done():
            assert len(set(client.mget(keys[0], keys[-1]))) == 1
        assert write.result()
    assert client.get(keys[-1]) == b"1" * 2_000

    transaction = client.pipeline()
    for key in keys[:12] + ["another slot"]:
        transaction.set(key, bytes(1 << 20))
    with pytest.raises(redis.ResponseError, match="same slot"):
        transaction.execute()


def has_killed(client):
    try:
        return client.script_kill()
    except redis.ResponseError as error:
        assert str(error).startswith("NOTBUSY")
        return False


@pytest.mark.parametrize("work", ["while true do end", "string.find(string.rep('a', 100000), '.-.-.-.-b')"])
def test_script_kill_ends_a_long_script_without_effect(fresh_cluster, work):
    client = fresh_cluster.redis(db=1)
    client.set("count", 1)

    assert not has_killed(fresh_cluster.redis())
    with ThreadPoolExecutor() as pool:
        script = pool.submit(fresh_cluster.redis(timeout=60, db=1).eval, f"redis.call('INCR', KEYS[1]) {work}", 1, "count")
        wait_for(lambda: has_killed(fresh_cluster.redis()), what="a script to kill")
        with pytest.raises(redis.ResponseError, match="^Script killed by user with SCRIPT KILL"):
            script.result()
    assert client.eval("return redis.call('INCR', KEYS[1])", 1, "count") == 2
    assert not has_killed(fresh_cluster.redis())


def test_only_an_admin_kills_the_scripts_of_others(fresh_cluster):
    cluster = fresh_cluster
    cluster.redis(db=1).set("first", 1)
    for name, flags in (("anna", ["--allow", "*=all"]), ("ben", ["--allow", "*=all"]), ("root", ["--role", "admin"])):
        added = cluster.kvctl("user", "add", name, "--password-file", "-", *flags, input="a password")
        assert added.returncode == 0, added.stderr

    def connect(name, **options):
        return cluster.redis(timeout=120, username=name, password="a password", **options)

    def started():
        return sum(value(cluster.daemons[node["name"]], "kvnode_long_programs_total") or 0 for node in cluster.info["nodes"])

    wait_for(lambda: connect("root").ping(), what="the users")
    for killer in ("anna", "root"):
        with ThreadPoolExecutor() as pool:
            before = started()
            script = pool.submit(connect("anna", db=1).eval, "while true do end", 0)
            wait_for(lambda before=before: started() > before, what="a long script")
            assert not has_killed(connect("ben"))
            assert has_killed(connect(killer))
            with pytest.raises(redis.ResponseError, match="^Script killed"):
                script.result()
