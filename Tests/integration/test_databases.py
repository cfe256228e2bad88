"""Numbered databases and flushes with real engines: kvctl, backups, permissions and quotas."""

import pytest
import redis
from conftest import wait_for
from test_access_cluster import Session, add_user, do
from test_key_transfer import LATER, REFUSED, backed_up, counts, keys, now, state
from test_site_restore import ONE_NODE, flush, site

USAGE = 2


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    yield from backed_up(tmp_path_factory.mktemp("databases"))


@pytest.fixture
def secure_cluster(tmp_path):
    yield from backed_up(tmp_path, "--secure")


def connect(cluster, number):
    return redis.Redis(host="127.0.0.1", port=cluster.resp_port, db=number)


def fill(client):
    for number in range(20):
        client.set(f"k{number}", number, pxat=LATER)
    client.hset("k:hash", "field", "value")
    return state(client, "k")


def test_kvctl_declares_lists_and_drops_databases(cluster):
    connect(cluster, 5).set("k", "v")
    assert cluster.kvctl("database", "create", "5", "--sharded").returncode == REFUSED
    assert cluster.kvctl("database", "drop", "5").returncode == REFUSED
    for words in (["create", "16"], ["create", "6", "--shards", "4"], ["drop", "0", "--yes"]):
        assert cluster.kvctl("database", *words).returncode == USAGE
    do(cluster, "database", "drop", "5", "--yes")
    do(cluster, "database", "create", "5", "--sharded", "--shards", "8")
    listed = {one["number"]: one for one in cluster.json("database", "list")["databases"]}
    assert (listed[5]["sharded"], listed[5]["table"]["shards"]) == (True, 8)
    assert connect(cluster, 5).get("k") is None
    assert cluster.redis().info("keyspace")["database_5"] == {"sharded": 1, "shards": 8}


@pytest.mark.extended_cases("plain")
@pytest.mark.parametrize("number", [0, 1, 2], ids=["zero", "plain", "sharded"])
def test_a_flush_is_undone_from_the_backup(cluster, number, tmp_path):
    if number == 2:
        do(cluster, "database", "create", "2", "--sharded", "--shards", "4")
    cluster.redis().execute_command("KV.CREATE", "stocks", "IFMISSING")
    cluster.redis().hset("stocks", "A", 1)
    client, flags = connect(cluster, number), ("--database", str(number))
    original = fill(client)
    before = now(cluster)
    assert client.flushdb() and not state(client, "k")
    client.set("later", "v")
    after = now(cluster)
    assert any(entry["verb"] == "database.flush" for entry in cluster.json("audit", "list")["commands"])
    # Database 0 also lists the table.
    assert keys(cluster, "export", "*", tmp_path / "keys.jsonl", "--at", after, *flags)["keys"] == 1 + (number == 0)
    assert counts(keys(cluster, "restore", "k*", "--at", before, *flags)) == {"created": 21}
    assert state(client, "k") == original
    if number > 0:
        for copy, moment, expected in ((10 + number, before, original), (12 + number, after, {})):
            do(cluster, "table", "restore", f"_db{number}", "--at", moment, "--as", f"_db{copy}", "--wait")
            assert state(connect(cluster, copy), "k") == expected
        partial = cluster.kvctl("table", "restore", f"_db{number}", "--at", before, "--as", "_db15", "--from", "k1")
        assert partial.returncode == REFUSED and "key range" in partial.stderr


def test_keys_are_exported_into_a_sharded_database(cluster, tmp_path):
    file, original = tmp_path / "keys.jsonl", fill(connect(cluster, 3))
    do(cluster, "database", "create", "4", "--sharded")
    connect(cluster, 4).set("k1", "other")
    keys(cluster, "export", "*", file, "--database", "3")
    assert counts(keys(cluster, "import", file, "--database", "4")) == {"created": 20, "kept": 1}
    assert counts(keys(cluster, "import", file, "--database", "4", "--replace")) == {"replaced": 21}
    assert state(connect(cluster, 4), "k") == original
    assert keys(cluster, "export", "*", file, "--database", "4", "--replace")["keys"] == 21


def test_a_quota_limits_one_database(cluster):
    def is_limited(number):
        pipeline = connect(cluster, number).pipeline(transaction=False)
        for _ in range(50):
            pipeline.set("quota", "v")
        return any(isinstance(reply, redis.exceptions.TryAgainError) for reply in pipeline.execute(raise_on_error=False))

    do(cluster, "quota", "set", "--table", "_db7", "--requests", "5")
    wait_for(lambda: is_limited(7))
    assert not is_limited(8)
    copies = connect(cluster, 8).pipeline(transaction=False)
    for _ in range(50):
        copies.copy("quota", "quota", destination_db=7)
    with pytest.raises(redis.exceptions.TryAgainError):
        copies.execute()


def test_flushes_and_drops_are_named_recovery_points(cluster):
    client, flags = connect(cluster, 9), ("--database", "9")
    assert cluster.kvctl("keys", "restore", "*", *flags, "--before-flush", "--before-drop").returncode == USAGE
    for generation in ("first", "second"):
        client.rpush("queue", *(f"{generation}-{number:0100}" for number in range(100)))
        client.set("generation", generation)
        assert client.flushdb()
    assert counts(keys(cluster, "restore", "*", *flags, "--before-flush")) == {"created": 2}
    assert client.get("generation") == b"second" and len(client.lrange("queue", 0, -1)) == 100
    client.set("generation", "third")
    do(cluster, "database", "drop", "9", "--yes")
    do(cluster, "table", "restore", "_db9", "--before-drop", "--as", "_db9", "--wait")
    assert wait_for(lambda: connect(cluster, 9).get("generation")) == b"third"
    listed = [one for one in cluster.json("backup", "points")["deletions"] if one["table"] == "_db9"]
    assert [one["kind"] for one in listed] == ["drop", "flush", "flush"]
    assert listed[2]["point"] in cluster.kvctl("backup", "points").stdout
    assert counts(keys(cluster, "restore", "gen*", *flags, "--at", listed[2]["point"], "--prefix", "old:")) == {"created": 1}
    assert connect(cluster, 9).get("old:generation") == b"first"
    assert cluster.kvctl("table", "restore", "never", "--before-drop", "--as", "copy").returncode == REFUSED


def test_a_flush_needs_the_drop_permission_on_all_keys(secure_cluster):
    add_user(secure_cluster, "app", "--allow", "app:*=all", "--allow", "*=read,write")
    add_user(secure_cluster, "owner", "--allow", "*=all")
    app, owner = Session(secure_cluster, "app"), Session(secure_cluster, "owner")
    app.say("SELECT", "1")
    app.say("SET", "app:1", "v")
    for command in ("FLUSHDB", "FLUSHALL"):
        assert "NOPERM" in str(app.say(command))
    assert int(app.say("DBSIZE")) == 1
    owner.say("FLUSHALL")
    assert int(app.say("DBSIZE")) == 0


@pytest.mark.extended
def test_a_cluster_restore_includes_databases_and_flushes(tmp_path):
    with site(tmp_path / "lost", *ONE_NODE, "--backup-destination", tmp_path / "backup") as lost:
        do(lost, "database", "create", "2", "--sharded", "--shards", "4")
        lost.redis().execute_command("KV.CREATE", "stocks")
        lost.redis().hset("stocks", "A", 1)
        for number in range(3):
            fill(connect(lost, number))
        lost.redis().flushall()
        for number in range(3):
            # A key may have the name of a database's table.
            connect(lost, number).set("_db1", number)
        flush(lost)
    with site(tmp_path / "new", *ONE_NODE) as new:
        do(new, "backup", "restore", "--from", tmp_path / "backup")
        assert [connect(new, number).get("_db1") for number in range(3)] == [b"0", b"1", b"2"]
        assert [connect(new, number).dbsize() for number in range(3)] == [2, 1, 1]
