// One connection to the controller: of a node, a router, or an operator's tool.

import ControllerCore
import EventLoop
import KVBase
import RPC
import SecurityCore
import ShardCore
import TelemetryCore
import WireProtocol

final class ControllerSession: RPCConnectionDelegate {
    let id: ConnectionID
    let connection: RPCConnection
    private unowned let server: ControllerServer
    /// Gets every update of the map.
    var followsMap = false
    /// Asked for the whole map, which is being made.
    var waitsForMap = false
    var mapScope = MapScope.whole
    /// What waited to be sent when it began to follow: a whole map may take its time.
    var wholeMapBytes = 0
    /// Table requests that wait until the map has been sent.
    var held: [(request: TableRequest, origin: RequestOrigin?, token: UInt32)] = []

    /// Table requests of one connection that wait for their answers.
    static let requestsWaitingMax = 1_000
    var requestsWaiting = 0

    /// Numbers of the states of the cluster's security that it was told and has not confirmed, and the newest that it has.
    var securityTold: [UInt64] = []
    var securityTaken: UInt64 = 0

    /// As of the last look; see `ControllerServer.clocksAhead`.
    var isClockAhead = false
    /// The replica of the metadata group that speaks here, once it has introduced itself.
    private var member: ReplicaID?
    /// What the node on this connection said of itself last.
    private(set) var registration: NodeRegistration?
    /// When telemetry last arrived; nil for a peer that sends none.
    private var reportedAt: Instant?
    /// The peer has announced a clean shutdown.
    private(set) var isStopping = false

    init(id: ConnectionID, connection: RPCConnection, server: ControllerServer) {
        self.id = id
        self.connection = connection
        self.server = server
    }

    func connectionDidOpen(_ connection: RPCConnection) {
        server.lookAround(connection)
        if server.controller?.isActing != true || knowsLevels { stands(server.standing) }
        if let controller = server.controller, controller.isActing {
            tell(controller.security.state)
        }
        // Before the map, so that a new router enforces quotas from its first command.
        if connection.peer?.role == .router {
            server.sendQuotaShares()
            server.observeRouters()
        }
        server.noteStranger(on: self)
    }

    /// Nil unless the peer is a node or router.
    var daemonName: DaemonName? {
        guard let peer = connection.peer else { return nil }
        return switch peer.role {
        case .node: .node(peer.name)
        case .router: .router(peer.name)
        case .controller, .operatorTool, .joiner: nil
        }
    }

    /// A frozen process keeps its connection, but stops reporting.
    func isSilent(now: Instant) -> Bool {
        reportedAt.map { now - $0 > DaemonSample.staleAfter } ?? false
    }

    /// Programs of the first release would register again, and ask for the map once more.
    var knowsLevels: Bool { connection.peer.map { $0.levels != .first } ?? false }

    func connection(
        _ connection: RPCConnection, didReceive kind: FrameKind, body: UnsafeRawBufferPointer
    ) throws(DatabaseError) {
        var reader = ByteReader(body)
        if connection.peer?.role == .controller { return try receive(kind, &reader, connection) }
        switch kind {
        case .register:
            // A node registers again when this controller says that it acts.
            guard server.controller?.isActing == true else { return }
            var registration = try NodeRegistration(from: &reader)
            if let peer = connection.peer {
                (registration.version, registration.levels) = (peer.version, peer.levels)
            }
            if case .member(let identity) = connection.speaker, identity.name != registration.name {
                throw DatabaseError(
                    .refused,
                    "the certificate of \(identity) is not valid for the name "
                        + "\(registration.name)")
            }
            self.registration = registration
            server.register(self)
        case .nodeHeartbeat:
            server.step(.heartbeat(id, try NodeHeartbeat(from: &reader)))
        case .commandOutcomes:
            let outcomes = try CommandOutcome.list(from: &reader)
            server.step(.outcomes(id, outcomes))
            for outcome in outcomes { server.splitChecks.receive(outcome) }
        case .unreachable:
            server.step(.unreachable(id, node: try reader.read()))
        case .clientHeat:
            var clients: [ClientHeat] = []
            while !reader.isAtEnd { clients.append(try ClientHeat(from: &reader)) }
            server.step(.clientHeat(clients))
            server.health.record(clients, from: id, server)
        case .quotaUsage:
            var usage: [QuotaUsage] = []
            while !reader.isAtEnd { usage.append(try QuotaUsage(from: &reader)) }
            server.observe(usage, from: id)
        case .transactionLinks:
            // `FramePermissions` covers only authenticated connections.
            guard connection.peer?.role == .router else {
                throw DatabaseError(.malformed, "protocol error: only routers report transactions")
            }
            let report = try LinkReport(from: &reader)
            if server.controller?.isActing == true { server.step(.transactionLinks(report.links)) }
        case .telemetry:
            guard let daemonName else {
                throw DatabaseError(
                    .malformed, "protocol error: only nodes and routers send telemetry")
            }
            let message = try TelemetryMessage(from: &reader)
            reportedAt = server.loop.now
            if message.reports.last?.isStopping == true { isStopping = true }
            if let peer = connection.peer, peer.role == .router, let report = message.reports.last {
                server.health.record(peer, hidesNames: report.hidesNames)
            }
            server.telemetry.receive(message, from: daemonName, now: server.loop.now)
        case .watchMap:
            let revision: Revision = try reader.read()
            server.watchMap(self, from: revision, reader.isAtEnd ? .whole : try reader.readEnum())
        case .tableRequest:
            let token = try reader.readUInt32()
            let request = try TableRequest(from: &reader)
            let origin = reader.isAtEnd ? nil : try RequestOrigin(from: &reader)
            server.tableRequest(request, for: origin, token: token, of: self)
        case .adminRequest:
            let token = try reader.readUInt32()
            server.adminRequest(Bytes(try reader.readRaw(reader.remaining)), token, of: self)
        case .admission:
            guard connection.speaker != .nobody else {
                throw DatabaseError(.refused, "certificate requests are accepted over TLS only")
            }
            server.admission(try AdmissionRequest(from: &reader), of: self)
        default:
            throw DatabaseError(
                .malformed, "protocol error: unexpected \(kind) message sent to a controller")
        }
    }

    /// From another controller.
    private func receive(
        _ kind: FrameKind, _ reader: inout ByteReader, _ connection: RPCConnection
    ) throws(DatabaseError) {
        guard let quorum = server.quorum else {
            throw DatabaseError(
                .refused,
                "this controller keeps its metadata in etcd and is not a member of an "
                    + "embedded metadata group")
        }
        if kind == .introduction {
            member = try quorum.receive(
                try ControllerIntroduction(from: &reader), on: connection)
            return
        }
        guard let member else { return }
        switch kind {
        case .peerMessages: try quorum.receive(&reader, from: member)
        case .snapshotChunk:
            try quorum.receive(try MetadataChunk(from: &reader), from: member)
        case .snapshotAck: quorum.receive(try MetadataChunkAck(from: &reader), from: member)
        default:
            throw DatabaseError(
                .malformed, "protocol error: unexpected \(kind) message from a controller")
        }
    }

    /// Tells nodes and routers whether this controller acts. One that does not is not asked for the map
    /// and knows no registration.
    func stands(_ standing: ControllerStanding) {
        guard let role = connection.peer?.role, role == .node || role == .router else { return }
        var standing = standing
        if !knowsLevels { standing.levels = nil }
        standing.takesClientHeat = role == .router
        if role == .node { standing.copyRate = server.controller?.copyRateLimit }
        if !standing.isActing {
            (followsMap, waitsForMap) = (false, false)
            for (_, _, token) in takeHeld() { answer(token, server.notActing) }
        }
        connection.send(.standing) { standing.encode(into: &$0) }
    }

    func takeHeld() -> [(request: TableRequest, origin: RequestOrigin?, token: UInt32)] {
        let taken = held
        held = []
        return taken
    }

    func connectionDidClose(_ connection: RPCConnection, reason: DatabaseError?) {
        if reason == .nodeStops { server.step(.nodeStops(id)) }
        server.closed(self)
    }
}
