import KVBase
import ShardCore

/// Identifies an operation. IDs are never reused.
public struct OperationID: IntegerIdentity {
    public let rawValue: UInt32
    public init(rawValue: UInt32) { self.rawValue = rawValue }
}

/// The term and index of the last entry of a replica's log. Any log that reaches this entry has all writes that were
/// acknowledged up to it.
public struct LogEnd: Hashable, Comparable, Sendable {
    public var term: Term
    public var index: LogIndex

    public static func < (left: LogEnd, right: LogEnd) -> Bool {
        (left.term, left.index) < (right.term, right.index)
    }

    func encode(into writer: inout ByteWriter) {
        writer.write(term)
        writer.write(index)
    }

    init(term: Term, index: LogIndex) {
        self.term = term
        self.index = index
    }

    init(from reader: inout ByteReader) throws(DatabaseError) {
        term = try reader.read()
        index = try reader.read()
    }
}

/// The stored state of a multi-step job, such as a split. Each step is stored before it runs, so
/// that the next controller can resume the operation.
public struct OperationRecord: Hashable, Sendable {
    /// What an operation does. The raw values are stored, so they never change.
    public enum Kind: UInt8, CaseIterable, Sendable {
        /// Replaces one replica of a group with a new one, usually on another node.
        case replaceReplica = 1
        /// Moves all replicas of a node to a spare, with one `replaceReplica` operation for each.
        case replaceNode = 2
        /// Moves all replicas of a node to any nodes with free space, with one `replaceReplica` operation for each.
        case drain = 3
        /// Transfers a group's leadership to another of its nodes.
        case transfer = 4
        /// Splits a shard in two, and then moves one half if the plan says so.
        case split = 5
        /// Moves a shard to another group.
        case move = 6
        /// Merges a shard with its right neighbour, which first moves if it is in another group.
        case merge = 7
        /// Adds a replica to a group that has fewer than it was formed with.
        case addReplica = 8
        /// Moves replicas, shards and leaders, one at a time, until no move improves the balance.
        case rebalance = 9
        /// Writes all outstanding changes and a snapshot to the metadata backup.
        case backup = 10
        /// Reads every object of the metadata backup.
        case verifyBackup = 11
        /// Records that the metadata was rebuilt from a backup or the nodes. It starts finished.
        case restore = 12
        /// Recovers a group that permanently lost its majority, from the remaining replicas.
        case revive = 13
        /// Waits until all acknowledged writes are in the data backup.
        case backupData = 14
        /// Reads every object of the data backup.
        case verifyData = 15
        /// Restores a table from the data backup, alongside the existing tables.
        case restoreTable = 16
        /// Tests the backup: restores a table, compares it with what the live table held, and drops the restored table
        /// again.
        case drill = 17
        /// Makes the groups and the map agree on the shards after a quorum recovery.
        case reconcile = 18
        /// Exchanges the names of two tables. Runs the step `switching`, then `naming` or `declining`.
        case swapTables = 19
        /// Compares the replicas of live tables and checks their collections, in the step `verifying`.
        case verifyTables = 20
        /// Drains the nodes that are to leave the cluster, one at a time. Runs the step `forming`, then `moving`.
        case decommission = 21
        /// Changes the engine or the replica count of tables, with one `move` for each shard. Runs the step `moving`,
        /// then `declining` if it is cancelled. Format version 8.
        case alterTables = 22

        /// Whether an operation of this kind adds one new replica to a group.
        var bringsReplica: Bool { self == .replaceReplica || self == .addReplica }

        var canPause: Bool {
            switch self {
            case .transfer, .backup, .verifyBackup, .backupData, .verifyData, .revive, .reconcile,
                .swapTables:
                false
            default: true
            }
        }

        /// Whether an operation of this kind restores into a hidden table.
        var restoresTable: Bool { self == .restoreTable || self == .drill }
    }

    /// The step at which a new controller resumes an operation. The raw values are stored, so they never change.
    ///
    /// `replaceReplica` and `addReplica` run from `creating` to `swapping`, and shard operations from `forming` to
    /// `merging`, skipping what they do not need. A backup has only `writing`, and its verification `reading`. A table
    /// restore runs `copying`, `naming` and `writing`; a drill runs `reading` (of the live table) and `copying`. Both
    /// enter `declining` when abandoned. Every other kind has only `moving`, unless its `Kind` names other steps.
    public enum Step: UInt8, CaseIterable, Sendable {
        /// The new replica is being created, empty.
        case creating = 1
        /// The leader is told to replicate its log to the new replica.
        case adding = 2
        /// The new replica receives a snapshot, and then the log.
        case catchingUp = 3
        /// The group makes the new replica a voter, in exchange for the old replica if one is being replaced.
        case swapping = 4
        /// The new replica is removed from the group again, after a cancellation or because its node failed.
        case retracting = 5
        case moving = 6
        case done = 10
        case cancelled = 11
        case failed = 12
        /// A rule proposed the operation, which waits for an operator to apply it.
        case proposed = 20
        /// The operation is queued, or waits for its target group to form.
        case forming = 21
        /// The group that owns the shard splits it.
        case splitting = 22
        /// The source group stops serving the shard, and the target group starts serving it, for a copy or by handover.
        /// This is the only step of a move during which clients wait.
        case switching = 23
        /// The operation is being aborted. In a move, the target promises to refuse the shard, and the source serves it
        /// again. Restores, table swaps and alterations also roll back in this step.
        case declining = 24
        /// The target copies the records, and serves requests with the help of the source.
        case copying = 25
        /// The target's replicas compute digests of the shard's records, which must agree.
        case verifying = 26
        /// The target group is told that it is now the shard's only owner.
        case finishing = 27
        /// The group merges the two adjacent shards into one.
        case merging = 29
        /// The backup is written and read back.
        case writing = 30
        /// The backup's objects are read, one after the other.
        case reading = 31
        /// A restored table gets its name and appears in the map, or swapped tables reserve their new names in `_keys`.
        case naming = 32
    }

    public var id: OperationID
    public var kind: Kind
    public var step: Step
    /// Who started the operation: `operator`, or the name of a rule.
    public var origin: String
    public var reason: String
    /// The operation that started this operation as one of its steps, such as a drain or a rebalance, or `.none`.
    public var parent: OperationID
    /// The group that the operation changes, or `.none` for operations on a node.
    public var group: GroupID
    /// The replica to replace, if any, or the leader for a transfer. Operations on a node set only
    /// the node.
    public var old: Placement
    /// The new replica, or the next leader for a transfer. Its node is `.none` if the controller is to choose one.
    public var new: Placement
    /// Whether the new replica's node was a spare before it took over from the old replica's node. After a finished
    /// repair, this lets the emptied old node become a spare. It is cleared once an operator has decided whether the
    /// old node is a spare.
    public var wasSpare: Bool
    /// The nodes that failed as targets for the new replica, and that the operation does not choose again.
    public var avoided: [NodeID]
    public var isCancelled: Bool
    /// Whether an operator, rather than the controller, asked for the cancellation.
    public var isStopped: Bool
    /// Whether the operation waits to be resumed, because an operator paused it or replicas were
    /// found to differ.
    public var isPaused: Bool
    /// The shards and groups of a split, move or merge. It is nil for other kinds.
    public var work: ShardWork?
    /// How the operation ended, or the reason for its latest step.
    public var outcome: String
    /// When the operation started, last changed and ended, in milliseconds since 1970. Each is 0 until then.
    public var startedAt: UInt64
    public var changedAt: UInt64
    public var endedAt: UInt64
    /// For a quorum recovery, the last entry of the surviving log from which the group continues. Nil for other kinds.
    var end: LogEnd?
    /// The state of a `restoreTable` or `drill`. It is nil for other kinds.
    public internal(set) var restore: RestoreRecord?
    /// The state of a `swapTables`. It is nil for other kinds.
    public internal(set) var swap: SwapRecord?
    /// The state of a `verifyTables`. It is nil for other kinds.
    public internal(set) var verification: VerificationRecord?
    /// The state of an `alterTables`. It is nil for other kinds.
    public internal(set) var alteration: AlterationRecord?
    /// The nodes of a `decommission`.
    public internal(set) var leaving: [LeavingNode] = []

    /// The origin and reason of operations that an operator requested.
    public static let operatorOrigin = "operator"
    static let operatorReason = "asked for by the operator"

    init(
        id: OperationID = .none, kind: Kind, step: Step, origin: String = operatorOrigin,
        reason: String = operatorReason,
        parent: OperationID = .none, group: GroupID = .none, old: Placement = .nowhere,
        new: Placement = .nowhere,
        wasSpare: Bool = false, work: ShardWork? = nil
    ) {
        self.id = id
        self.kind = kind
        self.step = step
        self.origin = origin
        self.reason = reason
        self.parent = parent
        self.group = group
        self.old = old
        self.new = new
        self.wasSpare = wasSpare
        avoided = []
        isCancelled = false
        isStopped = false
        isPaused = false
        self.work = work
        outcome = ""
        startedAt = 0
        changedAt = 0
        endedAt = 0
    }

    /// Creates an operation that a metadata restore records at `clock`, in milliseconds since 1970.
    public init(
        restored id: OperationID, kind: Kind, step: Step, origin: String, reason: String,
        work: ShardWork? = nil, at clock: UInt64
    ) {
        self.init(
            id: id, kind: kind, step: step, origin: origin, reason: reason,
            group: work?.source ?? .none, work: work)
        (startedAt, changedAt) = (clock, clock)
    }

    public var isFinished: Bool { step == .done || step == .cancelled || step == .failed }

    public func encode(into writer: inout ByteWriter) {
        writer.write(id)
        writer.write(kind.rawValue)
        writer.write(step.rawValue)
        writer.write(origin)
        writer.write(reason)
        writer.write(parent)
        writer.write(group)
        old.encode(into: &writer)
        new.encode(into: &writer)
        writer.write(wasSpare)
        writer.write(list: avoided) { writer, node in writer.write(node) }
        writer.write(isCancelled)
        writer.write(isStopped)
        writer.write(isPaused)
        writer.write(work != nil)
        work?.encode(into: &writer)
        writer.write(outcome)
        writer.write(startedAt)
        writer.write(changedAt)
        writer.write(endedAt)
        end?.encode(into: &writer)
        restore?.encode(into: &writer)
        swap?.encode(into: &writer)
        verification?.encode(into: &writer)
        alteration?.encode(into: &writer)
        if kind == .decommission { writer.write(list: leaving) { $1.encode(into: &$0) } }
        work?.method?.encode(into: &writer)
    }

    init(from reader: inout ByteReader) throws(DatabaseError) {
        id = try reader.read()
        kind = try reader.readEnum()
        step = try reader.readEnum()
        origin = try reader.readString()
        reason = try reader.readString()
        parent = try reader.read()
        group = try reader.read()
        old = try Placement(from: &reader)
        new = try Placement(from: &reader)
        wasSpare = try reader.readBool()
        avoided = try reader.readList(elementBytesMin: 4) { (reader) throws(DatabaseError) in
            try reader.read()
        }
        isCancelled = try reader.readBool()
        isStopped = try reader.readBool()
        isPaused = try reader.readBool()
        work = try reader.readBool() ? try ShardWork(from: &reader) : nil
        outcome = try reader.readString()
        startedAt = try reader.readUInt64()
        changedAt = try reader.readUInt64()
        endedAt = try reader.readUInt64()
        guard !reader.isAtEnd else { return }
        if work != nil {
            let method = try MoveMethod(from: &reader)
            work?.method = method
        } else if kind.restoresTable {
            restore = try RestoreRecord(from: &reader)
        } else if kind == .swapTables {
            swap = try SwapRecord(from: &reader)
        } else if kind == .verifyTables {
            verification = try VerificationRecord(from: &reader)
        } else if kind == .alterTables {
            alteration = try AlterationRecord(from: &reader)
        } else if kind == .decommission {
            leaving = try reader.readList(elementBytesMin: 7, LeavingNode.init(from:))
        } else {
            end = try LogEnd(from: &reader)
        }
    }
}

/// A replica that is no longer a member of its group, and is deleted once its node responds.
public struct RetiredReplica: Hashable, Sendable {
    public var group: GroupID
    public var replica: ReplicaID
    public var node: NodeID
    /// Why it was retired, for the node's log.
    public var reason: String
    /// For a replica that was lost in a quorum recovery or restored from a copy, the last log entry from which the
    /// group continued; otherwise nil. Writes that the replica has after this entry may exist nowhere else, so only an
    /// operator can allow deleting it.
    var end: LogEnd?

    func encode(into writer: inout ByteWriter) {
        writer.write(group)
        writer.write(replica)
        writer.write(node)
        writer.write(reason)
        end?.encode(into: &writer)
    }

    public init(
        group: GroupID, replica: ReplicaID, node: NodeID, reason: String, end: LogEnd? = nil
    ) {
        self.group = group
        self.replica = replica
        self.node = node
        self.reason = reason
        self.end = end
    }

    init(from reader: inout ByteReader) throws(DatabaseError) {
        group = try reader.read()
        replica = try reader.read()
        node = try reader.read()
        reason = try reader.readString()
        end = reader.isAtEnd ? nil : try LogEnd(from: &reader)
    }
}
