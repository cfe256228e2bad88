// Runs all health checks, and keeps their state between reports.

import ControllerCore
import HealthCore
import KVBase
import ShardCore

public struct HealthMonitor {
    public var detectors = Detectors()
    private var tracker = HealthTracker()
    private var spareCapacity = SpareCapacityScan()
    private var layouts = CachedCheck<ShardLayout>()
    private var alerting = AlertingCheck()

    public init() {}

    public mutating func report(_ inputs: HealthInputs, _ views: ClusterViews) -> HealthReport {
        let controller = views.controller
        let awaitsReports =
            !controller.groups.isEmpty
            && (inputs.connectedRouters == 0
                || views.currentNodes.contains { !$0.hasReported && !$0.isInMaintenance })
        let found = findings(inputs, views)
        return tracker.report(
            found, awaitsReports: awaitsReports, now: views.now, wallClock: views.wallClock)
    }

    /// Runs all checks. Their order does not matter, because the report ranks the findings.
    private mutating func findings(_ inputs: HealthInputs, _ views: ClusterViews) -> [Finding] {
        let (controller, now) = (views.controller, views.now)
        let layout = layouts.value(items: controller.shards.elements.count, now: now) {
            ShardLayout(controller)
        }
        var findings = ownFindings(inputs, views)
        findings += views.nodeFindings()
        findings +=
            RouterFindings(
                members: controller.routers.all, hasConnection: inputs.connectedRouters > 0,
                controllerAddress: inputs.address
            ).findings
        findings += views.diskFindings(noticePercent: inputs.diskNoticePercent)
        findings += views.partitionFindings(peers: inputs.peers)
        findings += views.networkFindings()
        findings += detectors.findings
        findings += views.groupFindings(tables: layout.tables)
        findings += views.repairFindings(gap: spareCapacity.example(controller, now: now))
        findings += views.operationFindings()
        findings += views.dataBackupFindings(tables: layout.tables)
        findings += views.leaderlessFindings()
        findings += views.spaceFindings()
        findings += views.domainFindings()
        findings += views.colocationFindings()
        findings += views.overloadFindings()
        findings += views.hotspotFindings()
        findings += controller.records.keyspaceExcesses(now: now).map(Finding.outgrownKeyspace)
        if let heartbeats = inputs.alertingHeartbeats,
            let finding = alerting.finding(heartbeats, machines: controller.machineCount, now: now)
        {
            findings.append(finding)
        }
        if let split = layout.splitKeyspace { findings.append(split) }
        return findings + views.hostFindings(inputs, given: findings)
    }

    /// Returns findings from the active controller's own connections, settings and backups.
    private func ownFindings(_ inputs: HealthInputs, _ views: ClusterViews) -> [Finding] {
        let (controller, name) = (views.controller, views.controller.settings.name)
        let holes =
            controller.isActive && controller.hasDataBackup
            ? inputs.dataBackup?.summary?.holes : nil
        var findings = [
            inputs.metadataBackup?.finding, views.dataBackupMaintenanceFinding(inputs.dataBackup),
            holes.flatMap(views.dataBackupGapFinding), inputs.stalenessFinding(controller: name),
        ].compactMap(\.self)
        findings += views.securityFindings(canSign: inputs.canSignCertificates)
        findings += inputs.controllerFindings()
        findings += inputs.strayControllers.map { $0.finding(seenBy: name) }
        findings += inputs.clocks?.findings() ?? []
        findings +=
            DeploymentFindings(
                machines: controller.machineCount, routers: inputs.connectedRouters,
                zones: Set(controller.nodes.elements.map(\.record.zone)),
                // The operator of etcd is responsible for its backup.
                isBackedUp: inputs.metadataBackup != nil || inputs.usesEtcd,
                // A backup that only some daemons have is reported as RK064 or RK065.
                hasDataBackup: inputs.dataBackup != nil || controller.hasDataBackup
            ).findings
        return findings + inputs.refusedHosts.map { .refused(.host($0.host), $0.reason) }
    }

    /// Checks the next batch of groups for replicas that no other node could take. Returns the total number of such
    /// replicas when a pass over all groups ends, and otherwise nil.
    public mutating func scanSpareCapacity(_ controller: Controller, now: Instant) -> Int? {
        spareCapacity.advance(controller, now: now)
    }

    public mutating func deactivate() {
        detectors.deactivate()
        tracker = HealthTracker()
        spareCapacity = SpareCapacityScan()
        layouts = CachedCheck()
    }
}
