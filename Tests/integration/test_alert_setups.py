"""Every case in dashboards/prometheus/tests also holds in a Prometheus that differs from the example."""

import re

import pytest
from promtool_cases import SHIPPED, format_series, groups, load, parse_series, run

FILES = sorted((SHIPPED / "tests").glob("*.yml"))
#: Target labels that the rules tolerate in any scrape configuration. Our metrics also use the last three.
COMMON = ("zone", "pod", "node", "role", "version")
#: Further labels of our metrics, which targets may use with `honor_labels`.
HONORED = (*COMMON, "state", "kind", "health", "domain", "code", "source", "use")
#: Metric names that other products may export too.
GENERIC = re.compile(r"up$|process_|kv_")

every_file = pytest.mark.parametrize("path", FILES, ids=lambda path: path.stem)


def suite_of(path):
    suite = load(path)
    suite["rule_files"] = [str(path.parent / name) for name in suite["rule_files"]]
    return suite


def relabel(case, change):
    """Applies `change` to the labels of the input series and of the expected alerts."""

    def changed(text):
        name, labels = parse_series(text)
        return format_series(name, change(labels))

    for series in case["input_series"]:
        series["series"] = changed(series["series"])
    for check in case.get("promql_expr_test", []):
        for sample in check["exp_samples"]:
            sample["labels"] = changed(sample["labels"])
    for check in case.get("alert_rule_test", []):
        for alert in check["exp_alerts"]:
            alert["exp_labels"] = change(alert["exp_labels"])


def add_target_labels(case, names, honor_labels):
    """Gives each target its own value of each label, and resolves conflicts as a scrape does."""

    def scraped(labels):
        if "instance" not in labels:
            return labels
        target = {name: f"{name}-of-{labels['instance']}" for name in names}
        if honor_labels:
            return target | labels
        return labels | target | {f"exported_{name}": labels[name] for name in names if name in labels}

    relabel(case, scraped)


def add_other_product(case):
    """Adds a job with the same instance names and generic metrics, once with our values and once with zeros."""
    for number, series in enumerate(list(case["input_series"])):
        name, labels = parse_series(series["series"])
        if GENERIC.match(name):
            for job, values in (("kvstore", series["values"]), ("node", "0x300")):
                foreign = labels | {"job": job, "version": f"9.{number}", "exported_version": f"9.{number}"}
                case["input_series"].append({"series": format_series(name, foreign), "values": values})


def move_to_cluster(case, cluster):
    relabel(case, lambda labels: labels | {"cluster": cluster})
    for check in case.get("promql_expr_test", []):
        # An alert that has lost its cluster label is an error in every case.
        check["expr"] = check["expr"].replace("{", f'{{cluster=~"{cluster}|", ')
    for check in case.get("alert_rule_test", []):
        for alert in check["exp_alerts"]:
            notes = alert["exp_annotations"]
            notes["description"] = notes["description"].replace("cluster main", f"cluster {cluster}")
            if notes["dashboard_url"]:
                notes["dashboard_url"] += f"&var-cluster={cluster}"


def in_one_server(cases):
    """Turns each case into a cluster, and runs those with the same sample interval side by side."""
    servers, separate = {}, []
    for case in cases:
        # This alert belongs to the Prometheus server, not to a cluster.
        if case["name"].startswith("KVWatchdog"):
            separate.append(case)
            continue
        move_to_cluster(case, re.sub(r"\W+", "-", case["name"]))
        if "alert_rule_test" in case:
            # These checks cannot select a cluster. Their texts must not name a neighbor's nodes or findings.
            for series in ('kvcontroller_finding_info{code="RK010", tables="x"', 'up{job="kvrouter", instance="x"'):
                case["input_series"].append({"series": series + ', cluster="A"}', "values": "0x90"})
            case["input_series"].append({"series": 'kvcontroller_serving{cluster="A"}', "values": "1x90"})
            separate.append(case)
            continue
        interval = case["interval"]
        server = servers.setdefault(interval, {"interval": interval, "input_series": [], "promql_expr_test": []})
        server["input_series"] += case["input_series"]
        server["promql_expr_test"] += case["promql_expr_test"]
    return [*servers.values(), *separate]


@every_file
@pytest.mark.parametrize(
    ("names", "honor_labels"),
    [
        pytest.param(COMMON, False, id="renamed"),
        pytest.param(HONORED, True, id="honored", marks=pytest.mark.extended),
        pytest.param((), False, id="plain", marks=pytest.mark.extended),
    ],
)
def test_many_clusters_in_one_server(path, names, honor_labels, tmp_path):
    suite = suite_of(path)
    for case in suite["tests"]:
        add_target_labels(case, names, honor_labels)
        add_other_product(case)
    run(suite | {"tests": in_one_server(suite["tests"])}, tmp_path)


@every_file
@pytest.mark.extended
def test_target_labels_without_a_cluster_label(path, tmp_path):
    suite = suite_of(path)
    for case in suite["tests"]:
        add_target_labels(case, COMMON, honor_labels=False)
        add_other_product(case)
    run(suite, tmp_path)


def test_targets_that_are_missing_or_gain_a_cluster_label(tmp_path):
    def case(series, pages):
        count = 'count(last_over_time(ALERTS{severity="critical", alertstate="firing"}[1h])) or vector(0)'
        check = {"expr": count, "eval_time": "30m", "exp_samples": [{"labels": "{}", "value": pages}]}
        return {"interval": "1m", "input_series": series, "promql_expr_test": [check]}

    jobs = ("kvnode", "kvrouter", "kvcontrollerd")
    relabeled = [
        {"series": format_series(name, {"job": job} | labels), "values": values}
        for name, job in [*(("up", job) for job in jobs), ("kvcontroller_serving", "kvcontrollerd")]
        for labels, values in (({}, "1x4 stale"), ({"cluster": "main"}, "_x5 1x30"))
    ]
    files = [str(SHIPPED / name) for name in ("rules/*.yml", "alerts/*.yml")]
    run({"rule_files": files, "tests": [case(relabeled, 0), case([], len(jobs))]}, tmp_path)


@pytest.mark.docs
def test_no_rule_mixes_clusters():
    """Also covers recording rules and annotations that no case reads."""
    for group in groups("rules") + groups("alerts"):
        for rule in group["rules"]:
            expression = re.sub(r"#.*", "", rule["expr"])
            assert not re.search(r"\b(scalar|absent|sum|min|max|count)\(|without \([^)]*instance", expression), rule
            # `or on ()` supplies a default when there is no cluster at all.
            for labels in re.findall(r"\b(?:by|on) \(([^)]*)\)", expression.replace("or on ()", "")):
                assert "cluster" in labels.split(", "), rule
            for text in rule.get("annotations", {}).values():
                assert len(re.findall(r"\bquery\b", text)) == text.count("cluster=%q"), rule
