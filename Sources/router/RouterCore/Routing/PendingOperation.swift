// Operations that a router has taken over and not answered yet: a slab of plain structs.

import KVBase
import ShardCore

/// Where a response belongs: a client, one of its reply slots, and one part of that slot's command.
struct Destination: Hashable, Sendable {
    var client: UInt32
    var slot: UInt32
    var part: UInt32

}

extension OperationCode {
    /// Answers what its keys have, as of its place between the writes of the same client.
    var isRead: Bool { self == .get || self == .look || self == .lookMany }
    /// Names several keys, with their shards. So it is bound to its group: when
    /// shards moved on, its owner plans it again.
    var isPlanned: Bool { self == .list || self == .transact || self == .lookMany || isProgram }
}

/// One operation. Its place in the slab is its token on the wire.
///
/// Holds no reference, so that copying and overwriting costs no reference counting.
struct PendingOperation {
    enum State: UInt8 {
        case free
        /// In a frame to `link`, sent or about to be.
        case sent
        /// Waits to be sent (again).
        case held
        /// Sent, and its client was answered or left; the place stays taken until the node answers
        /// or the connection ends, so that no late answer meets another operation.
        case abandoned
        /// A write that its client knows to be with the leader alone; the place stays taken until a majority has it.
        case unconfirmed
        /// A write whose connection ended before the answer, or whose leader could not tell: the group's next one is
        /// asked what became of it.
        case lost
    }

    static let none = UInt32.max

    var state = State.free
    var code = OperationCode.get
    var attempts: UInt8 = 0
    /// Its bytes have a `RequestNumber`, and the group's next leader can tell what became of it.
    var isNumbered = false
    /// One that is planned, of which the shards changed: its owner hears of it, instead of having it sent again.
    var wantsNewPlan = false
    /// Its user has lost the permission for it, so it fails instead of being sent again.
    var isForbidden = false
    /// Held until an operation of the same client for the same key is answered, not for a time.
    var waitsForTwin = false
    var flags: OperationFlags = []
    /// The same for operations of one client for one key, and for others hardly ever. Known once it was held.
    var twinHash: UInt64 = 0
    var destination = Destination(client: 0, slot: 0, part: 0)
    var table = TableID.none
    var group = GroupID.none
    /// The node connection it was sent on. Meaningful when sent or abandoned.
    var link: UInt32 = 0
    /// Its bytes: `offset..<offset + count` of a batch, the token left out.
    var batch: UInt32 = PendingOperation.none
    var offset: UInt32 = 0
    var count: UInt32 = 0
    var submitted = Instant.origin
    var deadline = Instant.origin
    /// Rises with each operation that is submitted.
    var serial: UInt64 = 0
    /// For the last attempt of a numbered write: the term of the leader that it was meant for, and the serial of a
    /// write to the group that had been answered, 0 for none.
    var leaderTerm = Term.none
    var after: UInt32 = 0
    /// The router's route version when it was submitted.
    var routeVersion: UInt64 = 0
    /// Not before then, unless the world changes. Meaningful when held.
    var retryAt = Instant.origin
    /// All operations in order of deadline. Next free place when free.
    var older = PendingOperation.none
    var newer = PendingOperation.none
    /// The client's operations in order of submission.
    var previousOfClient = PendingOperation.none
    var nextOfClient = PendingOperation.none
    /// Held operations with the same `twinHash` in order of submission. Meaningful when held.
    var previousTwin = PendingOperation.none
    var nextTwin = PendingOperation.none

    var isWrite: Bool { code.isWrite }
    var isStale: Bool { flags.contains(.stale) }
    /// Has no place among its client's operations for a key. All its `lookMany` count as reads of one key.
    var isApart: Bool { code.isPlanned && code != .lookMany || isStale }
    /// The client has its answer, and the place waits for the node.
    var isLeft: Bool { state == .abandoned || state == .unconfirmed }
    /// It may have taken effect, or may yet.
    var isUnderWay: Bool { state == .sent || state == .lost }
}

/// A client as the router sees it: its unanswered operations in order.
struct ClientState {
    var isOpen = false
    var first = PendingOperation.none
    var last = PendingOperation.none
    var heldCount: UInt32 = 0
    var firstHeld = PendingOperation.none
    var isListedAsHeld = false
    /// The highest serial of a `lookMany` that has ended.
    var lastLookMany: UInt64 = 0
    /// The router's route version when the client last had nothing unanswered.
    var routeVersion: UInt64 = 0
    /// The route version for which `RequestRouter.earlierTwins` has what the client had sent.
    var earlierTwinsVersion: UInt64 = 0
}

/// One node as the router reaches it.
struct NodeLink {
    var node: NodeID
    var isOpen = false
    /// The batch that this turn fills, if any.
    var current = PendingOperation.none
    /// Operations in `current`.
    var currentCount: UInt32 = 0
    var pendingBytes = 0
    var pendingOperations = 0
    /// In the router's zone.
    var isNear = false
    /// Kept a read waiting that another replica could answer, and has answered nothing of that kind since.
    var isSilent = false
}

/// The body of one requests frame, kept after sending until each of its operations is answered, so
/// that an operation can be sent again without a copy made in advance.
struct RequestBatch {
    var writer = ByteWriter()
    /// Operations whose bytes are here.
    var users: UInt32 = 0
    /// Not handed to the connection yet: what is in it has certainly not been applied.
    var isOpen = true
}
