// Operations as the metadata store holds them.

import KVBase
import ShardCore

/// Names an operation for operators. Never reused.
public struct OperationID: IntegerIdentity {
    public let rawValue: UInt32
    public init(rawValue: UInt32) { self.rawValue = rawValue }
}

/// The last entry of a log. A log that ends there or later has every write that was acknowledged up to it.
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

/// The durable state of an operation. Each step is stored before it runs, so that the next controller can
/// resume it. `makeMachine` creates the `OperationMachine` that runs the stored step.
public struct OperationRecord: Hashable, Sendable {
    /// Raw values are in the store.
    public enum Kind: UInt8, CaseIterable, Sendable {
        /// One replica of one group gives its place to a new one on another node.
        case replaceReplica = 1
        /// All replicas of a node, one after the other, to a spare.
        case replaceNode = 2
        /// All replicas of a node, one after the other, to wherever is room.
        case drain = 3
        /// A group's leadership goes to another of its nodes.
        case transfer = 4
        /// A shard is cut in two; then one half moves, where the plan says so.
        case split = 5
        /// A shard goes to another group.
        case move = 6
        /// A shard takes in its right neighbour; first that one moves, where it is in another group.
        case merge = 7
        /// A group that has fewer replicas than it was formed for gets one more.
        case addReplica = 8
        /// Replicas, shards and leaders move, one after the other, until nothing is a gain.
        case rebalance = 9
        /// Everything, and a snapshot of it, goes into the backup of the metadata.
        case backup = 10
        /// Every object of that backup is read.
        case verifyBackup = 11
        /// The metadata was recreated from a backup or from the nodes: ended from the beginning.
        case restore = 12
        /// A group that lost its majority for good goes on with the replicas that are left. Not stored
        /// below level 2.
        case revive = 13
        /// Everything that was acknowledged before goes into the backup of the data. This and the next ones are not stored
        /// below level 4.
        case backupData = 14
        /// Every object of that backup is read.
        case verifyData = 15
        /// A table comes out of it, beside those that there are.
        case restoreTable = 16
        /// A table comes out of it, is compared with what the live one held, and goes again.
        case drill = 17
        /// Behind a revival: groups and map are brought to agree on the shards. Not stored below level 5.
        case reconcile = 18
        /// Two tables exchange their names: `switching`, then `naming` or `declining`. Format version 6.
        case swapTables = 19
        /// Compares the replicas of live tables and checks their collections, in the step `verifying`. Format version 7.
        case verifyTables = 20

        /// Whether it brings one new replica into a group.
        var bringsReplica: Bool { self == .replaceReplica || self == .addReplica }

        var canPause: Bool {
            switch self {
            case .transfer, .backup, .verifyBackup, .backupData, .verifyData, .revive, .reconcile,
                .swapTables:
                false
            default: true
            }
        }

        /// Whether it works on a hidden table.
        var restoresTable: Bool { self == .restoreTable || self == .drill }
    }

    /// Raw values are in the store. `replaceReplica` and `addReplica` go from `creating` to `swapping`,
    /// operations on shards from `forming` to `merging` as far as their work asks for it; a backup has the
    /// one step `writing`, its verification `reading`. A restored table goes from `copying` over `naming` to `writing`, a
    /// drill from `reading`, which is of the live table, to `copying`; either over `declining` when it is given up. Every
    /// other kind has `moving`.
    public enum Step: UInt8, CaseIterable, Sendable {
        /// The new replica is being created, empty.
        case creating = 1
        /// The leader is told to give it the log.
        case adding = 2
        /// It receives the group: a snapshot, then the log.
        case catchingUp = 3
        /// The group exchanges the replicas, or takes the new one in as voter.
        case swapping = 4
        /// The new replica is taken out again, after a cancellation or because its node failed.
        case retracting = 5
        case moving = 6
        case done = 10
        case cancelled = 11
        case failed = 12
        /// A rule would do it, and waits for an operator to apply it.
        case proposed = 20
        /// Waits for its turn, and for its target group where that is being formed.
        case forming = 21
        /// The owner cuts the shard.
        case splitting = 22
        /// The source is fenced, and the target is activated or takes over. Only here do clients wait.
        case switching = 23
        /// Cancelled or given up in `switching`: the target is asked to decline, then the owner takes the shard back.
        case declining = 24
        /// The target copies, and answers everything with the owner's help.
        case copying = 25
        /// The target's replicas digest what they hold.
        case verifying = 26
        /// The target is told that it owns the shard alone.
        case finishing = 27
        /// The group joins the two neighbours.
        case merging = 29
        /// The backup is written and read back.
        case writing = 30
        /// The backup's objects are read, one after the other.
        case reading = 31
        /// The restored table gets its name, and appears.
        case naming = 32
    }

    public var id: OperationID
    public var kind: Kind
    public var step: Step
    /// `operator`, or the rule that asked.
    public var origin: String
    public var reason: String
    /// The operation on a node that this one is part of; `.none` for none.
    public var parent: OperationID
    /// `.none` for operations on a node.
    public var group: GroupID
    /// The replica that is replaced, or `.nowhere` in an addition. An operation on a node sets only the node,
    /// and a transfer names the current leader.
    public var old: Placement
    /// The replica that replaces it, or in a transfer the next leader. The node is `.none` if the controller chooses.
    public var new: Placement
    /// The node of `new` was a spare before it took over from the node of `old`. Cleared in a finished
    /// repair once an operator has decided whether the node of `old` is a spare.
    public var wasSpare: Bool
    /// Nodes that were tried and failed.
    public var avoided: [NodeID]
    public var isCancelled: Bool
    /// An operator asked for the cancellation.
    public var isStopped: Bool
    /// It goes no further until an operator resumes it: an operator holds it, or replicas were found
    /// to differ.
    public var isPaused: Bool
    /// This is set in splits, moves and merges.
    public var work: ShardWork?
    /// How it ended, or what the newest step rests on.
    public var outcome: String
    /// Wall clock in milliseconds since 1970; 0 for not yet.
    public var startedAt: UInt64
    public var changedAt: UInt64
    public var endedAt: UInt64
    /// In an unsafe quorum recovery, this is the end of the log with which the group continues.
    var end: LogEnd?
    /// This is set in `restoreTable` and `drill`.
    public internal(set) var restore: RestoreRecord?
    /// This is set in `swapTables`.
    public internal(set) var swap: SwapRecord?
    /// This is set in `verifyTables`.
    public internal(set) var verification: VerificationRecord?

    /// The origin and reason of an operation that an operator requested.
    static let operatorOrigin = "operator"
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

    public var isFinished: Bool { step == .done || step == .cancelled || step == .failed }

    func encode(into writer: inout ByteWriter) {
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
        } else {
            end = try LogEnd(from: &reader)
        }
    }
}

/// A replica that has no place in its group any more and is to be deleted when its node answers.
public struct RetiredReplica: Hashable, Sendable {
    public var group: GroupID
    public var replica: ReplicaID
    public var node: NodeID
    /// The node writes this to its log.
    public var reason: String
    /// The end of the log with which the group continued, if the replica was lost in a quorum recovery or has returned
    /// from a disk copy. Entries beyond it may exist nowhere else, so such a replica stays until an operator releases it.
    var end: LogEnd?

    func encode(into writer: inout ByteWriter) {
        writer.write(group)
        writer.write(replica)
        writer.write(node)
        writer.write(reason)
        end?.encode(into: &writer)
    }

    init(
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
