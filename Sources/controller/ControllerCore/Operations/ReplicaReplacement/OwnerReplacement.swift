// Replacing an owner in a group without a leader: create an empty replica elsewhere -> it gets every write, and is filled
// -> reads ask it in the place of the old one -> the old one is left out and deleted. All shards of the group take
// each step together; what it means for reads and writes is in `QuorumPlacement`.
//
// Until reads ask the new replica it can be taken out again. From then on there is only the way forward.

import KVBase
import QuorumCore
import ShardCore

extension Controller {
    mutating func pumpOwnerChange(
        _ status: OperationStatus, _ group: GroupStatus, now: Instant,
        into effects: inout ControllerEffects
    ) {
        let record = status.record
        if record.step != .retracting, record.step != .swapping {
            if operations.isHeldBack(record) {
                // Any member may become the keeper of a shard.
                let live = group.stored.places.map(\.node).filter { nodes[$0]?.isLive == true }
                return hold(status, at: live, now: now)
            }
            if record.origin == RuleName.repair.rawValue,
                let reason = needlessness(of: record, in: group)
            {
                return abandon(record, reason, now: now, &effects)
            }
            if let reason = failure(of: record.new) {
                return retarget(record, reason, now: now, into: &effects)
            }
        }
        // A step is stored with the group's record.
        guard record.step == .creating || !group.isStoring else { return }
        let shards = owners.of(record.group)
        switch record.step {
        case .creating: pumpCreation(status, group, now: now, into: &effects)
        case .adding:
            if let table = tables.creating(in: record.group) {
                return operations.note(
                    "waiting for table \(table.name) to be created", of: record.id)
            }
            var next = group.current
            next.place(next.group.placements, others: next.others + [record.new])
            step(record, to: .catchingUp, next, shards, now: now, into: &effects) {
                $0.filling(record.new.replica, for: record.old.replica)
            }
        case .catchingUp:
            // Who is not heard cannot take its word back, nor tell of a loss.
            let heard = group.stored.places.filter { place in
                nodes[place.node].map { $0.isLive && $0.hasReported } == true
            }.map(\.replica)
            let filled = shards.count { $0.fillers.contains(where: heard.contains) }
            if filled > status.reached {
                operations.update(record.id) { status in
                    status.reached = UInt64(filled)
                    status.reachedAt = now
                }
            }
            guard filled == shards.count, heard.contains(record.new.replica) else {
                return operations.note(obstacleToFill(group), of: record.id)
            }
            step(record, to: .swapping, nil, shards, now: now, into: &effects) { $0.switched() }
        case .swapping:
            guard !shards.contains(where: \.placement.isSettled) else {
                return finish(
                    OperationChange(record: record), as: .failed,
                    "group \(record.group) has since undergone unsafe quorum recovery", now: now,
                    into: &effects)
            }
            // With READ 1, every former owner would have to respond, including the dead one that is being
            // replaced. Weak tables allow stale reads, so they do not wait for lost owners.
            let lost = group.stored.places.filter { isLost($0, of: group) }.map(\.replica)
            let isOver = shards.allSatisfy { status in
                guard let shard = self.shards[status.shard],
                    let terms = tables[shard.table]?.quorum
                else { return true }
                let excused: [ReplicaID] =
                    terms.isWeak && 2 * terms.reads <= terms.copies ? lost : []
                return status.placement.mayFinish(stored: status.settled + excused, terms)
            }
            guard isOver else { return }
            settle(
                record, group, owners: shards.map { $0.record.with($0.placement.finished()) },
                now: now, into: &effects)
        case .retracting:
            guard group.place(of: record.new.replica) != nil else {
                return retracted(record, now: now, into: &effects)
            }
            var next = group.current
            next.place(
                next.group.placements,
                others: next.others.filter { $0.replica != record.new.replica })
            step(record, to: .retracting, next, shards, now: now, into: &effects) {
                $0.withdrawn()
            }
        default: break
        }
    }

    /// Stores a step of all shards of the group.
    private mutating func step(
        _ record: OperationRecord, to step: OperationRecord.Step, _ group: GroupRecord?,
        _ shards: [OwnerStatus], now: Instant, into effects: inout ControllerEffects,
        _ change: (QuorumPlacement) -> QuorumPlacement
    ) {
        var record = record
        record.step = step
        effects.append(.decided("operation \(record.id) continues: \(step.words)"))
        save(
            OperationChange(
                record: record, group: group,
                owners: shards.map { $0.record.with(change($0.placement)) }), now: now,
            into: &effects)
    }

    /// Why the new replica cannot get everything now; empty when it can.
    private func obstacleToFill(_ group: GroupStatus) -> String {
        guard !canBeRead(group) else { return "" }
        let lost = group.record.placements.filter { nodes[$0.node]?.isLive != true }
        return "too few replicas are left to copy from: start "
            + lost.map { name($0.node) }.joined(separator: ", ")
            + "; if their disks are permanently lost: kvctl group unsafe-recover \(group.record.id)"
    }
}
