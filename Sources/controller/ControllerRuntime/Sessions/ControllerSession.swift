import ControllerCore
import KVBase
import RPC
import SecurityCore
import ShardCore
import TelemetryCore
import WireProtocol

/// Receives the events of a `ControllerSession`: its opening, its incoming frames and its closing.
protocol ControllerSessionDelegate: AnyObject {
    func didOpen(_ session: ControllerSession)
    func receive(
        _ kind: FrameKind, _ reader: inout ByteReader, on session: ControllerSession
    ) throws(DatabaseError)
    func didClose(_ session: ControllerSession, reason: DatabaseError?)
}

/// One connection to the controller, from a node, a router, another controller or an operator's tool.
final class ControllerSession: RPCConnectionDelegate {
    /// The most table requests of one connection that may be pending.
    static let requestsWaitingMax = 1_000

    let id: ConnectionID
    let connection: RPCConnection
    private unowned let delegate: any ControllerSessionDelegate
    /// Whether the peer is subscribed to updates of the cluster map.
    var followsMap = false
    /// The peer asked for the whole map, which is being encoded.
    var waitsForMap = false
    var mapScope = MapScope.whole
    /// The connection's unsent bytes when the peer began to get map updates. They do not count towards its backlog
    /// limit, since a whole map is large.
    var wholeMapBytes = 0
    /// Table requests that wait until the map has been sent.
    var held: [(request: TableRequest, origin: RequestOrigin?, token: UInt32)] = []
    var requestsWaiting = 0
    /// If the peer is a controller, its replica ID in the metadata group, once it has introduced itself; nil otherwise.
    var member: ReplicaID?
    /// The latest registration of the node on this connection.
    var registration: NodeRegistration?
    /// The newest metadata that the node on this connection has heard of.
    var seenMetadata = MetadataVersion.unknown
    /// When telemetry last arrived; nil for a peer that sends none.
    var reportedAt: Instant?
    /// The peer has announced a clean shutdown.
    var isStopping = false
    /// The number of the newest security state that the peer has confirmed.
    private(set) var securityConfirmed: UInt64 = 0
    /// The states that were sent since, each with the number of the ping that followed it.
    private var securityUnconfirmed: [(state: UInt64, ping: UInt64)] = []

    init(id: ConnectionID, connection: RPCConnection, delegate: any ControllerSessionDelegate) {
        self.id = id
        self.connection = connection
        self.delegate = delegate
    }

    func connectionDidOpen(_ connection: RPCConnection) { delegate.didOpen(self) }

    func connection(
        _ connection: RPCConnection, didReceive kind: FrameKind, body: UnsafeRawBufferPointer
    ) throws(DatabaseError) {
        var reader = ByteReader(body)
        try delegate.receive(kind, &reader, on: self)
    }

    func connectionDidClose(_ connection: RPCConnection, reason: DatabaseError?) {
        delegate.didClose(self, reason: reason)
    }

    /// The name of the node on this connection, whether or not it is registered. Nil for other peers.
    var nodeName: String? { daemonName.flatMap { $0.kind == .node ? $0.name : nil } }

    /// The name of the node or router on this connection, or nil for other peers.
    var daemonName: DaemonName? {
        guard let peer = connection.peer else { return nil }
        return switch peer.role {
        case .node: .node(peer.name)
        case .router: .router(peer.name)
        case .controller, .operatorTool, .joiner: nil
        }
    }

    /// Returns whether the peer has stopped sending telemetry, as a frozen process does while its connection stays
    /// open. False for a peer that never sent any.
    func isSilent(now: Instant) -> Bool {
        reportedAt.map { now - $0 > DaemonSample.staleAfter } ?? false
    }

    // MARK: Sending

    /// Tells a node or router whether this controller is active. If it is not, this also ends the peer's map updates
    /// and fails its held table requests, since a standby serves no map and accepts no registration.
    func sendRole(of core: CoreDriver) {
        guard let role = connection.peer?.role, role == .node || role == .router else { return }
        var controllerRole = core.role
        controllerRole.wantsClientHeat = role == .router
        if role == .node {
            controllerRole.copyRate = core.controller?.copyRateLimit
            controllerRole.programLimits = core.controller?.programLimits
        }
        if !controllerRole.isActive {
            (followsMap, waitsForMap) = (false, false)
            for (_, _, token) in popHeld() { respond(token, core.notActiveError) }
        }
        connection.send(.controllerRole) { controllerRole.encode(into: &$0) }
    }

    func popHeld() -> [(request: TableRequest, origin: RequestOrigin?, token: UInt32)] {
        let taken = held
        held = []
        return taken
    }

    func respond(_ token: UInt32, _ error: DatabaseError?) {
        connection.send(.tableResponse) { writer in
            writer.write(token)
            writer.write(error)
        }
    }

    /// Sends the security state, if the peer is a node or router.
    func send(_ state: SecurityState) {
        guard let peer = connection.peer, peer.role == .node || peer.role == .router,
            state.number > 0
        else { return }
        let visible = peer.role == .router ? state : state.withoutPasswords
        connection.send(.security) { visible.encode(into: &$0) }
        // The response to a later ping confirms that the peer has processed the state.
        connection.ping()
        securityUnconfirmed.append((state.number, connection.pingCount.sent))
        connection.didMeasure = { [weak self] _ in
            guard let self, securityUnconfirmed.first?.ping == connection.pingCount.answered else {
                return
            }
            securityConfirmed = securityUnconfirmed.removeFirst().state
        }
    }

    func admit(_ admission: Admission?, _ error: DatabaseError?) {
        connection.send(.admitted) { writer in
            writer.write(error)
            admission?.encode(into: &writer)
        }
    }
}
