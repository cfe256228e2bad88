// Runs all health checks. Commands, the console, metrics and the event log get their report here.

import ControllerCore
import EventLoop
import HealthCore
import KVBase
import Metrics
import ShardCore

final class HealthReporter {
    /// The longest time between two reports.
    static let interval = Nanoseconds.seconds(1)

    let detectors = Detectors()
    private let metrics: HealthMetrics
    private var tracker = HealthTracker()
    private var spareCapacity = SpareCapacityScan()
    private var layouts = CachedCheck<ShardLayout>()

    init(_ registry: MetricsRegistry) { metrics = HealthMetrics(registry) }

    /// Keeps metrics and start times current while nobody asks for a report.
    func refresh(_ server: ControllerServer) {
        guard server.isActing, let views = try? server.views() else {
            // Also while a lease has lapsed: `doctor` is refused then, and the last report may be outdated.
            metrics.publish(nil)
            return detectors.standBy(server)
        }
        detectors.observe(server, views)
        _ = report(server, views)
    }

    func report(_ server: ControllerServer, _ views: ClusterViews) -> HealthReport {
        let controller = views.controller
        let awaitsReports =
            !controller.groups.isEmpty
            && (server.routers.isEmpty
                || views.currentNodes.contains { !$0.hasReported && !$0.isInMaintenance })
        let found = findings(server, views)
        let report = tracker.report(
            found, awaitsReports: awaitsReports, now: views.now, wallClock: views.wallClock)
        metrics.publish(report)
        return report
    }

    /// The list of checks. Their order does not matter: the report is ranked.
    private func findings(_ server: ControllerServer, _ views: ClusterViews) -> [Finding] {
        let (controller, now) = (views.controller, views.now)
        let layout = layouts.value(items: controller.shards.elements.count, now: now) {
            ShardLayout(controller)
        }
        var findings = server.ownFindings()
        findings += views.nodeFindings()
        findings +=
            RouterFindings(
                members: controller.routers.all, hasConnection: !server.routers.isEmpty,
                controllerAddress: server.ownAddress
            ).findings
        findings += views.diskFindings(noticePercent: server.settings.diskNoticePercent)
        findings += views.partitionFindings(sessions: server.sessions)
        findings += detectors.findings
        findings += views.groupFindings(tables: layout.tables)
        findings += views.repairFindings(unplaceable: spareCapacity.example(controller, now: now))
        findings += views.operationFindings()
        findings += views.dataBackupFindings(tables: layout.tables)
        findings += views.leaderlessFindings()
        findings += views.spaceFindings()
        findings += views.domainFindings()
        findings += views.overloadFindings()
        findings += views.hotspotFindings()
        findings += controller.keyspaceExcesses(now: now).map(Finding.outgrownKeyspace)
        if let split = layout.splitKeyspace { findings.append(split) }
        return findings
    }

    func scanSpareCapacity(_ server: ControllerServer) {
        guard let controller = server.controller,
            let replicas = spareCapacity.advance(controller, now: server.loop.now)
        else { return }
        server.metrics.irreplaceable.set(Int64(replicas))
    }

    func standDown() {
        detectors.standDown()
        tracker = HealthTracker()
        spareCapacity = SpareCapacityScan()
        layouts = CachedCheck()
        metrics.publish(nil)
    }
}
