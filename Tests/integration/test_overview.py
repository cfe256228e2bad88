"""The calls that keep the console fast on a large cluster: `overview`, and filtered or paged lists."""

import shutil

import pytest
from admin_client import AdminClient
from conftest import Cluster, wait_for


def ask(cluster, verb, **arguments):
    with AdminClient(cluster.daemons["controller-1"]["rpc"]) as client:
        return client.call(verb, **arguments)


def call(cluster, verb, **arguments):
    answer = ask(cluster, verb, **arguments)
    assert answer["ok"], answer
    return answer["result"]


def overview_when(cluster, condition):
    def check():
        overview = call(cluster, "overview")
        assert condition(overview), overview
        return overview
    return wait_for(check, what="the overview")


def test_the_overview_of_a_healthy_cluster(cluster):
    client = cluster.redis()
    client.execute_command("KV.CREATE", "busy")

    def has_telemetry(overview):
        client.hset("busy", "k", "v")
        return "p50" in overview.get("clients", {}) and all("cpu" in one for one in overview["members"][:-1])
    overview = overview_when(cluster, has_telemetry)
    assert (overview["nodes"], overview["routers"]) == ({"live": 4, "total": 4}, {"live": 1, "total": 1})
    assert overview["shards"]["total"] == len(cluster.json("shard", "list")["shards"])
    assert overview["backup"] == {"metadataConfigured": False, "dataConfigured": False}
    assert overview["clients"]["requests"] > 0
    assert 0 < overview["capacity"]["usedBytes"] < overview["capacity"]["totalBytes"] == shutil.disk_usage(cluster.directory).total
    assert {one["name"]: one["state"] for one in overview["members"]} == {
        "node-1": "up", "node-2": "up", "node-3": "up", "node-4": "spare", "router-1": "up", "controller-1": "active"}
    assert len({one["version"] for one in overview["members"]}) == 1


def test_the_cluster_name(cluster):
    for reset in ("default", "auto"):
        call(cluster, "config.set", name="cluster.name", value="prod-eu.1")
        for invalid in ("", "two words", "<b>", "n" * 129):
            assert ask(cluster, "config.set", name="cluster.name", value=invalid)["code"] == "refused"
        assert call(cluster, "overview")["name"] == "prod-eu.1"
        call(cluster, "config.set", name="cluster.name", value=reset)
        assert call(cluster, "overview")["name"] == cluster.json("status")["cluster"][:8]


def test_lists_are_filtered_sorted_and_paged(cluster):
    for name, splits in (("page-c", []), ("page-a", ["m"]), ("page-b", ["g", "p"])):
        call(cluster, "table.create", name=name, splits=splits)

    def tables(**arguments):
        found = call(cluster, "tables", search="AGE-", **arguments)
        return "".join(one["name"][-1] for one in found["tables"]), found["total"]
    assert tables() == ("cab", 3)
    assert tables(sort="shards") == ("bac", 3)
    assert tables(sort="name", offset=1, limit=1) == ("b", 3)
    assert tables(offset=2**63 - 1, limit=2**63 - 1) == ("", 3)
    assert tables(name="page-a") == ("a", 1)

    def shards(**arguments):
        found = call(cluster, "shards", table="page-b", **arguments)
        return [one["start"] for one in found["shards"]], found["total"]
    assert shards(offset=1) == (["g", "p"], 3)
    client = cluster.redis()

    def is_first():
        client.hset("page-b", mapping={f"z{number}": "v" * 100 for number in range(20)})
        return all((shards(sort=sort, limit=1), tables(sort=sort, limit=1)) == ((["p"], 3), ("b", 3)) for sort in ("bytes", "requests"))
    wait_for(is_first, 60, "the size and load of the last shard")

    [shard] = call(cluster, "shards", table="page-c")["shards"]
    assert [one["id"] for one in call(cluster, "groups", table="page-c", node="node-1")["groups"]] == [shard["group"]]
    assert call(cluster, "groups", node="node-4")["groups"] == []


def test_invalid_list_arguments_are_refused(cluster):
    for verb in ("tables", "shards"):
        for arguments in ({"sort": "age"}, {"offset": -1}, {"limit": -1}):
            assert ask(cluster, verb, **arguments)["code"] == "invalidRequest"
    assert ask(cluster, "tables", name="absent")["code"] == ask(cluster, "groups", table="absent")["code"] == "tableNotFound"
    assert ask(cluster, "groups", node="absent")["code"] == "refused"


@pytest.mark.extended
@pytest.mark.fault
def test_the_overview_of_a_failing_cluster(tmp_path):
    cluster = Cluster(tmp_path / "cluster", "--backup-to", tmp_path / "metadata", "--data-backup-to", tmp_path / "data")
    try:
        cluster.up()
        call(cluster, "table.create", name="t", splits=["m"])
        cluster.redis().hset("t", "k", "v")
        overview_when(cluster, lambda now: all(now["backup"].get(age, 10**9) < 5_000 for age in ("metadataAgeMillis", "dataAgeMillis")))
        cluster.kill("node-1")
        overview_when(cluster, lambda now: now["shards"] == {"total": 2, "unavailable": 0, "underReplicated": 2})
        assert {group["health"] for group in call(cluster, "groups")["groups"]} == {"under_replicated"}
        cluster.kill("node-2", "node-3", "router-1")
        overview = overview_when(cluster, lambda now: "clients" not in now and now["backup"]["dataAgeMillis"] > 5_000)
        assert overview["shards"] == {"total": 2, "unavailable": 2, "underReplicated": 0}
        assert {group["health"] for group in call(cluster, "groups")["groups"]} == {"unavailable"}
        assert (overview["nodes"], overview["routers"]) == ({"live": 1, "total": 4}, {"live": 0, "total": 1})
        assert [one["name"] for one in overview["members"] if "uptimeMillis" in one] == ["node-4"]
    finally:
        cluster.kvctl("playground", "down")
