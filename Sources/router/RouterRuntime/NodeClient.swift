import EventLoop
import KVBase
import PubSubCore
import QuorumCore
import RPC
import RouterCore
import ShardCore
import WireProtocol

/// Maintains the connection to one node, sends its requests, and passes its responses to the router.
final class NodeClient: RPCConnectionDelegate {
    let node: NodeID
    let address: String
    private unowned let host: RouterLoop
    private let router: Router
    private(set) var client: RPCClient?
    private var isClosed = false
    /// When the node last connected or answered a ping.
    private var heardAt = Instant.origin
    /// The last attempt to connect failed, or the connection broke.
    private(set) var isLost = false

    init(node: NodeID, address: SocketAddress, text: String, host: RouterLoop) {
        self.node = node
        self.address = text
        self.host = host
        router = host.router
        let hello: () -> Hello = { [unowned host] in host.hello(expecting: node) }
        client = RPCClient(
            transport: host.transport, address: address, hello: hello, delegate: self)
    }

    var isOpen: Bool { client?.connection != nil }

    /// Pings the node, so that `silence` reveals a dead connection that still appears open.
    func ping() { client?.connection?.ping() }

    /// The time since the node connected or last answered a ping.
    func silence(at now: Instant) -> Nanoseconds { now - heardAt }

    var unsentBytes: Int { client?.connection?.pendingBytes ?? 0 }

    func send(_ body: UnsafeRawBufferPointer) {
        client?.connection?.send(.requests) { $0.writeRaw(body) }
    }

    func send(_ inquiry: WriteInquiry) {
        client?.connection?.send(.writeInquiry) { inquiry.encode(into: &$0) }
    }

    func send(_ cancellations: [WaitCancellation]) {
        client?.connection?.send(.waitCancellations) { writer in
            for cancellation in cancellations { cancellation.encode(into: &writer) }
        }
    }

    func send(_ input: HubInput) {
        client?.connection?.send(.hubInput) { input.encode(into: &$0) }
    }

    func send(_ requests: [QuorumRequest]) {
        var next = 0
        // A connection that closed in this turn is still there, but would never advance `next`.
        while next < requests.count, let connection = client?.connection, connection.isOpen {
            connection.send(.quorumRequests) { writer in
                let start = writer.count
                while next < requests.count,
                    writer.count - start < router.core.tuning.frameBytesTarget
                {
                    requests[next].encode(into: &writer)
                    next += 1
                }
            }
        }
    }

    /// Closes the connection without reconnecting, as when the node has left the cluster.
    func close() {
        isClosed = true
        router.nodeDidClose(node, wasRefused: false)
        client?.close()
    }

    private func didHear() { heardAt = host.loop.now }

    func connectionDidOpen(_ connection: RPCConnection) {
        isLost = false
        didHear()
        connection.didMeasure = { [weak self] _ in self?.didHear() }
        if !isClosed { router.nodeDidOpen(node) }
    }

    func connection(
        _ connection: RPCConnection, didReceive kind: FrameKind, body: UnsafeRawBufferPointer
    ) throws(DatabaseError) {
        guard !isClosed else { return }
        switch kind {
        case .responses: try router.receiveResponses(from: node, body)
        case .requestCosts: try router.receiveCosts(from: node, body)
        case .waitNotices: try router.receiveWaitNotices(from: node, body)
        case .surcharges: try router.receiveSurcharges(from: node, body)
        case .pieceRequest: try router.receivePieceRequest(from: node, body)
        case .piece: try router.receivePiece(from: node, body)
        case .scriptKillOutcome: try router.receiveKillOutcome(from: node, body)
        case .quorumResponses: try router.receiveQuorumResponses(from: node, body)
        case .writeOutcomes: try router.receiveResolutions(from: node, body)
        case .hubEvent: try router.receiveHubEvent(from: node, body)
        case .leaderNotice:
            var reader = ByteReader(body)
            router.observe(try GroupLeader(from: &reader))
        case .finished: router.nodeDidClose(node, wasRefused: false, hasFinished: true)
        default:
            throw DatabaseError(
                .malformed,
                "protocol error: the router received an unexpected \(kind) message from a node")
        }
    }

    func connectionDidClose(_ connection: RPCConnection, reason: DatabaseError?) {
        isLost = true
        if !isClosed { router.nodeDidClose(node, wasRefused: true) }
    }
}
