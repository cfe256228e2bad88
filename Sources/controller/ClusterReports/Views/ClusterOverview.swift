// The response to `overview`. It visits each node and group once, and no table or shard.

import AdminAPI
import ControllerCore
import HealthCore
import KVBase
import ShardCore
import TelemetryCore

public struct ClusterOverview {
    let views: ClusterViews
    let telemetry: ClusterTelemetry
    let controllers: [ControllerView]
    /// The state of the metadata backup, or nil if it is not configured.
    let metadataBackup: MetadataBackupState?
    /// Whether the last inspection of the data backup found a gap that has not closed.
    let hasBackupHoles: Bool
    /// The current findings, in the order of the health report.
    let findings: [Finding]

    public init(
        views: ClusterViews, telemetry: ClusterTelemetry, controllers: [ControllerView],
        metadataBackup: MetadataBackupState?, dataBackup: DataBackupSummary?, findings: [Finding]
    ) {
        self.findings = findings
        self.views = views
        self.telemetry = telemetry
        self.controllers = controllers
        self.metadataBackup = metadataBackup
        hasBackupHoles = dataBackup?.holes.contains { $0.known.time > 0 } ?? false
    }

    private var controller: Controller { views.controller }

    public var view: OverviewView {
        let nodes = views.currentNodes
        // A decommissioned node is meant to stop. It stays listed until it is removed.
        let expected = nodes.filter { $0.isLive || !views.isDecommissioned($0) }
        let routers = controller.routers.all
        var view = OverviewView(
            name: controller.clusterName, cluster: hex(controller.cluster), now: views.wallClock,
            nodes: .init(live: nodes.count(where: \.isLive), total: expected.count),
            routers: .init(live: controller.routers.count(.up), total: routers.count),
            shards: shards, capacity: capacity(of: expected), backup: backup,
            members: withFindings(nodes.map(row) + rows(routers) + controllerRows))
        view.clients = clients
        return view
    }

    private var shards: OverviewView.Shards {
        var shards = OverviewView.Shards(total: 0, unavailable: 0, underReplicated: 0)
        for group in controller.groups.elements {
            let count = controller.shards.count(in: group.record.id)
            shards.total += count
            switch group.health(in: controller) {
            case .healthy: break
            case .underReplicated: shards.underReplicated += count
            case .unavailable: shards.unavailable += count
            }
        }
        return shards
    }

    private func capacity(of nodes: [NodeStatus]) -> OverviewView.Capacity {
        guard let space = nodes.flatMap(\.fileSystems).total else {
            return OverviewView.Capacity(usedBytes: 0, totalBytes: 0)
        }
        var capacity = OverviewView.Capacity(usedBytes: space.used, totalBytes: space.limit)
        // Growth is summed over nodes, so here a shared file system must count for each of them.
        let free = nodes.compactMap(\.fileSystems.total).reduce(UInt64(0)) {
            saturatingSum($0, $1.limit - $1.used)
        }
        capacity.daysUntilFull = telemetry.daysUntilFull(freeBytes: free)
        return capacity
    }

    private var backup: OverviewView.Backup {
        var backup = OverviewView.Backup(
            metadataConfigured: metadataBackup != nil, dataConfigured: controller.hasDataBackup)
        if let status = metadataBackup, status.isEstablished {
            backup.metadataAgeMillis = status.lagMillis
        }
        if controller.hasDataBackup, !hasBackupHoles {
            backup.dataAgeMillis = controller.dataBackup.elements
                .map { $0.lag(now: views.now).count / 1_000_000 }.max()
        }
        return backup
    }

    private var clients: OverviewView.Clients? {
        guard let window = telemetry.clientWindow(now: views.now) else { return nil }
        var clients = OverviewView.Clients(
            requests: Double(window.requestMilliRate) / 1_000,
            errors: Double(window.errorMilliRate) / 1_000)
        clients.p50 = window.traffic.latency.percentile(perMille: 500)
        clients.p99 = window.traffic.latency.percentile(perMille: 990)
        clients.p999 = window.traffic.latency.percentile(perMille: 999)
        return clients
    }

    // MARK: Members

    private func row(_ node: NodeStatus) -> OverviewView.Member {
        var row = OverviewView.Member(name: node.record.name, kind: "node", state: node.stateName)
        row.zone = Self.known(node.record.zone)
        row.version = Self.known(node.version)
        (row.replicas, row.leaders, row.spare) = (node.replicas, node.leaders, node.record.isSpare)
        let space = node.fileSystems.total
        (row.diskUsed, row.diskTotal) = (space?.used, space?.limit)
        if node.isLive {
            addTelemetry(of: .node(row.name), to: &row)
            row.diskState = diskState(of: node)
        }
        return row
    }

    private func diskState(of node: NodeStatus) -> String? {
        if node.disks.contains(where: { $0.state == .failed }) { return "failed" }
        if node.disks.contains(where: { $0.state == .full }) { return "full" }
        return node.slowDisks(patience: controller.settings.degradedAfter).isEmpty ? nil : "slow"
    }

    private func withFindings(_ members: [OverviewView.Member]) -> [OverviewView.Member] {
        // For look-up only.
        var codes: [Subject: String] = [:]
        for finding in findings.reversed() where !finding.severity.isNotice {
            if let subject = finding.identity.subjects.first {
                codes[subject] = finding.code.rawValue
            }
        }
        return members.map { member in
            var member = member
            member.finding = Subject.Kind(rawValue: member.kind).flatMap {
                codes[Subject($0, member.name)]
            }
            return member
        }
    }

    private func rows(_ routers: [RouterMember]) -> [OverviewView.Member] {
        let running = Dictionary(grouping: routers.filter { $0.state == .up }, by: \.identity.name)
        return routers.map { router in
            var row = OverviewView.Member(
                name: router.identity.name, kind: "router", state: "\(router.state)")
            row.version = Self.known(router.version)
            // Telemetry is kept by name, so it cannot be attributed to routers that share one.
            if router.state == .up, running[row.name]?.count == 1 {
                addTelemetry(of: .router(row.name), to: &row)
            }
            return row
        }
    }

    private var controllerRows: [OverviewView.Member] {
        let daemons = controller.daemons.filter { $0.kind == .controller }
        return controllers.map { member in
            var row = OverviewView.Member(
                name: member.name, kind: "controller",
                state: member.acting ? "active" : member.reachable ? "standby" : "down")
            row.version = daemons.first { $0.name == member.name }.flatMap {
                Self.known($0.version)
            }
            return row
        }
    }

    private func addTelemetry(of daemon: DaemonName, to row: inout OverviewView.Member) {
        guard let sample = telemetry.latest(of: daemon, now: views.now), !sample.isStale else {
            return
        }
        row.uptimeMillis = sample.uptimeMillis
        row.memory = sample.report.residentBytes
        guard let window = telemetry.window(of: daemon, now: views.now) else { return }
        row.requests = Double(window.requestMilliRate) / 1_000
        row.cpu = window.cpu
    }

    private static func known(_ text: String) -> String? { text.isEmpty ? nil : text }
}

extension NodeStatus {
    /// The usage of each disk's file system.
    var fileSystems: [FileSystemUsage] {
        disks.map {
            FileSystemUsage(
                nodeAddress: record.rpcAddress, device: $0.fileSystem, freeBytes: $0.freeBytes,
                totalBytes: $0.totalBytes)
        }
    }
}

/// Returns `left + right`, or `UInt64.max` on overflow. Some virtual file systems claim to hold exabytes.
func saturatingSum(_ left: UInt64, _ right: UInt64) -> UInt64 {
    left + min(right, .max - left)
}
