// What a step of an `OperationMachine` receives, and what it returns.

import KVBase
import ShardCore

/// What the controller knows about an operation when it runs one of its steps.
struct OperationSnapshot {
    var record: OperationRecord
    /// Whether the operation or its parent is paused.
    var isPaused: Bool
    /// Whether this controller or an earlier one may have sent a command of the stored step.
    var mayHaveSent: Bool
    /// Whether the command that pauses the copy must be repeated. Nodes honour it only for a short time.
    var isHoldDue: Bool
    /// The progress that this step last recorded, in its own unit. In a move, it is the leader's last byte count.
    var reportedBytes: UInt64
    /// When the stored step began, last made progress, or last had a reason to make none.
    var progressedAt: Instant
    var copied: CopyProgress
    /// About how long the operation's last copy has run; zero if this controller has not timed it.
    var lastCopyTime = Nanoseconds.zero
    /// Whether the time has come to send the step's command, or to repeat it.
    var isDue = true
    /// Whether the step's command has succeeded.
    var isConfirmed = false
    /// Whether the step's newest command has no outcome yet.
    var isAwaitingOutcome = false
    /// What the operation is waiting for, or why its newest command was refused.
    var note = ""
    /// Whether a newer record is on its way to the store. A machine must not change the metadata then.
    var isStoring = false
}

/// What a step asks the controller to do. The actions of a step are carried out in order, and at
/// most one of them changes the metadata.
enum OperationAction {
    /// Input for progress reports and time estimates.
    enum Measurement: Hashable {
        /// The operation cannot work now, so the time until now does not count as a stall.
        case idle
        /// The step has made progress up to this point, in a unit of its own choice.
        case reached(UInt64)
        /// The time until the next report says nothing about the copy's rate.
        case copyInterrupted
        case copyThrottled
        case copyAdvanced(CopyReport)
        /// A new replica has received this much.
        case copyReached(bytes: UInt64)
        case verified(bytes: UInt64, in: Nanoseconds)
        /// Records a progress value as `reached` does, but does not reset the stall timer.
        case counted(UInt64)
        /// The totals of a restore over all its shards.
        case restored(bytes: UInt64, records: UInt64, isThrottled: Bool)
    }

    // MARK: Commands

    /// Sends the command to the group's leader, unless it was sent recently. A step returns this until
    /// the command succeeds. An urgent command is repeated sooner, because clients are waiting.
    case send(ShardCommand, to: GroupID, isUrgent: Bool)
    /// Sends the step's command to a node, if the node is live. A step returns this while
    /// `OperationSnapshot.isDue` is set, and learns of the success through `isConfirmed`.
    case sendToNode(NodeCommand.Action, NodeID)
    /// Sends a command once. The `Outbox.Target` says which part receives its outcome; with `.hold`, none does.
    case command(NodeCommand.Action, to: NodeID, Outbox.Target)
    /// The operation is not due again before this time.
    case wait(until: Instant)
    /// Asks the controller's runtime for work, such as writing a backup.
    case effect(ControllerEffect)
    /// Asks a node whether its disk is ready for the handover of a shard that is fenced at this epoch.
    case checkHandover(ShardID, Epoch, from: GroupID, to: GroupID, on: NodeID)
    /// Ignores the outcomes of the commands sent so far, and allows the next one at once.
    case discardCommands
    /// Delays the next command, so that steps which are refused in turn do not form a busy loop.
    case backOff
    /// Pauses the leader's copy of the shard.
    case holdCopy(ShardID, in: GroupID, leader: NodeID)
    /// Pauses the copy, and cancels the digests of all live replicas.
    case holdAllReplicas(ShardID, in: GroupID)
    /// Restarts the timer behind `OperationSnapshot.isHoldDue`, as sending a command that pauses the copy would.
    case scheduleHold
    /// Pauses the copy to a new replica, on the nodes that may drive it.
    case holdSnapshot(ReplicaID, in: GroupID, on: [NodeID])
    /// Runs the operation again at once. Pending pauses and cancellations take precedence.
    case runAgain

    // MARK: Metadata

    case store(OperationChange)
    /// Stores the change, and logs that the operation continues with the step of its record.
    case advance(OperationChange)
    /// Stores the change and ends the operation in the given final step. `event` replaces the generic log event.
    case finish(
        OperationChange, as: OperationRecord.Step, outcome: String, event: ClusterEvent? = nil)
    /// Adopts the cluster's ID counters, after the step has taken IDs from a copy of them. The change that
    /// uses those IDs must set `usesIDs`.
    case allocate(IDAllocators)

    // MARK: The controller's memory

    /// Registers a group that is about to be stored, so that other plans take it into account.
    case planGroup(GroupRecord)
    /// Forgets the last report of a new replica that will not join its group.
    case forgetReport(of: ReplicaID)
    /// Remembers where the log of a retired replica ends, which decides whether it may be deleted.
    case rememberLogEnd(LogEnd, of: ReplicaID)

    // MARK: Reports

    /// Adds an entry to the event log, which is stored with the next metadata change.
    case log(
        String, ClusterEvent, nodes: [NodeID] = [], group: GroupID = .none, shard: ShardID = .none)
    /// Tells operators what the operation is waiting for. An empty text clears the note.
    case note(String)
    case measure(Measurement)

    // MARK: Commands about many subjects

    /// Sends a command once. Its outcome goes to `commandEnded`, until the stored step ends.
    case request(NodeCommand.Action, to: NodeID, about: PendingCommands.Subject)
    /// Ignores the outcomes of the requests about the subject that were sent so far.
    case forgetCommands(about: PendingCommands.Subject)
    /// Runs the operation again once the controller has handled the current event.
    case wake

    // MARK: Tables

    /// Places a new hidden table and stores it with the change. The operation fails if it cannot be placed.
    case storeHiddenTable(Table, [KeyRange], with: OperationChange)
    /// Starts the procedure that publishes a hidden table under its name, as for a new table.
    case createTable(TableProcedure)
    /// Drops a table that has not appeared yet.
    case abandonTable(TableID)
    /// Drops a hidden table, and stores its shards as given.
    case dropTable(Table, [Shard])
    /// Records that the name of table `underNameOf` is reserved in `_keys` for table `of` (nil for none), so that its
    /// next claim of the name replaces that reservation; see `StaleClaims`.
    case expectClaim(of: TableID?, underNameOf: TableID)
    /// Tells a node which backup to read a shard from; see `RestoreSources`.
    case assignRestoreSource(ShardID, to: NodeID, RestoreRecord)
    /// Discards the credentials of the backup that the operation has read.
    case closeRestoreSource

    // MARK: Other operations

    /// Stores a new operation.
    case begin(NewOperation)
    /// Starts a replacement as a part of this operation.
    case startReplacement(Replacement, origin: String, reason: String)
    /// Starts one step of a rebalance as a child operation of this one.
    case beginRebalanceStep(RebalanceStep)
    /// Makes a running reconciliation check a group that was just recovered.
    case extendReconciliation(OperationID, to: GroupID)

    static func noLeader(of group: GroupID) -> OperationAction {
        .note("group \(group) has no serving leader")
    }

    /// Ends an operation that changes nothing but its own record.
    static func end(_ record: OperationRecord, as step: OperationRecord.Step, _ outcome: String)
        -> OperationAction
    {
        .finish(OperationChange(record: record), as: step, outcome: outcome)
    }

    /// Continues with another stored step, and changes nothing else.
    static func proceed(_ record: OperationRecord, to step: OperationRecord.Step) -> OperationAction
    {
        var next = record
        next.step = step
        return .advance(OperationChange(record: next))
    }
}
