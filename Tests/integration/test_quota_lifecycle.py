"""Quotas across a restore of the metadata."""

import pytest
from conftest import wait_for
from live_backup import copy_backup
from metadata_copies import lose_copies
from test_quotas import LARGE, is_refused, kvctl
from test_restore import restored  # noqa: F401

pytestmark = pytest.mark.extended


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
    cluster.work("metadata", verb, *(["--from", backup] if verb == "restore" else []))
    cluster.start("controller-1")
    wait_for(lambda: client.hget("late", "k") == LARGE, what="the end of the lost quota")
    expected = ["early"] if verb == "restore" else []
    assert [quota["name"] for quota in cluster.json("quota", "list")["quotas"]] == expected
    assert client.hget("early", "k") == LARGE
    assert is_refused(client, "HGET early k") == bool(expected)
