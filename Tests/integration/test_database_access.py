"""Rules that name a database, and the verdict on sharding, through kvctl."""


import pytest
from conftest import wait_for
from test_access_cluster import Session, add_user, do
from test_key_transfer import REFUSED, backed_up, exported, now
from test_security import Person
from test_site_restore import ONE_NODE, flush, site

USAGE = 2


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    yield from backed_up(tmp_path_factory.mktemp("database-access"), "--secure")


def rules(cluster, name):
    user = next(user for user in cluster.json("user", "list")["users"] if user["name"] == name)
    return [f"{rule['pattern']}={rule['rights']}" for rule in user["rules"]]


def test_a_user_owns_one_database(cluster):
    add_user(cluster, "cache", "--allow", "*=all@3", "--allow", "a@3=read")
    cache = Session(cluster, "cache")
    assert "NOPERM" in str(cache.say("FLUSHDB"))
    add_user(cluster, "scoped", "--allow", "*=all@3")
    scoped = Session(cluster, "scoped")
    scoped.say("SELECT", "5")
    assert "NOPERM" in str(scoped.say("EVAL_RO", "return 1", "0"))
    do(cluster, "database", "create", "5", "--sharded", "--shards", "2")
    cache.say("SELECT", "3")
    assert cache.say("SET", "k", "v") == cache.say("FLUSHDB") == b"OK"
    created = [entry for entry in cluster.json("audit", "list")["commands"] if "_db3" in str(entry) and entry["verb"] == "table.create"]
    assert "cache" in str(created)

    for rule in ("*=all@16", "*=all@", "*=@3"):
        assert cluster.kvctl("user", "set", "cache", "--allow", rule).returncode == USAGE
    assert cluster.kvctl("user", "set", "cache", "--deny", "*").returncode == REFUSED
    assert rules(cluster, "cache") == ["*=all@3", "a@3=read"]
    do(cluster, "user", "set", "cache", "--deny", "*", "--allow", "k=read", "--scope", "3")
    assert rules(cluster, "cache") == ["a@3=read", "k=read@3"]


def test_the_list_shows_what_sharding_would_break(cluster):
    add_user(cluster, "queue", "--allow", "*=all@7")
    queue = Session(cluster, "queue")
    for words in (["SELECT", "7"], ["RPUSH", "waiting", "job"], ["RPOPLPUSH", "waiting", "active"]):
        queue.say(*words)

    def sharding():
        return next(one for one in cluster.json("database", "list")["databases"] if one["number"] == 7)["sharding"]

    wait_for(lambda: sharding()["verdict"] == "no", what="the router's report")
    assert sharding()["commands"] == [{"name": "rpoplpush", "refused": 1}]
    assert "50 % of 2 requests" in do(cluster, "database", "list").stdout


def test_exports_and_restores_follow_the_scope(cluster, tmp_path):
    add_user(cluster, "writer", "--allow", "*=write")
    add_user(cluster, "ops", "--role", "operator", "--allow", "*=read@8", "--allow", "a=read@9", "--allow", "*=read@11")
    writer, ops = Session(cluster, "writer"), Person(cluster, tmp_path)
    ops.first_login("ops", "first")
    for number in ("8", "9", "10"):
        writer.say("SELECT", number)
        writer.say("MSET", "a", "1", "b", "2")
    at = ("--at", now(cluster))
    for number, expected in (("8", {"a", "b"}), ("9", {"a"}), ("10", set())):
        for flags in ((), at):
            result = do(ops, "keys", "export", "*", "--database", number, *flags)
            assert {entry["key"] for entry in exported(result.stdout)} == expected
            assert ("may read" in result.stderr) == (number != "8")
    refused = ops.kvctl("table", "restore", "_db10", *at, "--as", "_db11")
    assert refused.returncode == REFUSED and "may read _db11" in refused.stderr


@pytest.mark.extended
def test_a_cluster_restore_keeps_the_scopes(tmp_path):
    with site(tmp_path / "lost", *ONE_NODE, "--backup-destination", tmp_path / "backup") as lost:
        do(lost, "user", "add", "cache", "--no-password", "--allow", "*=all@3", "--allow", "*=read@channels")
        lost.redis().set("k", "v")
        flush(lost)
    with site(tmp_path / "new", *ONE_NODE) as new:
        do(new, "backup", "restore", "--from", tmp_path / "backup")
        assert rules(new, "cache") == ["*=all@3", "*=read@channels"]
