"""The cost of clients, tables and scripts, against the operating system's CPU times."""

import hashlib
import os
from pathlib import Path

import pytest
import redis
from conftest import wait_for
from measure_costs import gets
from test_metrics import page, value

SCRIPT = "local n = 0 for i = 1, 1000000 do n = n + i end return n"


def node_seconds(cluster):
    ticks = 0
    for name in cluster.daemons:
        if name.startswith("node"):
            fields = Path(f"/proc/{cluster.pid(name)}/stat").read_text().rsplit(")", 1)[1].split()
            ticks += int(fields[11]) + int(fields[12])
    return ticks / os.sysconf("SC_CLK_TCK")


def test_a_script_is_blamed_for_its_cpu_time_and_not_its_victim(fresh_cluster):
    cluster = fresh_cluster
    cluster.wait_until_risen()
    shop, reports = cluster.redis(client_name="shop"), cluster.redis(client_name="reports")
    shop.execute_command("KV.CREATE", "orders")
    shop.hset("orders", "a", "b")
    reports.rpush("jobs", "a")
    with pytest.raises(redis.ResponseError):
        reports.sadd("jobs", "a")
    for _ in range(20):
        pipeline = shop.pipeline(transaction=False)
        for _ in range(100):
            pipeline.hget("orders", "a")
        pipeline.execute()
    before = node_seconds(cluster)
    for _ in range(200):
        reports.eval(SCRIPT, 1, "report")
    used = node_seconds(cluster) - before
    name = "script " + hashlib.sha1(SCRIPT.encode()).hexdigest()

    def measured():
        lines = [line for daemon in cluster.daemons if daemon.startswith("node")
                 for line in page(cluster.daemons[daemon], "/debug/who")["commands"] if line["name"] == name]
        return sum(line["calls"] for line in lines) == 200 and sum(line["cpu_ns"] for line in lines) / 1e9

    # The nodes also replicate each call.
    assert 0.5 * used < wait_for(measured, what="the script in the nodes' reports") < 1.1 * used

    def report():
        who = cluster.json("load", "who")
        # The list is empty until the router first refreshes its report.
        return any(top["name"] == "reports" and top["nodesPercent"] > 75 for top in who["clients"][:1]) and who

    who = wait_for(report, what="the script's client at the top")
    clients, commands = ({one["name"]: one for one in who[kind]} for kind in ("clients", "commands"))
    assert clients["shop"]["operations"] > 5 * clients["reports"]["operations"]
    assert who["commands"][0]["name"] == name and commands[name]["p99Ms"] > 1
    assert commands["sadd"]["errors"] > 0 and commands["rpush"]["errors"] == 0
    assert name in cluster.kvctl("load", "who").stdout
    wait_for(lambda: any(sum(row["amounts"]) > 0.25e6 * used
                         for row in cluster.json("load", "heat", "--by", "time", "--client", "reports")["rows"]),
             what="the script's time in its client's heat map")

    def top():
        for _ in range(20):
            reports.eval(SCRIPT, 1, "report")
        gets(shop, "orders", 500)
        tables = cluster.json("load", "top")["tables"]
        return len(tables) == 2 and tables[1]["reads"] > tables[0]["writes"] and tables

    costliest, victim = wait_for(top, what="both tables in top")
    assert victim["name"] == "orders" and costliest["costPercent"] > 75


def test_pipelined_gets_do_not_pay_for_the_replication_of_single_puts(fresh_cluster):
    cluster = fresh_cluster
    cluster.wait_until_risen()
    reader, writer = cluster.redis(client_name="reader"), cluster.redis(client_name="writer")
    for table in ("catalog", "orders"):
        writer.execute_command("KV.CREATE", table)
        writer.hset(table, "a", "b")
    for number in range(1000):
        writer.hset("orders", str(number), "b")
        if number % 50 == 0:
            # Frames of this size are always timed, and smaller ones only in a sample.
            gets(reader, "catalog", 500)

    def report():
        who = cluster.json("load", "who")
        clients = {one["name"]: one for one in who["clients"]}
        return "reader" in clients and clients["reader"]["operations"] > 9 * clients["writer"]["operations"] and clients

    def seconds(label, **labels):
        return sum(value(node, f"kvnode_{label}_cpu_seconds_total", **labels) or 0 for node in cluster.info["nodes"])

    clients = wait_for(report, what="both clients in the report")
    assert 0 < 3 * clients["reader"]["nodesPercent"] < clients["writer"]["nodesPercent"]
    ids = {table["name"]: str(table["id"]) for table in cluster.json("table", "list")["tables"]}
    wait_for(lambda: 0 < 3 * seconds("table", table_id=ids["catalog"]) < seconds("table", table_id=ids["orders"])
             and seconds("command") == pytest.approx(seconds("table"), rel=0.02), what="the same costs in the metrics")
    assert seconds("command", command="(replication)") > seconds("command", command="(requests)")
