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
    /// Whether it is time to repeat the command that keeps the operation's copy paused. Nodes honour it only for a
    /// short time.
    var isHoldDue: Bool
    /// The progress that this step last recorded, in its own unit. In a move, it is the leader's last byte count.
    var reportedBytes: UInt64
    /// When the stored step began, last made progress, or last reported itself as idle. Stalls are timed from this
    /// instant.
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
    /// Whether a newer record of the operation is being stored. The `OperationMachine` must not change the metadata
    /// meanwhile.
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
        /// The copy was interrupted, so the time until the next report is excluded from its measured rate.
        case copyInterrupted
        case copyThrottled
        case copyAdvanced(CopyReport)
        /// The total bytes that a new replica has received so far.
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
    /// Sends a command to a node once. The `Outbox.Target` selects the component that receives the outcome; with
    /// `.hold`, the outcome is ignored.
    case command(NodeCommand.Action, to: NodeID, Outbox.Target)
    /// Keeps `OperationSnapshot.isDue` false until this time.
    case wait(until: Instant)
    /// Asks the controller's runtime for work, such as writing a backup.
    case effect(ControllerEffect)
    /// Asks a node whether its replica of group `to` can take over the shard's records from its replica of `from`
    /// without a copy, once the shard is fenced at this epoch.
    case checkHandover(ShardID, Epoch, from: GroupID, to: GroupID, on: NodeID)
    /// Ignores the outcomes of the commands sent so far, and allows the next command to be sent at once.
    case discardCommands
    /// Delays the next command, so that repeated refusals do not cause a busy loop.
    case backOff
    /// Pauses the leader's copy of the shard.
    case holdCopy(ShardID, in: GroupID, leader: NodeID)
    /// Pauses the shard's copy, and cancels the computation of its digests on all live replicas of the group.
    case holdAllReplicas(ShardID, in: GroupID)
    /// Restarts the timer behind `OperationSnapshot.isHoldDue`, as sending a command that pauses the copy would.
    case scheduleHold
    /// Tells these nodes to pause the snapshot transfer to a new replica.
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
    /// Replaces the cluster's ID counters with this copy, from which the step has taken IDs. The `OperationChange` that
    /// uses those IDs must set `usesIDs`.
    case allocate(IDAllocators)

    // MARK: The controller's memory

    /// Registers a group that is about to be stored, so that other plans take it into account.
    case planGroup(GroupRecord)
    /// Forgets the last report of a new replica that will not join its group.
    case forgetReport(of: ReplicaID)
    /// Remembers where the log of a retired replica ends, which decides whether it may be deleted.
    case rememberLogEnd(LogEnd, of: ReplicaID)
    /// Records what a comparison of digests has shown about the replicas of a group.
    case verdict(ReplicaVerdicts.Verdict, GroupID)
    /// Makes the verdicts on the records that a handover moves apply to the replicas that get them.
    case passVerdicts(in: ShardWork)

    // MARK: Reports

    /// Adds an entry to the event log, which is stored with the next metadata change.
    case log(
        String, ClusterEvent, nodes: [NodeID] = [], group: GroupID = .none, shard: ShardID = .none)
    /// Tells operators what the operation is waiting for. An empty text clears the note.
    case note(String)
    case measure(Measurement)

    // MARK: Commands about many subjects

    /// Sends a command to a node once. Its outcome is passed to `OperationMachine.commandEnded`, unless the operation
    /// has left the stored step by then.
    case request(NodeCommand.Action, to: NodeID, about: PendingCommands.Subject)
    /// Ignores the outcomes of the requests about the subject that were sent so far.
    case forgetCommands(about: PendingCommands.Subject)
    /// Runs the operation again once the controller has handled the current event.
    case wake

    // MARK: Tables

    /// Assigns the shards of a table that is being restored to groups, and stores the table with the change, hidden
    /// from the cluster map. The operation fails if the shards cannot be placed.
    case storeHiddenTable(Table, [KeyRange], with: OperationChange)
    /// Starts the procedure that publishes a hidden table under its name, as for a new table.
    case createTable(TableProcedure)
    /// Drops a table whose creation has not finished.
    case abandonTable(TableID)
    /// Drops a table that is hidden from the cluster map during its restore, and stores its shards as given.
    case dropTable(Table, [Shard])
    /// Records that, in `_keys`, table `of` still reserves the name that table `underNameOf` has in the metadata. The
    /// next attempt to reserve the name for `underNameOf` then replaces that reservation. Nil clears the record. See
    /// `StaleClaims`.
    case expectClaim(of: TableID?, underNameOf: TableID)
    /// Tells a node which backup to read a shard from; see `RestoreSources`.
    case assignRestoreSource(ShardID, to: NodeID, RestoreRecord)
    /// Discards the credentials of the backup that the operation has read.
    case closeRestoreSource

    // MARK: Other operations

    /// Stores a new operation.
    case begin(NewOperation)
    /// Starts a replica replacement as a child operation of this one.
    case startReplacement(Replacement, origin: String, reason: String)
    /// Starts one step of a rebalance as a child operation of this one.
    case beginRebalanceStep(RebalanceStep)
    /// Makes a running reconciliation check a group that was just recovered.
    case extendReconciliation(OperationID, to: GroupID)

    static func noLeader(of group: GroupID) -> OperationAction {
        .note("group \(group) has no serving leader")
    }

    /// Returns the action that ends the operation in the final step `step`, and stores nothing but its record.
    static func end(_ record: OperationRecord, as step: OperationRecord.Step, _ outcome: String)
        -> OperationAction
    {
        .finish(OperationChange(record: record), as: step, outcome: outcome)
    }

    /// Returns the action that moves the operation to the stored step `step`, and changes nothing else.
    static func proceed(_ record: OperationRecord, to step: OperationRecord.Step) -> OperationAction
    {
        var next = record
        next.step = step
        return .advance(OperationChange(record: next))
    }
}
