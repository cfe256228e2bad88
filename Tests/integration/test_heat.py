"""The history of load: the picture that kvctl draws of it, and that it outlives the controller that made it."""

import base64
import struct

import pytest
from admin_client import AdminClient
from conftest import Cluster, run, wait_for
from fake_controller import FakeController

#: 2023-11-14 22:14 UTC.
START = 1_700_000_040_000


def answer(**changes):
    """Eight minutes of two ranges of keys; nothing is known of the third one."""
    entry = {
        "by": "requests", "stepSeconds": 60,
        "columns": [{"at": START + 60_000 * place, "seconds": 0 if place == 2 else 60}
                    for place in range(8)],
        "rows": [
            {"table": "orders", "start": "", "end": "m",
             "amounts": [60 * rate for rate in (0, 1, 0, 2, 4, 256, 512, 128)]},
            {"table": "orders", "start": "m", "end": None, "amounts": [60 * 130] * 8}],
        "marks": [
            {"at": START + 185_000, "column": 3, "row": None, "kind": "leaders",
             "text": "node-1 leads group 2 instead of node-3", "show": "kvctl cluster events group 2",
             "undo": None},
            {"at": START + 310_000, "column": 5, "row": 0, "kind": "operation", "operation": 7,
             "text": "operation 7 is done", "show": "kvctl cluster events op 7",
             "undo": "kvctl ops reverse 7"}],
        "omitted": 0}
    return entry | changes


def drawn(result, *words):
    with FakeController(heat=result) as fake:
        done = run("kvctl", "load", "heat", *words, *fake.flags, env={"TZ": "UTC"})
    assert done.returncode == 0, done.stderr
    return [line.rstrip() for line in done.stdout.splitlines()], fake.asked


def test_the_picture_has_load_and_decisions():
    lines, asked = drawn(answer(), "orders", "--by", "requests")
    assert asked == [("heat", {"table": "orders", "by": "requests", "columns": 44})]
    assert lines == [
        "requests of orders, a column is 1 min; from 2023-11-14, UTC+00:00",
        "                 |22:14",
        "                    a",
        "(first)  m        .?.:b@#",
        "m        (last)  %%?%%%%%",
        "",
        ".:-=+*#%@  up to 512 requests/s, each twice the one before; ?: no data",
        "",
        "a  22:17:05  node-1 leads group 2 instead of node-3",
        "   kvctl cluster events group 2",
        "b  22:19:10  operation 7 is done",
        "   kvctl cluster events op 7; to undo: kvctl ops reverse 7",
    ]


def test_decisions_at_one_place_have_one_letter():
    mark = answer()["marks"][0]
    lines, _ = drawn(answer(marks=[mark, mark]), "orders")
    assert lines[2].strip() == "a" and [line[0] for line in lines if "22:17:05" in line] == ["a", "a"]


@pytest.mark.parametrize("measure, words", [
    ("bytes", "up to 512 B/s"), ("time", "up to 0.05 % of a node's time"), ("reads", "up to 512 reads/s")])
def test_amounts_have_their_unit(measure, words):
    lines, _ = drawn(answer(by=measure, marks=[]), "orders", "--by", measure)
    assert words in lines[-1]


def test_all_tables_are_named_and_nothing_is_no_picture():
    rows = [{"table": None, "start": "", "end": None, "amounts": [60] * 8},
            {"table": "a-table-with-a-long-name", "start": "", "end": None, "amounts": [0] * 8}]
    lines, _ = drawn(answer(rows=rows, marks=[]))
    assert lines[0].startswith("requests of all tables")
    assert lines[2].split() == ["(small", "tables)", "(first)", "(last)", "@@?@@@@@"]
    assert lines[3].split() == ["a-tabl..ong-name", "(first)", "(last)", "?"]
    assert drawn(answer(columns=[], rows=[], marks=[]))[0] == ["no load was recorded in this period"]
    assert drawn(answer(rows=[], marks=[]))[0][-1] == "no requests in this period"


def test_what_a_picture_is_confined_to_is_said():
    rows = [{"table": None, "start": "", "end": None, "amounts": [0, 3, 0, 0, 0, 0, 0, 0]}]
    slow = answer(by="slow", node="node-4", client="cart", notes=["Only those of cart."], rows=rows, marks=[])
    lines, asked = drawn(slow, "orders", "--by", "slow", "--node", "node-4", "--client", "cart")
    assert asked == [("heat", {"table": "orders", "by": "slow", "node": "node-4", "name": "cart", "columns": 44})]
    assert lines[0].startswith("slow requests of cart to orders") and lines[2].startswith("(the rest)")
    assert "up to 3 in a column" in lines[-2] and lines[-1] == "Only those of cart."


#: Longer than routers tell.
REPORT = "report" * 40


def columns_with_load(address):
    """Of the copy of one controller: {(kind of record, minute): cells, as they are encoded}."""
    found, mark, more = {}, None, True
    while more:
        with AdminClient(address) as client:
            copy = client.call("heat.copy", mark=mark, by="node", kind="client")["result"]
        mark, more = copy["mark"], copy["more"]
        records = base64.b64decode(copy["records"])
        while records:
            if records[0] == 1:
                length = struct.unpack_from("<I", records, 5)[0]
                records = records[9 + length + 2:]
                continue
            head = struct.Struct({2: "<BI8xI", 3: "<BI5xI", 4: "<BI5xI"}[records[0]])
            kind, start, length = head.unpack_from(records)
            if length:
                found[kind, start] = records[head.size:head.size + length]
            records = records[head.size + length:]
    return found


@pytest.mark.extended
def test_the_history_outlives_the_acting_controller(tmp_path):
    cluster = Cluster(tmp_path / "cluster", "--controllers", "3")
    cluster.up()
    try:
        cluster.wait_until_risen()
        assert cluster.kvctl("table", "create", "orders", "--split", "m").returncode == 0
        client = cluster.redis(client_name="cart")
        client.hset("orders", mapping={f"a{number}": "v" * 100 for number in range(300)})
        client.hset("orders", mapping={f"z{number}": "v" * 100 for number in range(100)})
        reader = cluster.redis().pipeline(transaction=False).hget("orders", "a1").client_setname(REPORT)
        for _ in range(7):
            reader.hget("orders", "z1")
        assert all(reader.client_setname("idle").execute())
        cluster.redis(client_name="other").execute_command("KV.CREATE", "events")
        cluster.redis(client_name="other").hset("events", "a", "b")
        assert client.execute_command("KV.CREATE", "spread", "PARTITION", "HASH")
        client.hset("spread", mapping={f"k{number}": "v" * 100 for number in range(400)})
        assert len(cluster.redis(client_name="lister").hgetall("spread")) == 400

        def rows(measure, *words):
            shown = cluster.json("load", "heat", "orders", "--by", measure, *words)["rows"]
            return {row["start"]: sum(row["amounts"]) for row in shown}

        # Nodes tell every ten seconds, the controller keeps it every fifteen.
        wait_for(lambda: rows("writes") == {"": 300, "m": 100}, 60, "each write in the row of its key")
        assert rows("bytes")["m"] > 100 * 100 and rows("time")[""] >= 300

        def by_node():
            return {node["name"]: rows("writes", "--node", node["name"]) for node in cluster.json("node", "list")["nodes"]}

        served = by_node()
        assert [sum(one.get(start, 0) for one in served.values()) for start in ("", "m")] == [300, 100]
        assert sum(map(bool, served.values())) < len(served), "only leaders serve"
        # Routers tell of their clients every five seconds.
        wait_for(lambda: rows("writes", "--client", "cart") == {"": 300, "m": 100}, what="the writes of the client")
        wait_for(lambda: rows("reads", "--client", REPORT) == {"m": 7}, what="only the reads of another one")
        assert rows("bytes", "--client", REPORT)["m"] == 7 * 102
        assert rows("requests", "--client", "default") == {"": 1}, "one without a name goes by its user"
        listed = wait_for(lambda: cluster.json("load", "heat", "--by", "bytes", "--client", "lister")["rows"], what="a list")
        amounts = [sum(row["amounts"]) for row in listed]
        assert sum(amounts) > 400 * 100 and max(amounts) < sum(amounts) / 10, "it is of all shards"
        assert "idle" not in [one["name"] for one in cluster.json("load", "who")["clients"]], "it has asked for nothing"
        both = cluster.kvctl("load", "heat", "--client", "cart", "--node", "node-1")
        assert both.returncode != 0 and "not by both" in both.stderr
        for flag in ("--node", "--client"):
            assert cluster.kvctl("load", "heat", flag, "never").returncode == 7

        split = cluster.kvctl("split", "orders", "--at", "f", "--to", "none", "--wait")
        assert split.returncode == 0, split.stderr
        mark = wait_for(lambda: [one for one in cluster.json("load", "heat", "orders")["marks"]
                                 if one["kind"] == "operation"], what="the split in the picture")[-1]
        assert mark["row"] == 0 and mark["show"] == f"kvctl cluster events op {mark['operation']}"
        shown = wait_for(lambda: cluster.json("load", "heat", "--client", "other"), what="the picture of a client of another table")
        assert [row["table"] for row in shown["rows"]] == ["events"]
        assert not [one for one in shown["marks"] if one["kind"] == "operation"]
        assert cluster.kvctl(*mark["undo"].split()[1:], "--wait").returncode == 0

        controllers = cluster.json("controller", "list")["controllers"]
        acting = next(one for one in controllers if one["acting"])
        others = [one for one in controllers if not one["acting"]]
        wait_for(lambda: all(columns_with_load(one["rpc"]) == columns_with_load(acting["rpc"]) != {}
                             for one in others), 60, "equal copies")
        cluster.kill(acting["name"])
        wait_for(lambda: any(one["acting"] for one in cluster.json("controller", "list")["controllers"]
                             if one["name"] != acting["name"]), what="the next acting controller")
        wait_for(lambda: rows("writes") == {"": 300, "m": 100}, what="the history there")
        assert by_node() == served
        assert rows("writes", "--client", "cart") == {"": 300, "m": 100}
        unknown = cluster.kvctl("load", "heat", "never")
        assert unknown.returncode == 7 and "there is no table named never" in unknown.stderr
    finally:
        cluster.down()
