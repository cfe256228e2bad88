"""One health report behind status, doctor, health, metrics and the event log."""

import contextlib
import json
import time
import urllib.request

import pytest
from conftest import _running, run, wait_for

running = contextlib.contextmanager(_running)
UNREACHABLE, UNHEALTHY, TIMEOUT = 3, 5, 6


def report(cluster, health, code=None):
    """Waits for that state, with `code` as the first finding."""
    def check():
        doctor = cluster.json("doctor")
        return doctor["health"] == health and (not code or doctor["findings"][0]["code"] == code) and doctor
    return wait_for(check, what=f"{health} with {code}")


def names(finding, kind):
    return {one["name"] for one in finding["subjects"] if one["kind"] == kind}


def metrics(controller):
    with urllib.request.urlopen(f"http://{controller['admin']}/metrics", timeout=10) as page:
        return [line for line in page.read().decode().splitlines() if line.startswith(("kvcontroller_health", "kvcontroller_finding"))]


def test_the_first_finding_names_the_cause(fresh_cluster):
    cluster = fresh_cluster
    assert cluster.kvctl("table", "create", "orders").returncode == 0
    group = str(cluster.json("shard", "list", "orders")["shards"][0]["group"])
    cluster.kill("node-1")
    first, *rest = report(cluster, "degraded", "RK020")["findings"]
    assert names(first, "node") == {"node-1"}
    assert {one["causedBy"] for one in rest if one["code"] == "RK011"} == {"RK020"}

    cluster.kill("node-2")
    wait_for(lambda: [one["code"] for one in cluster.json("doctor")["findings"]].count("RK010") == 2, what="both leaders to step down")
    doctor = report(cluster, "unavailable", "RK010")
    [lost] = [one for one in doctor["findings"] if one["code"] == "RK010" and names(one, "group") == {group}]
    assert names(lost, "node") == {"node-1", "node-2"} and "orders" in names(lost, "table")
    assert "quorum" in doctor["summary"] and first["since"] < doctor["since"] <= time.time() * 1000
    assert [one["since"] for one in doctor["findings"] if (one["code"], one["subjects"]) == ("RK020", first["subjects"])] == [first["since"]]
    for command in ("status", "health"):
        assert cluster.json("cluster", command).items() >= {"health": "unavailable", "summary": doctor["summary"]}.items()
    lines = metrics(cluster.info["controllers"][0])
    assert {'kvcontroller_health{state="unavailable"} 1', 'kvcontroller_health{state="healthy"} 0',
            'kvcontroller_findings{code="RK020",severity="warning"} 2'} <= set(lines)
    [info] = [line for line in lines if line.startswith('kvcontroller_finding_info{code="RK010"')]
    assert 'nodes="node-1, node-2"' in info and "orders" in info

    cluster.start("node-1")
    cluster.start("node-2")
    wait_for(lambda: not any("RK010" in line for line in metrics(cluster.info["controllers"][0])), what="fresh metrics")


def test_a_risk_changes_the_state_and_no_exit_code(fresh_cluster):
    cluster = fresh_cluster
    assert cluster.kvctl("table", "create", "cache", "--replicas", 1).returncode == 0
    cluster.wait_until_healthy()
    [finding] = [one for one in report(cluster, "at_risk")["findings"] if one["code"] == "RK037"]
    assert names(finding, "table") == {"cache"}
    for command in ("status", "doctor", "health"):
        result = cluster.kvctl("cluster", command)
        assert result.returncode == 0 and result.stdout.startswith("at risk: "), result
    assert cluster.kvctl("table", "drop", "cache", "--yes").returncode == 0
    wait_for(lambda: "RK037" not in cluster.kvctl("doctor").stdout, what="the end of the finding")


def test_a_hanging_or_dead_controller_is_a_finding(fresh_cluster):
    cluster = fresh_cluster
    name = cluster.info["controllers"][0]["name"]
    for fail, code in ((cluster.pause, TIMEOUT), (cluster.kill, UNREACHABLE)):
        fail(name)
        doctor, health, status = (cluster.kvctl("cluster", command, "-o", "json", "--request-timeout", "1s", timeout=15) for command in ("doctor", "health", "status"))
        assert (doctor.returncode, health.returncode, status.returncode) == (code, code, UNHEALTHY)
        assert [json.loads(one.stdout)["health"] for one in (doctor, health, status)] == ["unknown"] * 3
        [finding] = json.loads(doctor.stdout)["findings"]
        assert finding["code"] == "RK007" and names(finding, "controller") == {name}


@pytest.mark.extended
def test_a_standby_exports_no_health_and_names_its_missing_peers(tmp_path):
    with running(tmp_path / "cluster", "--controllers", 3) as cluster:
        active, other, last = sorted(cluster.json("status")["controllers"], key=lambda one: not one["acting"])
        assert metrics(active) and not metrics(other)
        cluster.kill(other["name"], last["name"])
        wait_for(lambda: not metrics(active), what="the controller to step down")
        result = run("kvctl", "doctor", "-o", "json", "--controllers", active["rpc"], "--request-timeout", "1s")
        [finding] = json.loads(result.stdout)["findings"]
        assert result.returncode == UNHEALTHY and names(finding, "controller") == {other["name"], last["name"]}


@pytest.mark.extended
def test_events_are_linked_by_subject_and_not_by_text(fresh_cluster):
    cluster = fresh_cluster
    cluster.wait_until_risen()
    # This word is in the text of RK020, and not in that of RK011.
    assert cluster.kvctl("table", "create", "heartbeat").returncode == 0

    def logged(*subject, kind="finding"):
        return cluster.json("cluster", "events", *subject, "--kind", kind)["entries"]

    def codes(*subject):
        return sorted(entry["events"][0]["fields"]["code"] for entry in logged(*subject))

    cluster.kill("node-1")
    wait_for(lambda: codes("node", "node-1") == ["RK011", "RK011", "RK020"], 40, "the logged findings")
    assert codes("table", "heartbeat") == ["RK011"] and codes("node", "node-2") == []
    assert cluster.json("debug", "runbook", "RK011", "table", "heartbeat")["names"]["node"] == "node-1"

    controller = cluster.info["controllers"][0]["name"]
    cluster.kill(controller)
    cluster.start(controller)
    report(cluster, "degraded", "RK020")
    cluster.start("node-1")
    [resolved] = wait_for(lambda: logged("table", "heartbeat", kind="relief"), 40, "the resolution")
    assert names(resolved, "node") == {"node-1"}


@pytest.mark.extended
def test_stopping_a_decommissioned_node_is_a_notice(fresh_cluster):
    cluster = fresh_cluster
    cluster.wait_until_caught_up()
    assert cluster.kvctl("node", "decommission", "node-2", "--yes").returncode == 0
    cluster.kill("node-2")
    [finding] = wait_for(lambda: [one for one in cluster.json("doctor")["findings"]
                                  if one["code"] == "RK020" and names(one, "node") == {"node-2"}], what="the finding")
    assert finding["severity"] == "notice"
    cluster.wait_until_healthy()


@pytest.mark.extended
def test_a_secure_playground_says_how_to_log_in(tmp_path):
    with running(tmp_path / "cluster", "--secure", "--nodes", "1", "--replicas", "1") as cluster:
        assert cluster.kvctl("playground", "down").returncode == 0
        assert "kvctl user add" in cluster.kvctl("playground", "up", "--detach").stdout
