import ClusterReports
import ControllerCore
import Daemon
import EventLoop
import HealthCore
import KVBase
import RPC
import TelemetryCore
import Trust
import WireProtocol

/// Reads the facts that health checks need and that the core does not know, from the other parts of the daemon.
struct HealthFacts {
    let core: CoreDriver
    let settings: ControllerServerSettings
    let sessions: SessionTable
    let peers: ControllerPeers
    let keyring: Keyring
    let rootSecret: RootSecretExchange
    let etcdCertificates: CertificateWatch?
    let backups: BackupServices
    let alerts: AlertInbox

    func inputs() -> HealthInputs {
        let now = core.loop.now
        var inputs = HealthInputs(address: core.address.text)
        inputs.hasExternalHost = core.address.host != nil
        inputs.controllers = peers.views()
        inputs.strayControllers = peers.metadataRaft?.strayControllers(now: now) ?? []
        inputs.connectedRouters = sessions.routers.count
        var offsets: [Subject: Int64] = [:]
        for session in sessions.values {
            guard let peer = session.connection.peer.map(subject) else { continue }
            inputs.peers[session.id] = peer
            if let offset = session.connection.peerClockOffset { offsets[peer] = offset }
        }
        offsets[Subject(.controller, core.name)] = core.clock.offset
        inputs.clocks = ClockSkewCheck(
            offsets: offsets, bound: ClusterClock.warningBound, jump: core.clock.disputedJump)
        inputs.refusedHosts = keyring.persistentRefusals.map { ($0.host, $0.reason) }
        inputs.canSignCertificates = rootSecret.signer != nil
        inputs.usesEtcd = peers.metadataRaft == nil
        inputs.staleSettings = settings.staleness
        inputs.diskNoticePercent = settings.diskNoticePercent
        inputs.metadataBackup = backups.metadata.map { MetadataBackupState($0.service, now: now) }
        inputs.dataBackup = backups.data.map(DataBackupState.init)
        inputs.alertingHeartbeats = alerts.heartbeats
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

    func telemetryInputs(_ telemetry: ClusterTelemetry, _ controller: Controller)
        -> TelemetryInputs
    {
        var inputs = TelemetryInputs(telemetry, checksTraffic: settings.checksTraffic)
        inputs.routers = Set(sessions.routers.map(\.name))
        inputs.nodes = controller.nodes.elements.filter(\.isLive).compactMap { node in
            node.connection.flatMap { sessions[$0]?.connection.peer?.name }
        }
        inputs.ownCertificates = ownCertificates()
        inputs.ownMemory = MemoryWatch.process.state.map { ($0, MemoryWatch.process.uptime) }
        return inputs
    }

    private func ownCertificates() -> [CertificateValidity] {
        var expiries = etcdCertificates?.latest ?? []
        if keyring.credentials.settings.files != nil {
            expiries.append(("daemon or ca", keyring.chainExpiry))
        }
        return expiries.filter { $0.seconds > 0 }.map {
            CertificateValidity(
                use: $0.use, expires: Timestamp(milliseconds: UInt64($0.seconds) * 1_000),
                isManaged: false)
        }
    }
}
