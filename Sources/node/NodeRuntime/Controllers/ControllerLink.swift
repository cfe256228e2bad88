import Daemon
import EventLoop
import KVBase
import RPC
import ReplicationCore
import SecurityCore
import ShardCore
import SystemdSupport
import TelemetryCore
import Trust
import WireProtocol

/// What one controller has been sent, so that the next heartbeat can leave it out.
struct SentHeartbeats {
    var sequence: UInt64 = 0
    /// The number of the newest load report.
    var loadNumber: UInt64 = 0
    /// When the last heartbeat was sent; nil if the next one must carry all reports.
    var time: Instant?
    /// When the last heartbeat that reported all replicas was sent.
    var completeAt = Instant.origin
}

/// What a `ControllerLink` sends for its node, and where it delivers what the controller says.
protocol ControllerLinkDelegate: AnyObject {
    func registration(reachedAt host: String?) -> NodeRegistration
    func heartbeat(_ sent: inout SentHeartbeats, _ scope: HeartbeatScope, shards: [ShardReport])
        -> NodeHeartbeat

    func didRegister(_ admission: NodeAdmission) throws(DatabaseError)
    /// Reports the controller's response to the node's registration. `refusal` is the reason for a rejection, or nil if
    /// it was accepted.
    func didRespond(refusal: String?)
    func receive(_ role: ControllerRole)
    func receive(_ commands: NodeCommands)
    func receive(_ copy: MetadataCopy)
    func follow(_ update: MapUpdate) -> Bool
}

/// The connection to one controller. A node has a connection to each configured controller, but is registered with the
/// active controller only, and sends its heartbeats there.
final class ControllerLink {
    private unowned let delegate: any ControllerLinkDelegate
    private let context: NodeContext
    private let keyring: Keyring
    private let telemetry: TelemetryReporter
    private let sizes: SizeScanner
    private let witness: NodeWitness
    private var client: RPCClient?
    private(set) var isRegistered = false
    /// Whether a registration was sent, and the controller has not said since that it is a standby.
    private var isAsked = false
    private var sent = SentHeartbeats()
    /// The highest shard ID whose size report this controller has been sent, or nil once it has all.
    private var sentThrough: ShardID? = ShardID.none
    private var telemetryCursor = TelemetryOutbox.Cursor()
    private var copyPieces = MetadataCopyAssembler()
    private var lastError: DatabaseError?
    private let address: SocketAddress
    /// When the controller last responded as the active one. A frozen controller keeps its connection.
    private var heardAt: Instant?

    init(
        to address: SocketAddress, _ context: NodeContext, keyring: Keyring,
        telemetry: TelemetryReporter, sizes: SizeScanner, witness: NodeWitness,
        delegate: any ControllerLinkDelegate
    ) {
        (self.context, self.keyring, self.telemetry) = (context, keyring, telemetry)
        (self.sizes, self.witness, self.delegate) = (sizes, witness, delegate)
        self.address = address
        client = RPCClient(
            transport: context.transport, address: address,
            hello: { [unowned context] in context.hello() },
            delegate: self)
    }

    var isConnected: Bool { client?.connection != nil }

    /// Whether a heartbeat can be sent now: the node is registered with this controller, and the connection is not
    /// congested.
    var canReport: Bool { isRegistered && client?.connection?.isCongested == false }

    var status: NodeStatus.ControllerStatus {
        let peer = client?.connection?.peer
        return NodeStatus.ControllerStatus(
            address: address, name: peer?.name,
            admin: SocketAddress.text(peer?.addresses.first ?? "", reachedAt: address.host),
            isSecure: peer?.addresses.dropFirst().first.map { $0 == "https" },
            isRegistered: isRegistered, heardAt: heardAt, problem: lastError?.message)
    }

    func close() {
        client?.connection?.close(.nodeShutdown)
        client?.close()
    }

    func sendHeartbeat(_ scope: HeartbeatScope) {
        guard isRegistered, let connection = client?.connection, !connection.isCongested else {
            // Changes are reported only once, so the next heartbeat must carry all reports.
            sentThrough = ShardID.none
            return
        }
        if sentThrough == ShardID.none { sent.time = nil }
        let heartbeat = delegate.heartbeat(&sent, scope, shards: takeReports())
        connection.send(heartbeat.omitsSleeping ? .briefHeartbeat : .nodeHeartbeat) {
            heartbeat.encode(into: &$0)
        }
    }

    /// Returns the shard size reports that this controller lacks, as many as fit in a frame. Later heartbeats carry the
    /// rest.
    private func takeReports() -> [ShardReport] {
        var reports: [ShardReport] = []
        var bytes = 0
        func add(_ report: ShardReport) -> Bool {
            guard bytes < Limits.pieceBytesMax else { return false }
            reports.append(report)
            bytes += 36 + (report.middle?.count ?? 0) + report.spread.byteCount
            return true
        }
        for shard in sizes.changed {
            guard let report = sizes.reports[shard] else { continue }
            if !add(report) {
                sentThrough = ShardID.none
                return reports
            }
        }
        guard let last = sentThrough else { return reports }
        for report in sizes.reports.elements where report.shard > last {
            guard add(report) else { return reports }
            sentThrough = report.shard
        }
        sentThrough = nil
        return reports
    }

    func sendStatement() {
        if let connection = client?.connection, !connection.isCongested {
            sendStatement(on: connection)
        }
    }

    private func sendStatement(on connection: RPCConnection) {
        guard let peer = connection.peer?.witness, context.cluster.node != .none else { return }
        let statement = witness.statement(to: peer)
        connection.send(.witness) { statement.encode(into: &$0) }
    }

    func sendTelemetry() { telemetry.send(on: client?.connection, after: &telemetryCursor) }

    /// Reports this node's clock offset to the controller, if it is the active one.
    func ping() {
        guard isRegistered else { return }
        client?.connection?.ping()
    }

    func send(_ outcomes: [CommandOutcome]) {
        guard isRegistered else { return }
        client?.connection?.send(.commandOutcomes) { CommandOutcome.encode(outcomes, into: &$0) }
    }

    func reportUnreachable(_ peer: NodeID) {
        guard isRegistered else { return }
        client?.connection?.send(.unreachable) { $0.write(peer) }
    }

    private func watch(_ connection: RPCConnection, from revision: Revision) {
        connection.send(.watchMap) { writer in
            writer.write(revision)
            writer.write(MapScope.withoutShards.rawValue)
        }
    }
}

extension ControllerLink: RPCConnectionDelegate {
    func connectionDidOpen(_ connection: RPCConnection) {
        connection.didMeasure = { [unowned self] _ in if isRegistered { heardAt = context.now } }
        telemetryCursor = TelemetryOutbox.Cursor()
        // A controller of the previous release may run a cluster below the lowest format version, which a registration
        // would finalize. Its role tells, so the node registers when that arrives.
        if (connection.peer?.formatVersions.highest ?? 0) > FormatVersion.lowest.rawValue {
            register(connection)
        }
    }

    private func register(_ connection: RPCConnection) {
        isAsked = true
        // The controller judges the registration by the metadata that this node has seen.
        sendStatement(on: connection)
        // A controller tells others the address from which it sees this node.
        let registration = delegate.registration(reachedAt: nil)
        connection.send(.register) { registration.encode(into: &$0) }
    }

    func connection(
        _ connection: RPCConnection, didReceive kind: FrameKind, body: UnsafeRawBufferPointer
    ) throws(DatabaseError) {
        var reader = ByteReader(body)
        switch kind {
        case .registered:
            let admission = try NodeAdmission(from: &reader)
            try delegate.didRegister(admission)
            isRegistered = true
            heardAt = context.now
            sentThrough = ShardID.none
            lastError = nil
            delegate.didRespond(refusal: nil)
            if let open = client?.connection { watch(open, from: context.cluster.map.revision) }
            sendHeartbeat(.all)
            sendTelemetry()
            ping()
            // A controller that begins waits for every node, unless it is told that one is gone.
            for peer in context.peers.lost { reportUnreachable(peer) }
        case .controllerRole:
            let role = try ControllerRole(from: &reader)
            delegate.receive(role)
            // A standby knows no registrations; when it comes to act it wants one.
            if !role.isActive {
                (isRegistered, isAsked) = (false, false)
            } else if !isAsked {
                register(connection)
            }
        case .witness:
            guard let peer = connection.peer else { return }
            let statement = try WitnessStatement(from: &reader)
            witness.receive(statement, from: peer)
            if isRegistered { witness.hear(statement.metadata) }
        case .security: keyring.learn(try SecurityState(from: &reader))
        case .nodeCommands:
            delegate.receive(try NodeCommands(from: &reader))
        case .metadataCopy:
            if let copy = try copyPieces.add(&reader) { delegate.receive(copy) }
        case .mapUpdate:
            // A map that does not follow ours: ask for all of it.
            if !delegate.follow(try MapUpdate(from: &reader)) {
                watch(connection, from: .none)
            }
        default:
            throw DatabaseError(
                .malformed, "protocol error: unexpected \(kind) message from a controller")
        }
    }

    func connectionDidClose(_ connection: RPCConnection, reason: DatabaseError?) {
        let wasRegistered = isRegistered
        (isRegistered, isAsked) = (false, false)
        if let reason, reason.isRefusal { delegate.didRespond(refusal: reason.message) }
        // Refused registrations repeat with every attempt: say it once.
        if let reason, wasRegistered || reason != lastError {
            context.log.warning(
                "controller connection closed",
                [
                    LogField("address", connection.remoteAddress),
                    LogField("reason", reason.message),
                ],
                event: .controllerLost)
        }
        lastError = reason
    }
}

extension DatabaseError {
    /// Whether the error means that a controller rejects this node, rather than being unreachable or a standby.
    fileprivate var isRefusal: Bool {
        switch code {
        case .refused, .fenced, .invalidRequest, .unauthenticated: true
        default: false
        }
    }
}
