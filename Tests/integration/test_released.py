"""What released versions stored opens with today's programs."""

import subprocess

import pytest
from collection_clients import Collections, create_sharded_database
from conftest import BINARIES, Cluster
from harness.releases import ARCHIVE, FIRST
from harness.skips import ExpectedSkip
from harness.versions import FORMATS
from test_faults import wait_for_progress
from test_storage import fill

pytestmark = pytest.mark.fault


# The archives have fixed ports.
@pytest.mark.shares_fixtures
@pytest.mark.parametrize("flags", [[], pytest.param(["--restore"], marks=pytest.mark.extended)], ids=["opened", "restored"])
def test_every_record_that_was_stored_is_there(flags):
    if not (ARCHIVE / "open").exists():
        raise ExpectedSkip("no archived data of releases: name its directory with RELEASED=")
    opened = subprocess.run([ARCHIVE / "open", "--kvctl", BINARIES / "kvctl", *flags],
                            capture_output=True, text=True, check=False)
    assert opened.returncode == 0, opened.stdout + opened.stderr


@pytest.mark.parametrize("end", ["killed", "stopped"])
@pytest.mark.extended_cases("0.4-stopped")
def test_data_written_by_a_release_opens(released, tmp_path, end):
    """Needs only the packages, so it also runs after `make released`."""
    cluster = Cluster(tmp_path / "cluster")
    cluster.binaries = released / "programs"
    try:
        cluster.up()
        client, tables = cluster.redis(), {}
        for engine in ("LSM", "BTREE"):
            client.execute_command("KV.CREATE", engine, "ENGINE", engine)
            tables[engine] = fill(client, engine, 500)
            client.hdel(engine, tables[engine].popitem()[0])
        if released.name != FIRST:
            cluster.wait_until_risen()
            assert cluster.json("upgrade", "status")["level"] == FORMATS[released.name]
            client.set("plain", "value", ex=3_600)
            tables["inline:hash"] = {b"field": b"value"}
            client.hset("inline:hash", mapping=tables["inline:hash"])
        has_collections = FORMATS[released.name] >= 6
        if has_collections:
            create_sharded_database(cluster)
            with Collections(cluster, lambda: [("127.0.0.1", cluster.resp_port)], seed=1, pause=0) as collections:
                wait_for_progress(collections, count=200)
        if end == "killed":
            cluster.kill(*cluster.daemons)
        cluster.down()
        cluster.binaries = BINARIES
        cluster.up()
        client = cluster.redis()
        assert {table: client.hgetall(table) for table in tables} == tables
        if released.name != FIRST:
            assert client.get("plain") == b"value" and 0 < client.ttl("plain") <= 3_600
        if has_collections:
            collections.check()
    finally:
        cluster.kvctl("playground", "down")
