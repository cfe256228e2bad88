import KVBase

/// The limits on a router's pending operations, and its timeouts.
public struct RouterTuning: Hashable, Sendable {
    /// How long an operation is tried before its client gets an error.
    public var requestDeadline = Nanoseconds.seconds(5)
    /// The shortest pause between attempts of a held operation, while routes do not change. The pause doubles up to
    /// `backoffMax`, or a multiple of it for large operations.
    var backoffMin = Nanoseconds.milliseconds(5)
    var backoffMax = Nanoseconds.milliseconds(50)
    /// How long the router waits for a replica before it asks another one.
    var replicaTimeout = Nanoseconds.milliseconds(100)
    /// The age up to which an `ACKS ALL` write waits for the response of the leader that it was sent to, even if a
    /// later leader has reported its outcome. It exceeds the time that a leader transfer waits for such writes.
    var formerLeaderTimeout = Nanoseconds.milliseconds(500)
    /// The limit on the bytes of operations that are sent to one node and not answered yet. Users who are within their
    /// fair share may exceed this limit, and `pendingBytesMax`, by up to half (`FairShares.admits`).
    var nodePendingBytesMax = 64 << 20
    /// The limit on the bytes of all operations that are sent or held.
    var pendingBytesMax = 256 << 20
    /// The size in bytes at which a frame of requests is closed and another is begun. Even with the largest operation
    /// added, a frame stays below `Limits.frameBytesMax`.
    public var frameBytesTarget = 4 << 20
    /// The duration above which an operation's attempts are recorded for the slow log. Zero disables the recording.
    var slowAfter = Nanoseconds.zero
}

/// Why an operation was not answered at its first attempt.
public enum RetryReason: Int, Sendable, CaseIterable {
    /// No leader is known, or there is no open connection to it.
    case noLeader = 0
    /// The node answered that it does not lead the group.
    case notLeader = 1
    /// The node answered that it cannot serve the group now.
    case unavailable = 2
    /// The node holds another epoch of the shard.
    case staleEpoch = 3
    /// The connection broke before a read was answered, or before a write was sent or executed.
    case connectionLost = 4
    /// The group has a new leader. For a write, that leader has reported that it never took effect.
    case leaderChanged = 5
    /// An earlier operation of the same client is held.
    case behindHeld = 6

    /// The reason's label in the metric that counts retries.
    public var name: String {
        switch self {
        case .noLeader: "no_leader"
        case .notLeader: "not_leader"
        case .unavailable: "unavailable"
        case .staleEpoch: "stale_epoch"
        case .connectionLost: "connection_lost"
        case .leaderChanged: "leader_changed"
        case .behindHeld: "behind_held"
        }
    }
}

/// Counts of a router's operations on Raft groups since it started.
public struct RouterCounters: Sendable {
    /// The operations accepted from clients, not counting retries.
    public internal(set) var submitted: UInt64 = 0
    /// The number of operations put into frames for nodes, including retries.
    public internal(set) var sent: UInt64 = 0
    public internal(set) var frames: UInt64 = 0
    /// Operations answered with an error by the router itself: deadline, lost connection, overload.
    public internal(set) var failed: UInt64 = 0
    /// The number of operations refused because too many bytes were pending in the router. `refusedNodeFull` counts
    /// those refused because too many were pending for one node.
    public internal(set) var refusedFull: UInt64 = 0
    public internal(set) var refusedNodeFull: UInt64 = 0
    /// The responses that arrived after the client had got an error or left.
    public internal(set) var lateResponses: UInt64 = 0
    /// The number of successful reads that allowed a stale result. `writesByLeader` and `writesByAll` count the writes
    /// that were acknowledged when only the leader had them, and when every voter had them.
    public internal(set) var staleReads: UInt64 = 0
    public internal(set) var writesByLeader: UInt64 = 0
    public internal(set) var writesByAll: UInt64 = 0
    /// The number of writes that were acknowledged with only the leader's copy, and whose replication to a majority was
    /// then not confirmed. They may be lost.
    public internal(set) var writesUnconfirmed: UInt64 = 0
    private var byReason: [UInt64] = Array(repeating: 0, count: RetryReason.allCases.count)

    public init() {}

    public subscript(reason: RetryReason) -> UInt64 {
        get { byReason[reason.rawValue] }
        set { byReason[reason.rawValue] = newValue }
    }
}
