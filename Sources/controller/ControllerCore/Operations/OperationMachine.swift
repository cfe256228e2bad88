import KVBase
import ShardCore

/// The logic of one kind of operation (docs/internals/operations.md). A machine reads the cluster and
/// returns actions; the code in `Runner` carries them out.
///
/// A machine lives for one stored step, and none of its state is durable: a new controller creates a new
/// machine from the record. So every command must be safe to repeat.
///
/// The requirements name `ClusterRecords` only so that the runner can call any machine. Each machine declares
/// the parameter as `some` read-only protocol of its own, such as `ShardMoveCluster`, which tests fake.
///
/// A new step within a stored step concerns only its machine. A new stored step is also a case of
/// `OperationRecord.Step`, and needs a format version. A new kind needs a folder with its machine, a case
/// of `OperationRecord.Kind`, a line in `makeMachine`, and an `OperationRequest` or a rule that begins it.
protocol OperationMachine: Sendable {
    /// Returns what to do now. The runner calls this on every tick and after every stored change, but not
    /// while the record is being stored or is only proposed.
    mutating func advance(_ operation: OperationSnapshot, in cluster: ClusterRecords, now: Instant)
        -> [OperationAction]

    /// Records the success of a command that was sent with `OperationAction.send`. The next `advance` acts on it.
    mutating func commandSucceeded(_ outcome: CommandOutcome)

    /// Handles the refusal of the step's command. If it returns no action, the command is repeated.
    mutating func commandRefused(
        _ error: DatabaseError, _ record: OperationRecord, in cluster: ClusterRecords, now: Instant
    ) -> [OperationAction]

    /// Returns why the operation cannot be cancelled any more, or nil if it can.
    func obstacleToCancel(_ operation: OperationSnapshot, in cluster: ClusterRecords)
        -> DatabaseError?

    /// Starts the cancellation. The snapshot's record is marked as cancelled and not stored yet.
    mutating func cancel(_ operation: OperationSnapshot, in cluster: ClusterRecords, now: Instant)
        -> [OperationAction]

    /// Handles the outcome of an `OperationAction.request`. It may be called while the operation's record is being
    /// stored.
    mutating func commandEnded(
        _ outcome: CommandOutcome, about subject: PendingCommands.Subject,
        _ operation: OperationSnapshot, in cluster: ClusterRecords, now: Instant
    ) -> [OperationAction]

    /// Returns the machine for the next stored step if it inherits state from this machine. With nil, a new machine is
    /// created from the record.
    func successor(at stored: OperationRecord.Step) -> (any OperationMachine)?
}

// The defaults must be generic, because the compiler would prefer one that names the concrete type to a
// machine's own method. `ArchitectureTests` checks this.
extension OperationMachine {
    func commandSucceeded(_ outcome: CommandOutcome) {}

    func commandRefused(
        _ error: DatabaseError, _ record: OperationRecord, in cluster: some Any, now: Instant
    ) -> [OperationAction] { [] }

    func obstacleToCancel(_ operation: OperationSnapshot, in cluster: some Any) -> DatabaseError? {
        nil
    }

    func commandEnded(
        _ outcome: CommandOutcome, about subject: PendingCommands.Subject,
        _ operation: OperationSnapshot, in cluster: some Any, now: Instant
    ) -> [OperationAction] {
        []
    }

    func successor(at stored: OperationRecord.Step) -> (any OperationMachine)? { nil }
}

/// An operation that has passed its checks and can be stored. The runner gives its record an ID.
struct NewOperation {
    var change: OperationChange
    /// The text that follows `operation ID ` in the event log entry for the operation's start.
    var description: String
}

extension OperationRecord {
    /// Creates the machine for the operation's kind and stored step, or returns nil if there is nothing to run. A new
    /// kind of operation is added here.
    func makeMachine() -> (any OperationMachine)? {
        switch kind {
        case .split, .move, .merge: ShardOperation.machine(at: step)
        case .replaceReplica, .addReplica: ReplicaReplacement(at: step)
        case .replaceNode, .drain: NodeDrain()
        case .decommission: Decommission()
        case .transfer: LeaderTransfer()
        // A metadata restore is recorded when it has already ended.
        case .restore: nil
        case .rebalance: Rebalance()
        case .backup, .verifyBackup, .backupData, .verifyData: BackupOperation(kind)
        case .restoreTable, .drill: TableRestore(at: step)
        case .revive: QuorumRecovery()
        case .reconcile: Reconciliation()
        case .swapTables: swap.map { TableSwap($0, at: step) }
        case .alterTables: TableAlteration()
        case .verifyTables: verification.map { TableVerification($0) }
        }
    }
}
