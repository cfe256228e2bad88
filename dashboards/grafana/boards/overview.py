"""Cluster health and load."""

from boards import ALERTS, CHOSEN, chosen, cluster, quantile, rate, whole
from panels import board, histogram, row, rows_heatmap, stat, table, timeseries

ERRORS = 'result=~"unknown|unavailable|overloaded|failed"'
RED_ABOVE_ZERO = [(0, "green"), (1, "red")]
ORANGE_ABOVE_ZERO = [(0, "green"), (1, "orange")]
#: Rates over a window keep their value after the last router has died.
WHILE_A_ROUTER_IS_UP = " and on () " + whole("up", 'job="kvrouter"') + " == 1"
#: The states of the health model with their colors, from best to worst.
STATES = {"healthy": "green", "at_risk": "yellow", "unknown": "red", "degraded": "orange",
          "unavailable": "red"}
#: The position of the current state in STATES.
HEALTH = "max(" + " or ".join(
    f"{place} * (" + whole("kvcontroller_health", f'state="{state}"') + " == 1)"
    for place, state in enumerate(STATES)) + ")"

BOARD = board(
    "rangekeeper-overview", "Rangekeeper / Overview",
    "Health, traffic, latency, errors and capacity of the whole cluster.", "kv_build_info", [
        row("Health",
            stat("Health", "short",
                 "As in kvctl status. Unknown without an active controller.",
                 HEALTH, width=24, steps=list(enumerate(STATES.values())), missing="Unknown",
                 names=[state.replace("_", " ").capitalize() for state in STATES],
                 runbook="KVHealthUnknown"),
            stat("Availability", "percentunit",
                 "Requests without a server error in the last hour. The SLO is 99.9 %.",
                 "1 - " + whole("job:kvrouter_errors:ratio_rate1h") + WHILE_A_ROUTER_IS_UP,
                 steps=[(0.99, "orange"), (0.999, "green")], decimals=3, runbook="KVErrorBudgetFast"),
            stat("Requests", "reqps", "Client commands per second, all routers.",
                 whole("job:kvrouter_requests:rate5m") + WHILE_A_ROUTER_IS_UP),
            stat("Within 102.4 ms", "percentunit",
                 "Requests completed within 102.4 ms in the last hour. The SLO is 99 %.",
                 "1 - " + whole("job:kvrouter_slow:ratio_rate1h") + WHILE_A_ROUTER_IS_UP,
                 steps=[(0.9, "orange"), (0.99, "green")], decimals=3, runbook="KVLatencyBudget"),
            stat("Unavailable shards", "short", "Shards in groups without a serving leader.",
                 whole("job:kvcontroller_shards:max", 'health="unavailable"'), steps=RED_ABOVE_ZERO,
                 runbook="KVShardsUnavailable"),
            stat("Under-replicated shards", "short",
                 "Shards in groups that lack a live replica.",
                 whole("job:kvcontroller_shards:max", 'health="under_replicated"'),
                 steps=ORANGE_ABOVE_ZERO, runbook="KVShardsUnderReplicated"),
            stat("Unhealthy nodes", "short", "Degraded, suspect or down nodes.",
                 "sum(" + whole("job:kvcontroller_nodes:max", 'state=~"ill|suspect|down"') + ")",
                 steps=ORANGE_ABOVE_ZERO, runbook="KVNodeUnwell"),
            stat("Spares", "short", "Nodes that could replace one that fails.",
                 whole("job:kvcontroller_nodes:max", 'state="spare"'), runbook="KVSparePoolEmpty"),
            stat("Firing alerts", "short", "Excludes KVWatchdog.",
                 f'count(ALERTS{{{ALERTS}, alertstate="firing"}})'
                 " or 0 * count(" + whole("job:kv_targets_up:sum") + " > 0)",
                 steps=RED_ABOVE_ZERO)),
        row("Findings and alerts",
            table("Findings", "As in kvctl doctor. Run kvctl debug runbook CODE for an explanation.",
                  cluster("kvcontroller_finding_info", by="code, severity, nodes, tables, subjects"),
                  ["code", "severity", "nodes", "tables", "subjects"], width=12, runbook="KVFinding"),
            table("Alerts", "Firing and pending alerts.", f"ALERTS{{{ALERTS}}}",
                  ["alertname", "alertstate", "severity", "job", "instance"], width=12)),
        row("Traffic",
            timeseries("Requests by operation", "reqps", "Client commands per second.",
                       ("sum by (op) (" + rate("kvrouter_requests_total") + ")", "{{op}}"),
                       stacked=True),
            timeseries("Load of the busiest groups", "reqps",
                       "Requests per second of the ten busiest groups, by rank.",
                       (cluster("kvcontroller_group_requests_per_second", by="rank"), "{{rank}}")),
            timeseries("Control plane operations", "short",
                       "Splits, moves, merges and replacements in progress.",
                       (whole("job:kvcontroller_operations_in_flight:max"), "{{kind}}"), stacked=True),
            rows_heatmap("Load by shard", "reqps",
                         "Requests per second of each node's busiest shards: one row for each"
                         " shard, the darker the busier. A row that stays dark is a hot shard.",
                         "sum by (shard) (" + chosen("kvnode_shard_operations_per_second") + ")",
                         "shard {{shard}}")),
        row("Latency",
            timeseries("p99 by operation", "s",
                       "From reading a command to its reply, at the routers.",
                       (quantile(0.99, "kvrouter_request_duration_seconds", "op"), "{{op}}"),
                       runbook="KVLatencyBudget"),
            timeseries("Median by operation", "s",
                       "From reading a command to its reply, at the routers.",
                       (quantile(0.5, "kvrouter_request_duration_seconds", "op"), "{{op}}")),
            histogram("Latency distribution", "All client commands by how long they took.",
                      "sum by (le) (" + rate("kvrouter_request_duration_seconds_bucket") + ")",
                      width=8)),
        row("Errors",
            timeseries("Error ratio", "percentunit",
                       "Server errors as a fraction of all client commands.",
                       ("sum(" + rate("kvrouter_requests_total", ERRORS) + ") / sum("
                        + rate("kvrouter_requests_total") + ")", "errors"),
                       runbook="KVErrorBudgetFast"),
            timeseries("Requests by result", "reqps",
                       "All results except ok. A failed condition is not an error.",
                       ("sum by (result) (" + rate("kvrouter_requests_total", 'result!="ok"')
                        + ")", "{{result}}")),
            timeseries("Requests shed", "reqps", "Rejected because a queue was full.",
                       ("sum by (instance, reason) (" + rate("kvrouter_requests_shed_total")
                        + ")", "{{instance}} {{reason}}"),
                       ("sum by (instance, reason) (" + rate("kvnode_requests_shed_total")
                        + ")", "{{instance}} {{reason}}"), runbook="KVRequestsShed")),
        row("Capacity",
            timeseries("Disk usage", "percentunit", "Used share of each data directory's disk.",
                       (f"1 - instance_disk:kvnode_disk_free:ratio{{{CHOSEN}}}",
                        "{{instance}} {{disk}}"), maximum=1, runbook="KVDiskLow"),
            timeseries("Data", "bytes", "Bytes of engines and logs of each node.",
                       ("sum by (instance) (" + chosen("kvnode_data_bytes") + ")",
                        "{{instance}}"), stacked=True),
            timeseries("CPU", "short", "CPU cores in use, by process.",
                       (rate("process_cpu_seconds_total"), "{{instance}}")),
            timeseries("Memory", "bytes", "Resident memory of each process.",
                       (chosen("process_resident_memory_bytes"), "{{instance}}")),
            timeseries("File descriptors", "percentunit", "Fraction of the open file limit in use.",
                       (chosen("process_open_fds") + " / " + chosen("process_max_fds"),
                        "{{instance}}"), runbook="KVFileDescriptors"),
            timeseries("Clock skew", "s",
                       "Absolute offset from the active controller's clock.",
                       ("abs(" + chosen("kv_clock_offset_seconds") + ")", "{{instance}}"),
                       runbook="KVClockOffset"),
            timeseries("Versions", "short", "Processes by the version that they run.",
                       ("count by (version) (" + chosen("kv_build_info") + ")", "{{version}}"),
                       stacked=True, runbook="KVVersionSkew")),
    ])
