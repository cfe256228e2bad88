// Calls that inspect and control long-running operations.

import SecurityCore

extension API {
    public struct ListOperations: APIRequest {
        public typealias Response = OperationsView
        public static let endpoint = Endpoint(
            "ops.list", .viewer, .reads, "List running and recent operations")

        public init() {}
    }

    public struct ShowOperation: APIRequest {
        public typealias Response = StartedView
        public static let endpoint = Endpoint(
            "ops.show", .viewer, .reads, "Show the progress or outcome of an operation")

        public var operation: UInt32

        public init(operation: UInt32) {
            self.operation = operation
        }
    }

    public struct CancelOperation: APIRequest {
        public typealias Response = StartedView
        public static let endpoint = Endpoint(
            "ops.cancel", .operator, .changes, "Cancel an operation or discard a proposal")

        public var operation: UInt32

        public init(operation: UInt32) {
            self.operation = operation
        }
    }

    public struct PauseOperation: APIRequest {
        public typealias Response = StartedView
        public static let endpoint = Endpoint(
            "ops.pause", .operator, .changes, "Pause an operation")

        public var operation: UInt32

        public init(operation: UInt32) {
            self.operation = operation
        }
    }

    public struct ResumeOperation: APIRequest {
        public typealias Response = StartedView
        public static let endpoint = Endpoint(
            "ops.resume", .operator, .changes, "Resume a paused operation")

        public var operation: UInt32

        public init(operation: UInt32) {
            self.operation = operation
        }
    }

    public struct ReverseOperation: APIRequest {
        public typealias Response = StartedView
        public static let endpoint = Endpoint(
            "ops.reverse", .operator, .changes, "Undo a running or finished operation")

        public var operation: UInt32

        public init(operation: UInt32) {
            self.operation = operation
        }
    }

    public struct ApplyProposal: PlannableRequest {
        public typealias Response = StartedView
        public static let endpoint = Endpoint(
            "ops.apply", .operator, .plans, "Start an operation that a rule proposed")

        public var operation: UInt32

        public init(operation: UInt32) {
            self.operation = operation
        }
    }
}

public struct OperationsView: Codable, Sendable {
    public var operations: [OperationView]

    public init(operations: [OperationView]) {
        self.operations = operations
    }
}

public struct StartedView: Codable, Sendable {
    /// The operation, or nil if the request left nothing to do.
    public var operation: OperationView?

    public init(operation: OperationView? = nil) {
        self.operation = operation
    }
}

public struct OperationView: Codable, Sendable {
    public var id: UInt32
    public var kind: String
    public var step: String
    public var finished: Bool
    public var origin: String
    public var reason: String
    public var outcome: String
    /// What the operation is waiting for, or why a node refused its latest command.
    public var note: String
    public var parent: UInt32?
    public var group: UInt32?
    /// The node that a replica or leadership moves from; `to` is the node that it moves to. Operations on shards use
    /// `work` instead.
    public var from: String?
    public var to: String?
    public var work: WorkView?
    /// Whether the operation waits to be resumed.
    public var paused: Bool
    /// Whether the operation is being rolled back, or has been.
    public var cancelled: Bool
    /// The bytes copied so far, out of `bytesTotal`. A metadata backup counts each byte twice: uploaded and read back.
    public var bytesDone: UInt64?
    public var bytesTotal: UInt64?
    public var recordsDone: UInt64?
    /// The recent rate of the running copy; null while unknown.
    public var bytesPerSecond: Nullable<UInt64> = Nullable(nil)
    public var secondsLeft: Nullable<UInt64> = Nullable(nil)
    public var millisecondsLeft: Nullable<UInt64> = Nullable(nil)
    /// Whether the copy is slowed down for clients or for a repair.
    public var throttled: Bool?
    public var percent: Int
    /// The number of log entries by which the new replica is behind its leader.
    public var lag: UInt64?
    public var startedAt: UInt64
    public var changedAt: UInt64
    public var endedAt: UInt64?
    public var formerCopy: FormerCopyView?
    /// The table and recovery point, if the operation is a table restore or a restore drill.
    public var restore: RestoreView?
    /// The names of the two tables, if the operation is a swap.
    public var tables: [String]?
    /// The names of the nodes that are being removed, if the operation is a decommission.
    public var nodes: [String]?
    /// The node that a decommission is draining now.
    public var draining: String?
    public var verification: TableVerificationView?
    /// The defects that a verification, restore or restore drill has found in the data; nil if there are none.
    public var findings: DataFindingsView?
    /// The kvctl command that would undo the operation now.
    public var undo: String?

    public init(
        id: UInt32, kind: String, step: String, finished: Bool, origin: String, reason: String,
        outcome: String, note: String, parent: UInt32? = nil, group: UInt32? = nil,
        from: String? = nil, to: String? = nil, work: WorkView? = nil, paused: Bool,
        cancelled: Bool, percent: Int, startedAt: UInt64, changedAt: UInt64, endedAt: UInt64? = nil,
        formerCopy: FormerCopyView? = nil
    ) {
        self.id = id
        self.kind = kind
        self.step = step
        self.finished = finished
        self.origin = origin
        self.reason = reason
        self.outcome = outcome
        self.note = note
        self.parent = parent
        self.group = group
        self.from = from
        self.to = to
        self.work = work
        self.paused = paused
        self.cancelled = cancelled
        self.percent = percent
        self.startedAt = startedAt
        self.changedAt = changedAt
        self.endedAt = endedAt
        self.formerCopy = formerCopy
    }
}

extension OperationView {
    /// The steps that API clients need to recognize. The raw values are those of the field `step`, and never change.
    public enum Step: String, CaseIterable, Sendable {
        case proposed, copying, catchingUp, moving, verifying, done, failed, cancelled
    }

    /// `step` as a `Step`, or nil if it is a step that the enum does not list, such as a step of a later release.
    public var knownStep: Step? { Step(rawValue: step) }
}

public struct RestoreView: Codable, Sendable {
    /// The name of the table in the backup.
    public var table: String
    /// The name of the restored table.
    public var name: String?
    public var moment: String?
    /// The recovery point in Unix milliseconds; 0 if the restore uses several recovery points.
    public var at: UInt64

    public init(table: String, name: String? = nil, moment: String? = nil, at: UInt64) {
        self.table = table
        self.name = name
        self.moment = moment
        self.at = at
    }
}

/// The old copy of a moved shard's records, which the source group keeps for a while after the move.
public struct FormerCopyView: Codable, Sendable {
    public var group: UInt32
    /// When the copy is due to be deleted, in Unix milliseconds.
    public var until: UInt64
    /// Why the copy is still kept after `until`; otherwise empty.
    public var note: String

    public init(group: UInt32, until: UInt64, note: String) {
        self.group = group
        self.until = until
        self.note = note
    }
}

/// The method by which a shard's records move to another group, and the reason for it.
public struct MoveMethodView: Codable, Sendable {
    /// `handover`, which copies nothing, or `copy`.
    public var kind: String
    public var reason: String

    public init(kind: String, reason: String) {
        self.kind = kind
        self.reason = reason
    }
}

/// The shard and groups that a split, move or merge works on.
public struct WorkView: Codable, Sendable {
    public var table: String
    public var shard: UInt32
    /// The split key, truncated if very long; `hash:N` in a HASH table.
    public var cut: String?
    public var upper: UInt32?
    public var neighbour: UInt32?
    /// The ID of the shard that moves to another group; nil if none does.
    public var moving: UInt32?
    public var source: UInt32
    public var target: UInt32?
    /// Whether the move is being rolled back.
    public var turned: Bool
    /// Whether the records move by handover or by copy. Absent if no shard moves, and in a cluster in which all moves
    /// copy.
    public var method: MoveMethodView?

    public init(
        table: String, shard: UInt32, cut: String? = nil, upper: UInt32? = nil,
        neighbour: UInt32? = nil, moving: UInt32? = nil, source: UInt32, target: UInt32? = nil,
        turned: Bool, method: MoveMethodView? = nil
    ) {
        self.table = table
        self.shard = shard
        self.cut = cut
        self.upper = upper
        self.neighbour = neighbour
        self.moving = moving
        self.source = source
        self.target = target
        self.turned = turned
        self.method = method
    }
}
