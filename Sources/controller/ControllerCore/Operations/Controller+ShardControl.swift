import KVBase
import ShardCore

extension Controller {
    /// Why a cancellation would undo nothing any more, or nil.
    func obstacleToCancel(_ status: OperationStatus) -> DatabaseError? {
        let record = status.record
        if let machine = status.machine ?? record.makeMachine() {
            return machine.obstacleToCancel(snapshot(of: status, now: stepTime), in: self)
        }
        if record.kind == .revive, status.mayHaveSent {
            return DatabaseError(
                .refused,
                "operation \(record.id) may already have recovered group \(record.group); if "
                    + "\(name(record.new.node)) is lost too, recover from another node: kvctl "
                    + "group unsafe-recover \(record.group) --from NODE")
        }
        if record.kind == .reconcile {
            return DatabaseError(
                .refused,
                "shards are unavailable until operation \(record.id) is done; for its progress: "
                    + "kvctl ops show \(record.id)")
        }
        if let swap = record.swap, record.step != .switching, !record.isCancelled {
            return DatabaseError(
                .refused,
                record.step == .naming
                    ? "operation \(record.id) has already swapped the tables; to undo: \(swap.command)"
                    : "operation \(record.id) is already being rolled back")
        }
        return nil
    }
}
