import ClusterReports
import ControllerCore
import EventLoop
import HealthCore
import KVBase
import Metrics
import ShardCore
import TelemetryCore
import WireProtocol

/// Runs the health checks. Commands, the console, metrics and the event log all get their report here.
final class HealthReporter {
    /// The longest time between two reports.
    static let interval = Nanoseconds.seconds(1)
    /// The time between two updates of the event log.
    static let findingsInterval = Nanoseconds.seconds(5)

    private let core: CoreDriver
    private let source: ViewSource
    private let facts: HealthFacts
    private let metrics: HealthMetrics
    private let irreplaceable: Gauge
    private var namePolicy: MetricNamePolicy
    private var monitor = HealthMonitor()
    /// The telemetry of nodes and routers. Standbys collect it too, so that its history survives a failover.
    private(set) var telemetry: ClusterTelemetry
    /// The routers' reports on whether each database's traffic would survive sharding. Standbys collect them too.
    private(set) var sharding = ShardingHistory()
    /// The findings of the last report, for views that need not run the checks again.
    private(set) var latestFindings: [Finding] = []

    init(
        core: CoreDriver, source: ViewSource, facts: HealthFacts, metrics: HealthMetrics,
        irreplaceable: Gauge
    ) {
        self.core = core
        self.source = source
        self.facts = facts
        self.metrics = metrics
        self.irreplaceable = irreplaceable
        namePolicy = MetricNamePolicy(isEnabled: facts.settings.exportsNames)
        telemetry = ClusterTelemetry(
            now: core.loop.now, wallClock: Timestamp(milliseconds: EventLoop.wallClockMillis()))
    }

    /// Runs the health checks if this controller is active, and otherwise clears the health metrics. Called
    /// periodically, so that metrics and the start times of findings stay current.
    func refresh() {
        guard core.isActive, let views = try? source.views() else {
            // Also while a lease has lapsed: `doctor` is refused then, and the last report may be outdated.
            metrics.publish(nil)
            return monitor.detectors.observeAsStandby(telemetry, now: core.loop.now)
        }
        monitor.detectors.observe(facts.telemetryInputs(telemetry, views.controller), views)
        _ = report(views)
    }

    func report(_ views: ClusterViews) -> HealthReport {
        let report = monitor.report(facts.inputs(), views)
        latestFindings = report.findings
        metrics.publish(report, allowsNames: namePolicy.allowsNames)
        return report
    }

    func record(_ router: Hello, hidesNames: Bool) {
        namePolicy.record(router: RouterIdentity(router).name, hidesNames: hidesNames)
    }

    func record(_ round: [ClientHeat], from router: ConnectionID) {
        guard facts.settings.checksTraffic, let controller = core.controller else { return }
        monitor.detectors.record(round, from: router, controller, now: core.loop.now)
    }

    func record(_ message: TelemetryMessage, from daemon: DaemonName) {
        telemetry.receive(message, from: daemon, now: core.loop.now)
    }

    func record(_ report: ShardingReport) { sharding.record(report, now: core.loop.now) }

    func standDown() {
        monitor.deactivate()
        latestFindings = []
        metrics.publish(nil)
    }

    /// Passes findings and alerts to the core, which adds them to the event log.
    func logFindings(alerts inbox: AlertInbox) {
        guard core.isActive else { return }
        scanSpareCapacity()
        core.step(.findings(findings()))
        let alerts = inbox.drain()
        if !alerts.isEmpty { core.step(.alerts(alerts)) }
    }

    private func findings() -> [ObservedFinding] {
        guard let controller = core.controller else { return [] }
        let report = self.report(source.views(of: controller))
        // The log must not call a finding resolved because something worse has taken its place.
        return (report.findings + report.masked)
            .filter { !$0.severity.isNotice }.map {
                ObservedFinding(code: $0.code.rawValue, text: $0.text, links: EventLinks($0))
            }
    }

    private func scanSpareCapacity() {
        guard let controller = core.controller,
            let replicas = monitor.scanSpareCapacity(controller, now: core.loop.now)
        else { return }
        irreplaceable.set(Int64(replicas))
    }
}
