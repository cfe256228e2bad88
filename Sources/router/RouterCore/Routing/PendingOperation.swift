import KVBase
import SecurityCore
import ShardCore

/// Where a response belongs: a client, one of its reply slots, and one part of that slot's command.
struct Destination: Hashable, Sendable {
    var client: UInt32
    var slot: UInt32
    var part: UInt32

}

extension OperationCode {
    /// Whether the operation reads keys, and so must stay in order with the same client's writes.
    var isRead: Bool { self == .get || self == .readRecord || self == .readRecords }
    /// Whether the operation, such as a scan page or a transaction, is built for particular shards rather than one key.
    /// If those shards change it cannot be rerouted, and its submitter must build it again.
    var isPlanned: Bool { self == .list || self == .transact || self == .readRecords || isProgram }
}

/// An operation that has no final response yet. Its index in `RequestRouter.operations` is the token that identifies it
/// on the wire.
///
/// It holds no reference, so that copying and overwriting it need no reference counting.
struct PendingOperation {
    enum State: UInt8 {
        case free
        /// The operation is in a frame for the node connection `link`, which has been sent or is about to be.
        case sent
        /// The operation waits in the router to be sent, or to be sent again.
        case held
        /// Sent, but its client has got an error or left. The index stays reserved until the node responds or the
        /// connection ends, so that a late response cannot be mistaken for that of another operation.
        case abandoned
        /// A write that was acknowledged with only the leader's copy. The index stays reserved until a majority has it.
        case unconfirmed
        /// A write whose outcome is unknown, because the connection ended or the leader could not tell. The next leader
        /// is asked.
        case lost
    }

    static let none = UInt32.max

    var state = State.free
    var code = OperationCode.get
    var attempts: UInt8 = 0
    /// Whether the write has a `RequestNumber`, so that the group's next leader can report its outcome.
    var isNumbered = false
    /// Whether this scan page, transaction or program must fail with `staleEpoch` instead of being resent, because its
    /// shards have changed or its submitter has called `recallPlanned`.
    var wantsNewPlan = false
    /// Whether the operation's user has lost the permission for it, so that it fails instead of being sent again.
    var isForbidden = false
    /// Whether the operation is held until the client's earlier operation on the same key has ended, rather than until
    /// a retry time.
    var waitsForSameKey = false
    var flags: OperationFlags = []
    /// A hash of the client, the table and the key, which identifies the operations that must stay in order. It is set
    /// when the operation is held.
    var orderKey: UInt64 = 0
    var destination = Destination(client: 0, slot: 0, part: 0)
    /// The user that pays for the operation, also after its client has left.
    var user = UserKey.default
    var table = TableID.none
    var group = GroupID.none
    /// The index in `RequestRouter.links` of the node connection that the operation was sent on. Meaningful in the
    /// states `sent` and `abandoned`.
    var link: UInt32 = 0
    /// The index of the `RequestBatch` that has the encoded operation, without its token, at `offset..<offset + count`.
    var batch: UInt32 = PendingOperation.none
    var offset: UInt32 = 0
    var count: UInt32 = 0
    var submitted = Instant.origin
    var deadline = Instant.origin
    /// The operation's number in the order of submission.
    var serial: UInt64 = 0
    /// The term of the leader that the last attempt of a write with a `RequestNumber` was sent to. `after` is the
    /// serial of the last write that the group had answered by then, or 0 for none.
    var leaderTerm = Term.none
    var after: UInt32 = 0
    /// The value of `RequestRouter.routeVersion` when the operation was submitted.
    var routeVersion: UInt64 = 0
    /// The earliest time at which a held operation is retried, unless the map, a leader or a connection changes before.
    var retryAt = Instant.origin
    /// The indexes of the neighbors in the linked list of all operations, in order of deadline. In a free entry,
    /// `newer` is the next free entry.
    var older = PendingOperation.none
    var newer = PendingOperation.none
    /// The indexes of the neighbors in the linked list of the client's operations, in order of submission.
    var previousOfClient = PendingOperation.none
    var nextOfClient = PendingOperation.none
    /// The indexes of the neighbors in the linked list of held operations with the same `orderKey`, in order of
    /// submission.
    var previousOfKey = PendingOperation.none
    var nextOfKey = PendingOperation.none

    var isWrite: Bool { code.isWrite }
    var isStale: Bool { flags.contains(.stale) }
    /// Whether the operation is exempt from the rule that a client's operations on one key stay in order. True for
    /// stale reads, scan pages, transactions and programs. A client's multi-key reads (`readRecords`) are not exempt:
    /// they are all ordered as if they read one and the same key.
    var isUnordered: Bool { code.isPlanned && code != .readRecords || isStale }
    /// Whether no client waits for the operation any more, although its index stays reserved for the node's response.
    var isDetached: Bool { state == .abandoned || state == .unconfirmed }
    /// Whether the operation was sent and has no known outcome.
    var isInFlight: Bool { state == .sent || state == .lost }
}

/// A client's pending operations, in order of submission.
struct ClientState {
    var user = UserKey.default
    var userTag = UserTag.untagged
    var isOpen = false
    var first = PendingOperation.none
    var last = PendingOperation.none
    var heldCount: UInt32 = 0
    var firstHeld = PendingOperation.none
    var isListedAsHeld = false
    /// When a node last reported that it delays one of the client's operations for a long program.
    var extendedAt = Instant.origin
    /// The highest serial among the client's multi-key reads (`readRecords`) that have ended.
    var lastLookMany: UInt64 = 0
    /// The latest `RequestRouter.routeVersion` at which the client had no pending operation from an earlier version.
    /// While it is current, new operations cannot overtake earlier ones by taking another route.
    var routeVersion: UInt64 = 0
    /// The `RequestRouter.routeVersion` at which the order keys of the client's operations in flight were last added to
    /// `RequestRouter.earlierOrderKeys`.
    var earlierOrderKeysVersion: UInt64 = 0
}

/// The state of the connection to one node.
struct NodeLink {
    var node: NodeID
    var isOpen = false
    /// The index of the `RequestBatch` that collects this turn's operations for the node, or `PendingOperation.none`.
    var current = PendingOperation.none
    var pendingBytes = FairShares<UserKey>()
    /// Whether the node is in the router's zone.
    var isNear = false
    /// Whether a stale read has timed out at the node, and the node has sent no late response since.
    var isSilent = false
}

/// The body of one requests frame, kept after sending until each of its operations is answered, so
/// that an operation can be sent again without a copy made in advance.
struct RequestBatch {
    var writer = ByteWriter()
    /// The number of operations whose bytes are in this batch.
    var users: UInt32 = 0
    /// Whether the batch is still unsent, so that its operations have certainly not been applied.
    var isOpen = true
}
