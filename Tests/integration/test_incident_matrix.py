"""The incident matrix of Runbooks/README.md, on real daemons with Prometheus, Alertmanager and Chromium.

Add `-rP` to see the detection times.
"""

import contextlib
import re
import time
from collections.abc import Callable
from dataclasses import dataclass

import pytest
from conftest import REPOSITORY, wait_for
from incidents import clients, clusters, faults, hosts, links, repairs, space
from incidents.clusters import playground, succeed
from incidents.monitoring import HEARTBEAT, MINUTE, PAGER, TICKETS, Monitoring, compress
from incidents.observer import Observer, poll
from test_console import chromium  # noqa: F401

#: Seconds that `doctor` may take beyond the threshold, and the other views beyond `doctor`.
GRACE = 15
#: Seconds of traffic from which the controller learns the usual latency and load.
BASELINE = 35
THREE_ZONES = playground()


def link(name):
    return f"[{name}]({name}.md)" if name else "none"


@dataclass(frozen=True)
class Row:
    title: str
    action: Callable
    code: str | None = None
    #: The kinds of subject that the finding names.
    names: str = ""
    #: Seconds for which the cause must last to be reported.
    threshold: int = 0
    health: str = "healthy"
    page: str | None = None
    #: A warning alert that must reach the working-day receiver.
    ticket: str | None = None
    cluster: Callable = THREE_ZONES
    prepare: Callable = lambda cluster, request: None
    markers: tuple[str, ...] = ("extended",)

    @property
    def markdown(self):
        finding = [link(self.code), self.names, f"{self.threshold} s", f"`{self.health}`"] if self.code else ["-"] * 4
        return f"| {' | '.join([self.title, *finding, link(self.page), link(self.ticket) if self.ticket else '-'])} |"


@dataclass(frozen=True, kw_only=True)
class Pair(Row):
    """A second incident begins while the first one lasts. `threshold` applies to each."""

    second: Callable
    second_code: str
    #: Seconds between the report of the first and the start of the second.
    gap: int = 0
    #: The second has no effects here, so it must not be given as the cause of any finding.
    is_second_harmless: bool = False
    #: Other findings that need no cause.
    unexplained: tuple[str, ...] = ()

    @property
    def markdown(self):
        cells = [self.title, f"{link(self.code)}, {link(self.second_code)}", f"`{self.health}`", link(self.page)]
        return f"| {' | '.join(cells)} |"


#: Rules run so fast that a few seconds without CPU would page.
GATE = ("timing",)
TRAFFIC = ("extended", "traffic_detection")
GRAY = (*TRAFFIC, "gray_detection")
TWO_ROUTERS = playground("--routers", "2")
THREE_CONTROLLERS = playground("--controllers", "3")

INCIDENTS = [
    Row("A leader's node dies", faults.node_loss, "RK020", "node", 0, "degraded", ticket="KVNodeDown", markers=GATE),
    Row("A zone dies", faults.zone_loss, "RK020", "node, zone", 0, "degraded", ticket="KVNodeDown"),
    Row("Two of three replicas die", faults.quorum_loss, "RK010", "node, table", 0, "unavailable",
        page="KVShardsUnavailable", markers=GATE),
    Row("One of two routers dies", faults.router_loss, "RK006", "router", 0, "at_risk", ticket="KVRouterDown",
        cluster=TWO_ROUTERS),
    Row("All routers die", faults.loss_of_all_routers, "RK003", "router", 0, "unavailable", page="KVNoRouter",
        cluster=TWO_ROUTERS, markers=GATE),
    Row("The active controller of three dies", faults.controller_loss, "RK002", "controller", 0, "degraded",
        ticket="KVControllerDown", cluster=THREE_CONTROLLERS),
    Row("All controllers die", faults.loss_of_all_controllers, "RK007", "controller", 0, "unknown",
        page="KVControllerNotServing", cluster=THREE_CONTROLLERS),
    Row("A leader stalls for 150 ms at a time", faults.stalling_leader, "RK024", "node", 3, "degraded",
        ticket="KVNodeUnwell", markers=GRAY),
    Row("A leader's disk takes 300 ms per sync", faults.slow_disk, "RK021", "node", 3, "degraded",
        ticket="KVNodeUnwell", cluster=clusters.stallable, markers=GRAY),
    Row("A disk fills up", faults.full_disk, "RK022", "node", 0, "degraded", page="KVDiskLow",
        prepare=faults.mount_small_disk),
    Row("Packets from a leader to one follower are lost", faults.one_way_partition, "RK026", "node", 8, "degraded",
        ticket="KVPeersUnreachable", cluster=clusters.PartitionableCluster),
    Row("A follower's link carries a quarter of the writes", repairs.slow_link, "RK012", "node", 20, "degraded",
        ticket="KVReplicationLag", prepare=repairs.route_through_proxy),
    Row("Two of five nodes die, and repair resumes after its pause", repairs.loss_of_two_nodes, "RK020", "", 0,
        "degraded", ticket="KVNodeDown", cluster=repairs.five_nodes, prepare=repairs.enable_repair),
    Row("A node freezes, and its repair would give one zone a majority", repairs.frozen_node, "RK020", "node", 3,
        "degraded", ticket="KVNodeDown", prepare=repairs.enable_repair),
    Row("A host with a node and a router dies", hosts.host_loss, "RK008", "host, node, router", 0, "degraded",
        ticket="KVNodeDown", cluster=hosts.SharedHostCluster),
    Row("A leader runs out of file descriptors", hosts.exhausted_descriptors, "RK086", "node", 0, "degraded",
        ticket="KVLimitNear"),
    Row("A node uses 98 % of its memory", hosts.memory_pressure, "RK087", "node", 0, "degraded",
        ticket="KVMemoryPressure", prepare=hosts.mock_control_group),
    Row("A leader loses 10 % of its packets", links.lossy_leader, "RK029", "node", 20, "degraded",
        ticket="KVNodeFlapping", cluster=links.MeasuredCluster),
    Row("A leader is unreachable for 2 s of every 7", links.flapping_leader, "RK029", "node", 12, "degraded",
        ticket="KVNodeFlapping", cluster=links.MeasuredCluster),
    Row("A node's clock jumps by 2 s", faults.clock_skew, "RK023", "node", 0, "degraded", ticket="KVClockOffset",
        cluster=clusters.SteppedClockCluster),
    Row("One key gets 500 reads/s", faults.hot_key, "RK050", "table", 4, ticket="KVHotspot", markers=TRAFFIC),
    Row("A new client takes over 80 % of the load", faults.noisy_tenant, "RK057", "client, table", 10,
        ticket="KVHotspot", markers=TRAFFIC),
    Row("The backup destination fails", faults.stalled_backup, "RK062", "table", 7, "degraded",
        ticket="KVDataBackupBehind", cluster=clusters.BackedUpCluster),
    Row("A drain makes no progress", faults.stuck_operation, "RK045", "node, operation", 10, "at_risk",
        ticket="KVOperationStuck", cluster=clusters.stallable, prepare=faults.shorten_stuck_threshold),
    Row("A node's certificate has one day left", faults.expiring_certificate, "RK076", "node", 0, "at_risk",
        page="KVCertificateNotRenewed", cluster=clusters.ExternalCACluster),
]
PAIRS = [
    # With one of three replicas gone, every write waits for the slow disk.
    Pair("A host dies, and a leader's disk becomes slow", hosts.host_loss, "RK008", threshold=3, health="degraded",
         page="KVLatencyBudget", second=faults.slow_disk, second_code="RK021", cluster=hosts.SharedHostCluster,
         markers=("extended", "gray_detection")),
    Pair("One node is short of memory, and another's clock jumps", hosts.memory_pressure, "RK087", health="degraded",
         second=faults.clock_skew, second_code="RK023", is_second_harmless=True,
         cluster=clusters.SteppedClockCluster, prepare=hosts.mock_control_group),
    Pair("A follower lags, and a key becomes hot", repairs.slow_link, "RK012", threshold=20, health="degraded",
         second=faults.hot_key, second_code="RK050", gap=20, is_second_harmless=True,
         prepare=repairs.route_through_proxy, markers=TRAFFIC),
    Pair("The backup destination fails, and two of three replicas die", faults.stalled_backup, "RK062", threshold=7,
         health="unavailable", page="KVShardsUnavailable", second=faults.quorum_loss, second_code="RK010",
         unexplained=("RK020", "RK060"), cluster=clusters.BackedUpCluster),
]
ROUTINE = [
    Row("Routine: split a table", faults.split),
    Row("Routine: a table outgrows a disk, and others have room", space.growing_table, cluster=space.SIX_NODES,
        prepare=space.mount_crowded_disk),
    Row("Routine: replace a node", faults.replace),
    Row("Routine: reboot a node, with repair on", repairs.reboot, prepare=repairs.enable_repair),
    Row("Routine: restart every daemon in turn", faults.rolling_restart,
        cluster=playground("--controllers", "3", "--routers", "2")),
]


def each_of(rows):
    return pytest.mark.parametrize("row", [
        pytest.param(row, id=row.action.__name__, marks=[getattr(pytest.mark, name) for name in ("fault", *row.markers)])
        for row in rows])


@pytest.fixture
def observer(row, request, tmp_path):
    """A healthy, monitored cluster with traffic and an open console."""
    with contextlib.ExitStack() as stack:
        cluster = row.cluster(tmp_path / "cluster")
        stack.callback(cluster.down)
        cluster.up()
        cluster.wait_until_risen()
        row.prepare(cluster, request)
        controllers = [cluster.daemons[name]["admin"] for name in faults.named(cluster, "controller")]
        monitoring = stack.enter_context(Monitoring(tmp_path / "monitoring", cluster.directory / "logs"))
        monitoring.start_prometheus(controllers)

        # The test machine's own disk may be over 80 % full.
        succeed(cluster, "config", "set", "health.limit.percent", "95")
        for table in clients.TABLES:
            succeed(cluster, "table", "create", table)
            cluster.redis().hset(table, mapping=dict.fromkeys(clients.KEYS, "value"))
        stack.enter_context(clients.application(cluster))
        learned = time.monotonic() + (BASELINE if "traffic_detection" in row.markers else 0)

        # As an argument, this module fixture would put all rows on one worker.
        tab = stack.enter_context(request.getfixturevalue("chromium").new_page())
        tab.goto(f"http://{controllers[0]}/console/")

        monitoring.start_alertmanager(targets=len(cluster.daemons))
        # Alerts that the cluster's layout always causes must be pending before a test notes them.
        time.sleep(max(MINUTE, learned - time.monotonic()))
        observer = Observer(cluster, monitoring, tab)
        poll(observer.assert_no_incident, 60, "a healthy cluster")
        yield observer


def wait_for_notifications(row, monitoring):
    """Until the expected ones have arrived, and each critical alert under way has had its chance to page."""
    # Longer than a scrape, a recording rule and an evaluation, after which an alert is at least pending.
    time.sleep(MINUTE)

    def check():
        assert not monitoring.alerts(["pending"], severity="critical")
        assert not row.page or monitoring.delivered(PAGER), monitoring.alerts()
        assert not row.ticket or row.ticket in monitoring.delivered(TICKETS), monitoring.alerts()
    poll(check, 25 * MINUTE, "the notifications")
    if monitoring.alerts(severity="critical"):
        # Longer than `group_wait`.
        time.sleep(MINUTE)


def assert_everything_clears(row, observer, standing_alerts):
    monitoring = observer.monitoring
    heartbeats = len(monitoring.notifications(HEARTBEAT))
    # Probation lasts a minute or two.
    poll(observer.assert_no_incident, 150, "the end of the findings")

    def check():
        assert monitoring.alerts() <= standing_alerts
        assert not row.page or monitoring.notifications(PAGER, "resolved")
    poll(check, 20 * MINUTE, "the end of the alerts")
    # Silence proves nothing unless alerts still get through.
    wait_for(lambda: len(monitoring.notifications(HEARTBEAT)) > heartbeats, what="the watchdog alert")
    print(f"pages: {monitoring.delivered(PAGER)}; tickets: {monitoring.delivered(TICKETS)}")
    assert monitoring.delivered(PAGER) == ([row.page] if row.page else [])
    assert not monitoring.rule_failures()


@each_of(INCIDENTS)
def test_incident(row, observer):
    monitoring = observer.monitoring
    standing_alerts = monitoring.alerts(severity="warning") | {"KVWatchdog"}
    with row.action(observer.cluster) as subjects:
        began = time.monotonic()
        assert ", ".join(sorted(subjects)) == row.names
        poll(lambda: observer.assert_first_finding(row.code, subjects), row.threshold + GRACE, row.code)
        seconds = time.monotonic() - began
        print(f"{row.action.__name__}: {row.code} after {seconds:.1f} s (threshold {row.threshold} s)")
        assert seconds <= row.threshold + GRACE
        poll(lambda: observer.assert_agreement(row.health, row.code), GRACE, "agreement")

        wait_for_notifications(row, monitoring)
        # The consequences have appeared by now, and must not displace the cause.
        observer.assert_first_finding(row.code, subjects)
        assert monitoring.delivered(PAGER) == ([row.page] if row.page else [])
        assert not monitoring.notifications(PAGER, "resolved")
        for page in monitoring.notifications(PAGER):
            text = " ".join(alert["annotations"][key] for alert in page["alerts"] for key in ("summary", "description"))
            print(f"page: {text}")
            assert {name for names in subjects.values() for name in names} <= set(re.findall(r"[\w-]+", text))
    assert_everything_clears(row, observer, standing_alerts)


@each_of(PAIRS)
def test_simultaneous_incidents(row, observer):
    standing_alerts = observer.monitoring.alerts(severity="warning") | {"KVWatchdog"}

    def check():
        findings = observer.assert_causes({row.code: first, row.second_code: second}, row.unexplained)
        assert not (row.is_second_harmless and any(one.get("causedBy") == row.second_code for one in findings)), findings
        observer.assert_agreement(row.health, findings[0]["code"])

    with row.action(observer.cluster) as first:
        poll(lambda: observer.assert_first_finding(row.code, first), row.threshold + GRACE, row.code)
        time.sleep(row.gap)
        with row.second(observer.cluster) as second:
            poll(check, row.threshold + GRACE, "both causes")
            wait_for_notifications(row, observer.monitoring)
            # The consequences have appeared by now, and must not displace a cause.
            check()
    assert_everything_clears(row, observer, standing_alerts)


@each_of(ROUTINE)
def test_routine_work_pages_nobody(row, observer):
    standing_alerts = observer.monitoring.alerts(severity="warning") | {"KVWatchdog"}
    row.action(observer.cluster)
    wait_for_notifications(row, observer.monitoring)
    assert_everything_clears(row, observer, standing_alerts)


@pytest.mark.docs
def test_the_published_matrix_is_the_tested_one():
    section = (REPOSITORY / "Runbooks/README.md").read_text().partition("\n## Incident matrix\n")[2]
    published = [line for line in section.partition("\n#")[0].splitlines() if line.startswith("|")]
    rows = [line for line in published if not line.startswith(("| incident", "|---"))]
    assert rows == [row.markdown for row in INCIDENTS + ROUTINE + PAIRS]


@pytest.mark.docs
def test_compression_changes_durations_but_not_names_or_thresholds():
    assert (compress("max_over_time(job:errors:p99_5m[1h30m:15s] offset 1m) > 16e9 * job:rate1h")
            == "max_over_time(job:errors:p99_5m[360000ms:1000ms] offset 4000ms) > 16e9 * job:rate1h")
