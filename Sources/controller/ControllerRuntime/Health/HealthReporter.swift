// Feeds the health checks. Commands, the console, metrics and the event log get their report here.

import ClusterReports
import ControllerCore
import Daemon
import EventLoop
import HealthCore
import KVBase
import Metrics
import RPC
import ShardCore
import TelemetryCore
import Trust
import WireProtocol

final class HealthReporter {
    /// The longest time between two reports.
    static let interval = Nanoseconds.seconds(1)

    private let metrics: HealthMetrics
    private var namePolicy: MetricNamePolicy
    private var monitor = HealthMonitor()
    /// Of the last report, for views that need not run the checks again.
    private(set) var latestFindings: [Finding] = []

    init(_ registry: MetricsRegistry, exportsNames: Bool) {
        metrics = HealthMetrics(registry)
        namePolicy = MetricNamePolicy(isEnabled: exportsNames)
    }

    /// Keeps metrics and start times current while nobody asks for a report.
    func refresh(_ server: ControllerServer) {
        guard server.isActing, let views = try? server.views() else {
            // Also while a lease has lapsed: `doctor` is refused then, and the last report may be outdated.
            metrics.publish(nil)
            return monitor.detectors.standBy(server.telemetry, now: server.loop.now)
        }
        monitor.detectors.observe(telemetryInputs(server, views.controller), views)
        _ = report(server, views)
    }

    func report(_ server: ControllerServer, _ views: ClusterViews) -> HealthReport {
        let report = monitor.report(inputs(server), views)
        latestFindings = report.findings
        // Routers of earlier releases never report the setting.
        for router in server.routers where !router.supportsTelemetry {
            record(router, hidesNames: false)
        }
        metrics.publish(report, allowsNames: namePolicy.allowsNames)
        return report
    }

    func record(_ router: Hello, hidesNames: Bool) {
        namePolicy.record(router: RouterIdentity(router).name, hidesNames: hidesNames)
    }

    func record(_ round: [ClientHeat], from router: ConnectionID, _ server: ControllerServer) {
        guard server.settings.checksTraffic, let controller = server.controller else { return }
        monitor.detectors.record(round, from: router, controller, now: server.loop.now)
    }

    func scanSpareCapacity(_ server: ControllerServer) {
        guard let controller = server.controller,
            let replicas = monitor.scanSpareCapacity(controller, now: server.loop.now)
        else { return }
        server.metrics.irreplaceable.set(Int64(replicas))
    }

    func standDown() {
        monitor.standDown()
        latestFindings = []
        metrics.publish(nil)
    }

    private func inputs(_ server: ControllerServer) -> HealthInputs {
        let now = server.loop.now
        var inputs = HealthInputs(address: server.ownAddress)
        inputs.hasExternalHost = server.ownHost != nil
        inputs.controllers = server.controllerViews()
        inputs.strayControllers = server.quorum?.strayControllers(now: now) ?? []
        inputs.connectedRouters = server.routers.count
        var offsets: [Subject: Int64] = [:]
        for session in server.sessions.values {
            guard let peer = session.connection.peer.map(subject) else { continue }
            inputs.peers[session.id] = peer
            if let offset = session.connection.peerClockOffset { offsets[peer] = offset }
        }
        inputs.clocks = ClockSkewCheck(offsets: offsets, bound: ClockOffset.warningBound)
        inputs.refusedHosts = server.keyring.persistent.map { ($0.host, $0.reason) }
        inputs.canSignCertificates = server.signer != nil
        inputs.acceptsOtherClusters = server.keyring.credentials.settings.acceptsOtherClusters
        inputs.usesEtcd = server.quorum == nil
        inputs.staleSettings = server.settings.staleness
        inputs.diskNoticePercent = server.settings.diskNoticePercent
        inputs.metadataBackup = server.backup.map { MetadataBackupState($0.service, now: now) }
        inputs.dataBackup = server.dataBackup.map(DataBackupState.init)
        return inputs
    }

    private func subject(_ peer: Hello) -> Subject {
        let kind: Subject.Kind =
            switch peer.role {
            case .node: .node
            case .router: .router
            case .controller: .controller
            case .operatorTool, .joiner: .client
            }
        return Subject(kind, peer.name)
    }

    private func telemetryInputs(_ server: ControllerServer, _ controller: Controller)
        -> TelemetryInputs
    {
        var inputs = TelemetryInputs(server.telemetry, checksTraffic: server.settings.checksTraffic)
        inputs.routers = Set(server.routers.filter(\.supportsTelemetry).map(\.name))
        inputs.nodes = controller.nodes.elements.filter(\.isLive).compactMap { node in
            node.connection.flatMap { server.sessions[$0]?.connection.peer }
        }.filter(\.supportsTelemetry).map(\.name)
        inputs.ownCertificates = ownCertificates(server)
        inputs.ownMemory = MemoryWatch.process.state.map { ($0, MemoryWatch.process.uptime) }
        return inputs
    }

    private func ownCertificates(_ server: ControllerServer) -> [CertificateValidity] {
        var expiries = server.certificates?.latest ?? []
        if server.keyring.credentials.settings.files != nil {
            expiries.append(("daemon or ca", server.keyring.chainExpiry))
        }
        return expiries.filter { $0.seconds > 0 }.map {
            CertificateValidity(
                use: $0.use, expires: Timestamp(milliseconds: UInt64($0.seconds) * 1_000),
                isManaged: false)
        }
    }
}
