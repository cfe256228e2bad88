import KVBase
import PubSubCore
import QuorumCore
import ShardCore
import WireProtocol

/// What `Router` needs from its process: clocks, timers, and the connections to nodes and controllers. On the path of
/// reads and writes, the router calls its host once per socket read, frame or turn, not once per request.
///
/// No method may run its completion before it returns, because the caller is in the middle of a command.
public protocol RouterHost: AnyObject {
    // MARK: Time

    var now: Instant { get }
    /// The local time, in nanoseconds since 1970.
    var wallClock: UInt64 { get }
    /// The time on which most nodes agree. TTLs and the records of quorum tables refer to it. In nanoseconds since 1970.
    var clusterNanoseconds: UInt64 { get }
    func schedule(after delay: Nanoseconds, _ body: @escaping () -> Void)

    // MARK: Nodes

    /// Sends a frame of encoded operations. `requests` is valid only during the call, which must not access the router.
    func send(_ requests: UnsafeRawBufferPointer, to node: NodeID)
    func send(_ inquiry: WriteInquiry, to node: NodeID)
    func send(_ waits: [WaitCancellation], to node: NodeID)
    func send(_ requests: [QuorumRequest], to node: NodeID)
    func send(_ input: HubInput, toHub node: NodeID)
    /// Sends a node one frame of the given kind, whose content `body` writes. `body` must not access the router.
    func send(_ kind: FrameKind, to node: NodeID, _ body: (inout ByteWriter) -> Void)
    /// Connects to the map's new nodes, and disconnects from removed ones.
    func mapDidChange()

    // MARK: Controllers

    /// Sends a request to the active controller. `completion` gets the error, or nil on success, within the request
    /// deadline. A request that could not be delivered at once is withdrawn as soon as `objection` returns an error,
    /// and completes with that error.
    func request(
        _ request: TableRequest, for origin: RequestOrigin?,
        unless objection: (() -> DatabaseError?)?,
        _ completion: @escaping (DatabaseError?) -> Void)
    /// Asks a controller for the unique ID that this router puts into the sequencers of writes to quorum tables.
    /// `completion` gets nil on failure.
    func requestSequencerID(_ completion: @escaping (NodeID?) -> Void)
    /// When the first unanswered request to a controller was made; nil once a controller has responded again.
    var controllersSilentSince: Instant? { get }
    func refreshMap()
    func reportUnreachable(_ node: NodeID)
    /// Tells the active controller, if any, which shards transactions use together.
    func report(_ links: [TransactionLink])

    // MARK: Clients

    var localAddress: SocketAddress { get }
    func checkPassword(
        _ password: Bytes, _ secret: PasswordCheck.Secret, user: String, host: String,
        _ waiter: PasswordCheck.Waiter
    ) -> PasswordCheck.Verdict
    func sha1(_ bytes: UnsafeRawBufferPointer) -> Bytes
    /// Returns the reason why clients should use another router, or nil if this router is ready. KV.READY reports it.
    func checkReadiness() -> String?

    // MARK: Observability

    func log(_ event: RouterEvent)
    func publishStatus()
    func record(_ latencies: LatencySamples)
    func record(_ usage: [UsageKey: Usage])
    /// Records a client that requiring authentication would lock out.
    func recordUnauthenticatedClient(host: String, user: String)
    /// Summarizes the command latencies recorded so far.
    func latencies(of operation: OperationClass) -> LatencySummary
    var processIdentity: ProcessIdentity { get }
    var processUsage: ProcessUsage { get }
}

extension RouterHost {
    var clusterTime: Timestamp { Timestamp(milliseconds: clusterNanoseconds / 1_000_000) }
}

/// The byte stream to one client. No method may call the session before it returns.
public protocol ClientTransport: AnyObject {
    /// The client's address, as a proxy reports it if there is one.
    var address: SocketAddress { get }
    /// The address that the client connected to.
    var localAddress: SocketAddress? { get }
    var descriptor: Int32? { get }
    var isOpen: Bool { get }
    var isSecure: Bool { get }
    var lacksHandshake: Bool { get }
    /// Whether the peer is a trusted proxy, which may have terminated TLS.
    var isProxy: Bool { get }
    /// Whether the client, and any proxy that has named it, is on the router's host.
    var isLocal: Bool { get }
    var certificate: (any ClientCertificate)? { get }

    /// The bytes that were written, but not yet accepted by the network.
    var pendingWriteBytes: Int { get }
    /// The total bytes that the network has accepted, which increases while the client reads.
    var writtenBytes: Int { get }
    /// Sends `bytes` to the client, and returns an empty buffer for the next write, which may reuse their memory.
    func write(_ bytes: consuming Bytes) -> Bytes

    /// Stops reading from the client. The session must get no bytes until `resumeReading`.
    func pauseReading()
    func resumeReading()
    /// Closes the connection once all earlier writes, followed by the bytes `last`, have been sent.
    func close(after last: consuming Bytes)
    func close()
}
