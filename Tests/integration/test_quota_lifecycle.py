"""Quotas across an upgrade and a restore of the metadata."""

import os
import signal

import pytest
from conftest import BINARIES, wait_for
from live_backup import copy_backup
from metadata_copies import lose_copies
from test_quotas import LARGE, is_refused, kvctl, send
from test_restore import restored  # noqa: F401
from test_upgrade import CONTROLLERS, NODES, mixed  # noqa: F401

pytestmark = pytest.mark.extended

# The only defaults that are shown differently since release 0.3, as the changelog says.
CHANGED_DEFAULTS = {
    "merge.quiet": "10m",
    "merge.cold": "own",
    "split.rate": "off",
    "split.sustain": "auto",
}


@pytest.mark.parametrize("released", ["0.3"], indirect=True)
def test_no_old_router_serves_beside_a_quota(mixed):  # noqa: F811
    cluster = mixed
    new, old = cluster.redis().by_router
    old.execute_command("KV.CREATE", "t")
    old.hset("t", "k", LARGE)
    settings = cluster.json("config", "list")["settings"]

    def refusal():
        result = cluster.kvctl("quota", "set", "--table", "t", "--bytes", "10")
        assert result.returncode != 0
        return result.stderr

    cluster.exchange(BINARIES, "router-1")
    assert "quota.set" in refusal()
    cluster.exchange(BINARIES, *CONTROLLERS, *NODES)
    assert "quotas need format version 6" in refusal()
    assert "router-2" in cluster.kvctl("upgrade", "finish", "--yes").stderr
    kvctl(cluster, "wait")
    upgraded = {setting["name"]: setting for setting in cluster.json("config", "list")["settings"]}
    for setting in settings:
        if default := CHANGED_DEFAULTS.get(setting["name"]):
            setting |= {"default": default, "value": default}
        # Both fields are prose, which release 0.4 reworded.
        prose = {"description": "", "allowed": ""}
        assert upgraded[setting["name"]] | prose == setting | prose

    # The old router misses the upgrade, but keeps its map and its connections to the nodes.
    assert old.hget("t", "k") == LARGE
    pid = cluster.pid("router-2")
    os.kill(pid, signal.SIGSTOP)
    try:
        for name in CONTROLLERS:
            kvctl(cluster, f"playground stop {name}")
            cluster.start(name)
        wait_for(lambda: kvctl(cluster, "upgrade finish --yes"))
        kvctl(cluster, "quota set --table t --bytes 10")
        wait_for(lambda: is_refused(new, "HGET t k"))
    finally:
        os.kill(pid, signal.SIGCONT)
    wait_for(lambda: isinstance(send(old, "HGET t k")[0], Exception), 15, "the old router to stop serving")
    cluster.exchange(BINARIES, "router-2")
    wait_for(lambda: is_refused(old, "HGET t k"))


@pytest.mark.parametrize("verb", ["restore", "recover"])
def test_a_running_router_follows_restored_metadata(restored, verb):  # noqa: F811
    cluster = restored
    cluster.wait_until_risen()
    client = cluster.redis()
    for table in ("early", "late"):
        client.execute_command("KV.CREATE", table)
        client.hset(table, "k", LARGE)
    kvctl(cluster, "quota set --table early --bytes 10")
    kvctl(cluster, "backup now")
    backup = cluster.place.with_name("old")
    copy_backup(cluster.place, backup)
    kvctl(cluster, "quota remove --table early")
    kvctl(cluster, "quota set --table late --bytes 10")
    wait_for(lambda: is_refused(client, "HGET late k"))

    cluster.lose_controllers("controller-1")
    lose_copies(cluster)
    cluster.work(verb, *(["--from", backup] if verb == "restore" else []))
    cluster.start("controller-1")
    wait_for(lambda: client.hget("late", "k") == LARGE, what="the end of the lost quota")
    expected = ["early"] if verb == "restore" else []
    assert [quota["name"] for quota in cluster.json("quota", "list")["quotas"]] == expected
    assert client.hget("early", "k") == LARGE
    assert is_refused(client, "HGET early k") == bool(expected)
