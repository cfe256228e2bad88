import KVBase
import ShardCore

/// The logic of one kind of operation (docs/internals/operations.md). A machine reads the cluster and
/// returns actions; the runner in this folder carries them out.
///
/// A machine lives for one stored step, and none of its state is durable: a new controller creates a new
/// machine from the record. So every command must be safe to repeat.
///
/// The requirements name `Controller` only so that the runner can call any machine. Each machine declares
/// the parameter as `some` read-only protocol of its own, such as `ShardMoveCluster`, which tests fake.
protocol OperationMachine: Sendable {
    /// Returns what to do now. The runner calls this on every tick and after every stored change, but not
    /// while the record is being stored or is only proposed.
    mutating func advance(_ operation: OperationSnapshot, in cluster: Controller, now: Instant)
        -> [OperationAction]

    /// Returns why the operation cannot be cancelled any more, or nil if it can.
    func obstacleToCancel(_ operation: OperationSnapshot, in cluster: Controller) -> DatabaseError?

    /// Starts the cancellation. The snapshot's record is marked as cancelled and not stored yet.
    mutating func cancel(_ operation: OperationSnapshot, in cluster: Controller, now: Instant)
        -> [OperationAction]

    /// The commands that the machine tracks itself. Their outcomes are ignored once the step ends.
    var commands: [UInt64] { get }
}

extension OperationMachine {
    func obstacleToCancel(_ operation: OperationSnapshot, in cluster: Controller) -> DatabaseError?
    {
        nil
    }

    var commands: [UInt64] { [] }
}

/// An operation that has passed its checks and can be stored. The runner gives its record an ID.
struct NewOperation {
    var change: OperationChange
    /// This continues "operation 7 " in the event log.
    var description: String
}

extension OperationRecord {
    /// Creates the machine for the stored step. A new kind of operation is added here.
    func makeMachine() -> (any OperationMachine)? {
        switch kind {
        case .split, .move, .merge: nil
        case .replaceReplica, .addReplica: nil
        case .replaceNode, .drain: nil
        case .transfer: nil
        // A metadata restore is recorded when it has already ended.
        case .restore: nil
        case .rebalance: nil
        case .backup, .verifyBackup, .backupData, .verifyData: nil
        case .restoreTable, .drill: nil
        case .revive: nil
        case .reconcile: nil
        case .swapTables: nil
        case .verifyTables: nil
        }
    }
}
