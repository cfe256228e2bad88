// Connects a `ShardMove` to the controller: its view of the cluster, and the events that drive it.

import KVBase
import ShardCore

extension Controller: ShardMoveCluster {
    var formerCopyRetention: Nanoseconds { runtime.time(.releaseAfter) }

    func shard(_ id: ShardID) -> Shard? { shards[id] }

    func partitioning(of table: TableID) -> Partitioning? { tables[table]?.partitioning }

    func size(of shard: ShardID) -> UInt64? { shards.size(of: shard)?.bytes }

    func copyReport(of shard: ShardID) -> CopyReport? { shards.copies[shard] }

    func isEmpty(_ group: GroupID) -> Bool { groups[group] != nil && shards.count(in: group) == 0 }
}

extension Controller {
    mutating func pumpMove(
        _ status: OperationStatus, now: Instant, into effects: inout ControllerEffects
    ) {
        guard var move = status.currentMove else { return }
        let actions = move.advance(snapshot(of: status, now: now), in: self, now: now)
        operations.update(status.record.id) { $0.move = move }
        perform(actions, of: status.record.id, now: now, into: &effects)
    }

    mutating func moveRefused(
        _ status: OperationStatus, _ error: DatabaseError, now: Instant,
        into effects: inout ControllerEffects
    ) {
        guard var move = status.currentMove else { return }
        let actions = move.commandRefused(error, status.record, in: self)
        operations.update(status.record.id) { $0.move = move }
        perform(actions, of: status.record.id, now: now, into: &effects)
    }

    /// `record` is marked as cancelled and not stored yet.
    mutating func cancelMove(
        _ status: OperationStatus, _ record: OperationRecord, now: Instant,
        into effects: inout ControllerEffects
    ) {
        guard let move = status.currentMove else { return }
        let actions = move.cancel(record, mayHaveSent: status.mayHaveSent, in: self)
        perform(actions, of: record.id, now: now, into: &effects)
    }
}

extension OperationStatus {
    /// This is nil unless the stored step belongs to a move.
    fileprivate var currentMove: ShardMove? { move ?? ShardMove(at: record.step) }
}
