"""Typed events in the JSON of `kvctl cluster why` and `kvctl cluster events`."""


def test_why_and_story_report_types_and_fields(cluster):
    def run(*arguments):
        result = cluster.kvctl(*arguments)
        assert result.returncode == 0, result.stderr

    # Longer than the part of a key that an event keeps.
    key = "k" * 70
    run("table", "create", "orders", "--partition", "range")
    run("split", "orders", "--at", key, "--to", "none", "--wait")
    lower, upper = (shard["id"] for shard in cluster.json("shard", "list", "orders")["shards"])
    run("shard", "merge", lower, "--wait")
    fields = {"shard": lower, "upper": upper, "key": key[:64] + "..."}
    started = {"type": "operationStarted", "fields": {}}
    expected = [[started, {"type": kind, "fields": fields}] for kind in ("shardSplit", "shardsMerged")]

    entries = cluster.json("cluster", "events", "table", "orders", "--kind", "operation")["entries"]
    assert [entry["events"] for entry in entries] == expected
    for entry, events in zip(entries, expected, strict=True):
        assert [one["event"] for one in cluster.json("cluster", "why", "op", entry["operation"])["decisions"]] == events

    admitted = cluster.json("cluster", "why", "node", "node-1", "--limit", 1000)["decisions"][0]["event"]
    assert admitted["type"] == "nodeAdmitted"
    assert admitted["fields"].items() >= {"node": "node-1", "isNew": True}.items()
