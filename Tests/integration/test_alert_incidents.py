"""What an incident notifies from its start until well after its end, with the shipped durations.

promtool evaluates all rules over a timeline of metrics. The example's inhibitions are translated to PromQL, so an
alert counts if it escapes them for a single evaluation. That is stricter than Alertmanager, which waits and batches.
"""

import itertools
import json
import subprocess

import pytest
from promtool_cases import SHIPPED, format_series, groups, load, run

EXAMPLE = SHIPPED / "alertmanager.example.yml"
#: Minutes: the example's scrape interval, and the length of a timeline.
STEP, LENGTH = 0.25, 50
JOBS = {"node": "kvnode", "router": "kvrouter", "controller": "kvcontrollerd"}
CONTROLLERS = ("controller-1", "controller-2", "controller-3")
ROUTERS = ("router-1", "router-2")
NODES = ("node-1", "node-2", "node-3")


def metrics(state):
    """Yields (instance, metric, labels, value) for one scrape. Values of counters are increments."""
    live = [name for name in CONTROLLERS if name not in state]
    active = live[0] if len(live) > 1 and "election" not in state else None
    dead = sum(name in state for name in NODES)
    unavailable = dead > 1 or "no leader" in state
    errors = unavailable or bool({"errors", "disk full"} & state)
    for name in CONTROLLERS + ROUTERS + NODES:
        if name not in ROUTERS or "routers forgotten" not in state:
            yield name, "up", {}, name not in state
    for name in live:
        yield name, "kvcontroller_serving", {}, name == active
    if active:
        yield active, "kvcontroller_shards", {"health": "unavailable"}, unavailable
        yield active, "kvcontroller_shards", {"health": "under_replicated"}, dead == 1
        yield active, "kvcontroller_groups", {"health": "no_quorum"}, dead > 1
        yield active, "kvcontroller_nodes", {"state": "down"}, dead
        yield active, "kvcontroller_replicas_irreplaceable", {}, dead
        yield active, "kvcontroller_metadata_role", {"role": "leader"}, 1
        yield active, "kvcontroller_metadata_members", {}, 3
        yield active, "kvcontroller_metadata_members_reachable", {}, len(live)
        findings = {"RK002": len(live) < 3, "RK006": set(ROUTERS) & state, "RK020": dead, "RK090": errors}
        findings["RK092"] = "no telemetry" in state
        for code, present in findings.items():
            if present and "release 0.3" not in state:
                yield active, "kvcontroller_findings", {"code": code, "severity": "warning"}, 1
    if "router-2" not in state:
        fast = not errors and "disk slow" not in state
        yield "router-2", "kvrouter_groups_unroutable", {}, unavailable
        yield "router-2", "kvrouter_controller_connected", {}, bool(active)
        yield "router-2", "kvrouter_requests_total", {"result": "ok"}, 100 * (not errors)
        yield "router-2", "kvrouter_requests_total", {"result": "unavailable"}, 100 * errors
        yield "router-2", "kvrouter_request_duration_seconds_bucket", {"le": "0.1024"}, 100 * fast
        yield "router-2", "kvrouter_request_duration_seconds_count", {}, 100
    if "node-3" not in state:
        disk = {"disk": "/data"}
        yield "node-3", "kvnode_disk_size_bytes", disk, 100
        yield "node-3", "kvnode_disk_free_bytes", disk, 7 if {"disk low", "disk full"} & state else 50
        yield "node-3", "kvnode_disk_full", disk, "disk full" in state
        yield "node-3", "kvnode_disk_failed", disk, "disk failed" in state
        yield "node-3", "kvnode_checksum_failures_total", {"source": "engine"}, "checksum" in state
        for bound, count in (("0.1", "disk slow" not in state), ("3.2", 1), ("+Inf", 1)):
            yield "node-3", "kvnode_wal_fsync_duration_seconds_bucket", {"le": bound}, count


def input_series(cluster, faults):
    steps = range(int(LENGTH / STEP) + 1)
    samples, totals = {}, {}
    for step in steps:
        state = {fault for fault, start, end in faults if start <= step * STEP < end}
        for instance, metric, labels, value in metrics(state):
            target = {"job": JOBS[instance.partition("-")[0]], "instance": instance, "zone": instance[-1]}
            series = format_series(metric, labels | target | {"cluster": cluster})
            is_counter = metric.endswith(("_total", "_bucket", "_count"))
            totals[series] = value + (totals.get(series, 0) if is_counter else 0)
            samples.setdefault(series, {})[step] = str(totals[series])
    return [
        {"series": series, "values": " ".join(values.get(step, "stale") for step in steps)}
        for series, values in samples.items()
    ]


def uninhibited():
    """PromQL for the firing alerts that no inhibition of the example suppresses."""

    def firing(matchers):
        return 'ALERTS{alertstate="firing", ' + ", ".join(matchers) + "}"

    return firing(['severity!="none"']) + "".join(
        f" unless ({firing(rule['target_matchers'])} and on ({', '.join(rule['equal'])})"
        f" {firing(rule['source_matchers'])})"
        for rule in load(EXAMPLE)["inhibit_rules"]
    )


def down(names, start=5, end=25):
    return [(name, start, end) for name in names]


QUORUM = down(NODES[:2])
#: Name: faults as (dead daemon or condition, first minute, end), then all pages, then all warnings.
INCIDENTS = {
    "quorum": (QUORUM, "KVShardsUnavailable", ""),
    "quorum on 0.3": ([*QUORUM, ("release 0.3", 0, LENGTH)], "KVShardsUnavailable", ""),
    "quorum, noticed late and slow to recover": ([*QUORUM, ("no leader", 4.5, 30)], "KVShardsUnavailable", ""),
    "quorum and failovers": ([*QUORUM, ("election", 5.25, 5.75), ("election", 12, 12.75)], "KVShardsUnavailable", ""),
    "quorum, and a failover as it fires": ([*QUORUM, ("election", 5.75, 6.25)], "KVClusterOutage", ""),
    "quorum, then controllers, then routers": (
        QUORUM + down(CONTROLLERS, 10, 22) + down(ROUTERS, 14, 22),
        "KVShardsUnavailable KVControllerNotServing KVNoRouter",
        "",
    ),
    "quorum, then a disk": ([*QUORUM, ("disk failed", 12, 25)], "KVShardsUnavailable", "KVDiskFailed"),
    "quorum, later errors": ([*QUORUM, ("errors", 33, 38)], "KVShardsUnavailable KVErrorBudgetFast", ""),
    "quorum twice": (QUORUM + down(NODES[:2], 32, 40), "KVShardsUnavailable KVShardsUnavailable", ""),
    "controllers": (down(CONTROLLERS[:2]), "KVControllerNotServing", ""),
    "controllers, then quorum": (
        down(CONTROLLERS) + down(NODES[:2], 12, 30),
        "KVControllerNotServing KVShardsUnavailable",
        "",
    ),
    "frozen router": (down(["router-1", "no telemetry"]), "", "KVRouterDown"),
    "routers": (down(ROUTERS), "KVNoRouter", ""),
    "routers that 0.3 forgets": (
        [*down(ROUTERS, 5, 40), ("routers forgotten", 10, 40), ("release 0.3", 0, LENGTH)],
        "KVNoRouter",
        "",
    ),
    "two machines": (QUORUM + down(CONTROLLERS[:2], 5.25) + down(ROUTERS[:1]), "KVClusterOutage", ""),
    "site": (down(ROUTERS, 5, 20) + down(CONTROLLERS, 5.5, 25) + down(NODES, 5, 30), "KVClusterOutage", ""),
    "one machine": (
        down(["node-1", "router-1", "controller-1"], 5, 42),
        "",
        "KVNodeDown KVRouterDown KVControllerDown",
    ),
    "rolling restart": (
        [(name, 5 + 2 * place, 6.5 + 2 * place) for place, name in enumerate(CONTROLLERS + NODES + ROUTERS)]
        + [("election", 5, 5.5)],
        "",
        "",
    ),
    "brief outages that recur": (
        [("no leader", start, start + 0.5) for start in range(5, 25)],
        "KVErrorBudgetFast",
        "",
    ),
    "full disk": (down(["disk full"]), "KVDiskLow", "KVClientsAffected"),
    "low disk, then errors": ([("disk low", 5, 40), ("errors", 15, 25)], "KVDiskLow KVErrorBudgetFast", ""),
    "slow disk": (down(["disk slow"]), "KVLatencyBudget", "KVWalFsyncSlow"),
    "corrupt disk": ([("checksum", 5, 5.25), ("disk failed", 5.25, 25)], "KVChecksumFailure", "KVDiskFailed"),
    "failed disk": (down(["disk failed"]), "", "KVDiskFailed"),
    "failed disk with a last replica": (down(["disk failed", "no leader"]), "KVShardsUnavailable", "KVDiskFailed"),
}


@pytest.mark.parametrize("order", [1, pytest.param(-1, marks=pytest.mark.extended)], ids=["forward", "reverse"])
def test_notifications(order, tmp_path):
    """Each incident is a cluster of the same server. Prometheus evaluates rule groups in no particular order."""
    rules = [rule for group in (groups("rules") + groups("alerts"))[::order] for rule in group["rules"]]
    rules += [
        {"record": "sent", "expr": f"group by (cluster, alertname, severity) ({uninhibited()})"},
        {"record": "started", "expr": "sent unless sent offset 1ms"},
    ]
    (tmp_path / "rules.yml").write_text(json.dumps({"groups": [{"name": "all", "rules": rules}]}))
    series, checks = [], [{"expr": "sent", "exp_samples": []}]
    for cluster, (faults, pages, warnings) in INCIDENTS.items():
        series += input_series(cluster, faults)
        for severity, names in (("critical", pages.split()), ("warning", warnings.split())):
            starts = f'count_over_time(started{{cluster="{cluster}", severity="{severity}"}}[{LENGTH}m])'
            expected = [{"labels": f'{{alertname="{name}"}}', "value": names.count(name)} for name in set(names)]
            checks.append({"expr": f"sum by (alertname) ({starts})", "exp_samples": expected})
    checks = [check | {"eval_time": f"{LENGTH}m"} for check in checks]
    for cluster, name, minute in (("routers that 0.3 forgets", "KVNoRouter", 39), ("site", "KVClusterOutage", 29)):
        lasting = f'count(sent{{cluster="{cluster}", alertname="{name}"}})'
        checks.append({"expr": lasting, "eval_time": f"{minute}m", "exp_samples": [{"labels": "{}", "value": 1}]})
    case = {"interval": "15s", "input_series": series, "promql_expr_test": checks}
    run({"rule_files": ["rules.yml"], "evaluation_interval": "15s", "tests": [case]}, tmp_path)


def test_other_products_keep_their_route(tmp_path):
    config = load(EXAMPLE)
    config["route"]["receiver"] = "theirs"
    config["receivers"].append({"name": "theirs"})
    path = tmp_path / "alertmanager.yml"
    path.write_text(json.dumps(config))

    def receiver(*labels):
        command = ["amtool", "config", "routes", "test", f"--config.file={path}", "cluster=main", *labels]
        return subprocess.check_output(command, text=True, timeout=60).strip()

    for name, severity in itertools.product(("NodeDown", "KVMHostDown", "KVStoreFailure"), ("critical", "warning")):
        assert receiver(f"alertname={name}", f"severity={severity}") == "theirs"
    for name in {rule["alert"] for group in groups("alerts") for rule in group["rules"]}:
        assert receiver(f"alertname={name}") != "theirs", name
