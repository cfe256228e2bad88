// Connects a `ShardMove` to the controller: its view of the cluster, and the events that drive it.

import KVBase
import ShardCore

extension Controller: ShardMoveCluster {
    var formerCopyRetention: Nanoseconds { runtime.time(.releaseAfter) }

    func shard(_ id: ShardID) -> Shard? { shards[id] }

    func partitioning(of table: TableID) -> Partitioning? { tables[table]?.partitioning }

    func voters(of group: GroupID) -> [NodeID] {
        groups[group]?.record.placements.map(\.node) ?? []
    }

    func isLive(node: NodeID) -> Bool { nodes[node]?.isLive == true }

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

    mutating func diskChecked(on node: NodeID, for id: OperationID, _ outcome: CommandOutcome) {
        guard operations[id]?.shardCommands.contains(outcome.id) == true else { return }
        operations.update(id) { $0.move?.diskChecked(on: node, outcome.error) }
        // After an error, the node is asked again at the next tick, which avoids a busy loop.
        if outcome.error == nil { operations.wake(id) }
    }

    /// Returns a handover that relies on the group's replicas staying where they are. Only a target
    /// without a leader keeps it undecided for long, and a repair does not wait for that.
    func undecidedHandover(in group: GroupID, forRepair isRepair: Bool, now: Instant)
        -> OperationID?
    {
        operations.open.first { status in
            guard let work = status.record.work, work.isHandover,
                work.source == group || work.target == group
            else { return false }
            switch status.latestStep {
            case .switching: return true
            case .declining:
                return status.move?.isDeclined != true
                    && !(isRepair && now - status.reachedAt > settings.stallTimeout)
            default: return false
            }
        }?.record.id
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
