import ControllerCore
import EventLoop
import KVBase
import RPC
import ReplicationCore
import SecurityCore
import ShardCore
import TelemetryCore
import WireProtocol

/// Accepts connections, decodes their frames, and passes each to the part of the controller that handles it.
final class FrameDispatcher: ControllerSessionDelegate {

    private let core: CoreDriver
    private let sessions: SessionTable
    private let metadataRaft: MetadataRaftNode?
    private let maps: MapFeed
    private let quotas: QuotaFeed
    private let requests: PendingRequests
    private let admin: AdminService
    private let certificates: CertificateService
    private let security: SecurityMonitor
    private let health: HealthReporter
    private let splitChecks: SplitChecks
    private let witness: ControllerWitness
    private let keyReads: KeyReads?
    private var stops = StopNotices()

    init(
        core: CoreDriver, sessions: SessionTable, metadataRaft: MetadataRaftNode?, maps: MapFeed,
        quotas: QuotaFeed, requests: PendingRequests, admin: AdminService,
        certificates: CertificateService, security: SecurityMonitor, health: HealthReporter,
        splitChecks: SplitChecks, witness: ControllerWitness, keyReads: KeyReads?
    ) {
        self.core = core
        self.sessions = sessions
        self.metadataRaft = metadataRaft
        self.maps = maps
        self.quotas = quotas
        self.requests = requests
        self.admin = admin
        self.certificates = certificates
        self.security = security
        self.health = health
        self.splitChecks = splitChecks
        self.witness = witness
        self.keyReads = keyReads
    }

    func accept(_ connection: RPCConnection) -> ControllerSession {
        let session = ControllerSession(
            id: sessions.issueID(), connection: connection, delegate: self)
        sessions.add(session)
        return session
    }

    func didOpen(_ session: ControllerSession) {
        if let node = session.nodeName { stops.forget(node) }
        witness.sendStatement(to: session)
        if core.address.learn(from: session.connection) {
            // The nodes on this machine are reached at the same host.
            for local in sessions.values
            where core.address.sighting(of: local.connection).machine.isEmpty {
                register(local)
            }
        }
        session.sendRole(of: core)
        if let controller = core.controller, controller.isActive {
            session.send(controller.security.state)
        }
        // Quotas precede the map, so that a new router enforces them from its first command.
        if session.connection.peer?.role == .router {
            quotas.sendShares()
            core.observeRouters(in: sessions)
        }
        security.recordIfUnauthenticated(session)
    }

    func didClose(_ session: ControllerSession, reason: DatabaseError?) {
        if reason == .nodeShutdown {
            core.step(.nodeStops(session.id))
            if let node = session.nodeName { stops.record(node, now: core.loop.now) }
        }
        sessions.remove(session)
        keyReads?.end(session.id)
        quotas.remove(session.id)
        core.step(.connectionClosed(session.id))
        if session.isStopping, let router = sessions.router(on: session) {
            core.step(.routers(.stopped(RouterIdentity(router))))
        }
    }

    /// Tells a core that has just become active of the clean stops that its predecessor may not have stored.
    func repeatStops() {
        for node in stops.stoppedNodes(now: core.loop.now) { core.step(.nodeStopped(node)) }
    }

    func receive(
        _ kind: FrameKind, _ reader: inout ByteReader, on session: ControllerSession
    ) throws(DatabaseError) {
        let (id, connection) = (session.id, session.connection)
        if connection.peer?.role == .controller {
            return try receiveFromController(kind, &reader, on: session)
        }
        switch kind {
        case .register:
            // A node registers again when this controller announces that it is active.
            guard core.controller?.isActive == true else { return }
            var registration = try NodeRegistration(from: &reader)
            if let peer = connection.peer {
                (registration.version, registration.formatVersions) = (
                    peer.version, peer.formatVersions
                )
            }
            if case .member(let identity) = connection.speaker, identity.name != registration.name {
                throw DatabaseError(
                    .refused,
                    "the certificate of \(identity) is not valid for the name "
                        + "\(registration.name)")
            }
            session.registration = registration
            register(session)
        case .witness: witness.receive(try WitnessStatement(from: &reader), on: session)
        case .nodeHeartbeat, .briefHeartbeat:
            var heartbeat = try NodeHeartbeat(from: &reader)
            heartbeat.omitsSleeping = kind == .briefHeartbeat
            core.step(.heartbeat(id, heartbeat))
        case .commandOutcomes:
            let outcomes = try CommandOutcome.list(from: &reader)
            core.step(.outcomes(id, outcomes))
            for outcome in outcomes { splitChecks.receive(outcome) }
        case .unreachable:
            core.step(.unreachable(id, node: try reader.read()))
        case .clientHeat:
            var clients: [ClientHeat] = []
            while !reader.isAtEnd { clients.append(try ClientHeat(from: &reader)) }
            core.step(.clientHeat(clients))
            health.record(clients, from: id)
        case .quotaUsage:
            var usage: [QuotaUsage] = []
            while !reader.isAtEnd { usage.append(try QuotaUsage(from: &reader)) }
            quotas.observe(usage, from: id)
        case .transactionLinks:
            // `FramePermissions` covers only authenticated connections.
            guard connection.peer?.role == .router else {
                throw DatabaseError(.malformed, "protocol error: only routers report transactions")
            }
            let report = try LinkReport(from: &reader)
            if core.controller?.isActive == true { core.step(.transactionLinks(report.links)) }
        case .shardingReports:
            guard connection.peer?.role == .router else {
                throw DatabaseError(.malformed, "protocol error: only routers report traffic")
            }
            while !reader.isAtEnd { health.record(try ShardingReport(from: &reader)) }
        case .telemetry:
            guard let daemonName = session.daemonName else {
                throw DatabaseError(
                    .malformed, "protocol error: only nodes and routers send telemetry")
            }
            let message = try TelemetryMessage(from: &reader)
            session.reportedAt = core.loop.now
            if message.reports.last?.isStopping == true { session.isStopping = true }
            if let peer = connection.peer, peer.role == .router, let report = message.reports.last {
                health.record(peer, hidesNames: report.hidesNames)
            }
            health.record(message, from: daemonName)
        case .watchMap:
            let revision: Revision = try reader.read()
            maps.watch(session, from: revision, reader.isAtEnd ? .whole : try reader.readEnum())
        case .tableRequest:
            let token = try reader.readUInt32()
            let request = try TableRequest(from: &reader)
            let origin = reader.isAtEnd ? nil : try RequestOrigin(from: &reader)
            requests.submit(request, for: origin, token: token, of: session)
        case .adminRequest:
            let token = try reader.readUInt32()
            admin.receive(Bytes(try reader.readRaw(reader.remaining)), token, of: session)
        case .admission:
            guard connection.speaker != .anonymous else {
                throw DatabaseError(.refused, "certificate requests are accepted over TLS only")
            }
            certificates.receive(try AdmissionRequest(from: &reader), of: session)
        default:
            throw DatabaseError(
                .malformed, "protocol error: unexpected \(kind) message sent to a controller")
        }
    }

    private func receiveFromController(
        _ kind: FrameKind, _ reader: inout ByteReader, on session: ControllerSession
    ) throws(DatabaseError) {
        guard let metadataRaft else {
            throw DatabaseError(
                .refused,
                "this controller keeps its metadata in etcd and is not a member of an "
                    + "embedded metadata group")
        }
        if kind == .introduction {
            session.member = try metadataRaft.receive(
                try ControllerIntroduction(from: &reader), on: session.connection)
            return
        }
        guard let member = session.member else { return }
        switch kind {
        case .witness: witness.receive(try WitnessStatement(from: &reader), on: session)
        case .peerMessages: try metadataRaft.receive(&reader, from: member)
        case .snapshotChunk:
            try metadataRaft.receive(try MetadataChunk(from: &reader), from: member)
        case .snapshotAck: metadataRaft.receive(try MetadataChunkAck(from: &reader), from: member)
        default:
            throw DatabaseError(
                .malformed, "protocol error: unexpected \(kind) message from a controller")
        }
    }

    private func register(_ session: ControllerSession) {
        guard var registration = session.registration else { return }
        registration.origin = core.address.sighting(of: session.connection)
        registration.seenMetadata = session.seenMetadata
        core.step(.register(session.id, registration))
    }
}

extension CoreDriver {
    /// Tells the core which routers are connected and responsive.
    func observeRouters(in sessions: SessionTable) {
        guard controller?.isActive == true else { return }
        let now = loop.now
        let routers = sessions.values.filter { !$0.isSilent(now: now) }.compactMap(
            sessions.router(on:))
        step(
            .routers(
                .connected(routers.map { ConnectedRouter(RouterIdentity($0), version: $0.version) })
            ))
    }
}
