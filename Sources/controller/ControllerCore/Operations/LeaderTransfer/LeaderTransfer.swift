// Moving the leader of a group to another of its nodes, as an operator asks for it.

import KVBase
import ShardCore

extension Controller {
    /// Who leads the group and who would, or why that is refused.
    public func planTransfer(
        of id: GroupID, to name: String
    ) throws(DatabaseError) -> (leader: Placement, next: Placement) {
        let node = try find(node: name)
        let group = try find(group: id)
        try checkIsLed(group)
        let places = group.record.placements
        guard let index = group.placementIndex(node: node.record.id) else {
            let names = places.map { self.name($0.node) }.joined(separator: ", ")
            throw DatabaseError(
                .refused, "\(name) holds no replica of group \(id); its replicas are on \(names)")
        }
        try checkFree(id)
        guard let leader = places.first(where: { $0.node == group.leader.node }) else {
            throw DatabaseError(.unavailable, "group \(id) has no leader now; retry")
        }
        guard leader.node != node.record.id else {
            throw DatabaseError(.refused, "\(name) leads group \(id) already")
        }
        guard !node.isInMaintenance else {
            throw DatabaseError(
                .refused,
                "\(name) is in maintenance and cannot lead; end the maintenance first with: "
                    + Self.endOfMaintenance(name))
        }
        // When both are ahead it may be the controller's clock that is wrong.
        guard !node.isClockAhead || nodes[leader.node]?.isClockAhead == true else {
            throw DatabaseError(
                .refused,
                "the clock of \(name) is ahead: it may lead only groups that have no other "
                    + "candidate for leader")
        }
        guard node.isLive, group.reports[index]?.state == .active else {
            throw DatabaseError(.refused, "the replica of group \(id) on \(name) is not active")
        }
        return (leader, places[index])
    }

    mutating func transfer(
        _ id: GroupID, to name: String, _ request: RequestID, now: Instant,
        into effects: inout ControllerEffects
    ) throws(DatabaseError) {
        let (leader, next) = try planTransfer(of: id, to: name)
        let record = OperationRecord(
            id: operations.takeID(), kind: .transfer, step: .moving,
            group: id, old: leader, new: next)
        begin(
            OperationChange(record: record, usesIDs: true), request: request,
            "moves the leader of group \(id) from \(self.name(leader.node)) to \(name)", now: now,
            into: &effects)
    }

    mutating func pumpTransfer(
        _ status: OperationStatus, now: Instant, into effects: inout ControllerEffects
    ) {
        let record = status.record
        guard !status.isProposed, let group = groups[record.group] else { return }
        if group.leader.node == record.new.node {
            return finish(
                OperationChange(record: record), as: .done, "\(name(record.new.node)) leads",
                now: now, into: &effects)
        }
        guard now - status.reachedAt < settings.requestDeadline else {
            return finish(
                OperationChange(record: record), as: .failed,
                "\(name(record.new.node)) did not take over within "
                    + "\(settings.requestDeadline.count / 1_000_000_000) s", now: now,
                into: &effects)
        }
        guard group.hasLeader, now >= status.sendAgainAt else { return }
        send(
            record.id, to: group.leader.node,
            .transferLeadership(record.group, to: record.new.replica), now: now)
    }

    // MARK: Proposals

    /// Stores a transfer that waits for `kvctl ops apply`, one for a group at most.
    mutating func proposeTransfer(
        of id: GroupID, to node: NodeID, by rule: RuleName, because reason: String,
        into effects: inout ControllerEffects
    ) {
        let waiting = operations.open.filter { $0.isProposed && $0.record.kind == .transfer }
        guard waiting.count < settings.proposalsMax,
            !waiting.contains(where: { $0.record.group == id }),
            stopped(rule, now: now, where: { $0.kind == .transfer && $0.group == id }) == nil,
            let (leader, next) = try? planTransfer(of: id, to: name(node))
        else { return }
        // An older controller would carry out a proposed transfer at once.
        guard level >= .proposedTransfers else {
            return sayOnce(
                rule, .group(id),
                "\(rule.rawValue) suggests moving the leader of group \(id) to \(name(node)): \(reason)",
                nodes: [leader.node, node], now: now, into: &effects)
        }
        let record = OperationRecord(
            id: operations.takeID(), kind: .transfer, step: .proposed, origin: rule.rawValue,
            reason: reason, group: id, old: leader, new: next)
        begin(
            OperationChange(record: record, usesIDs: true), request: nil,
            "proposes: it moves the leader of group \(id) from \(name(leader.node)) to \(name(node))",
            now: now, into: &effects)
    }

    mutating func applyTransfer(
        _ status: OperationStatus, _ request: RequestID, into effects: inout ControllerEffects
    ) throws(DatabaseError) {
        var record = status.record
        guard !status.isStoring else {
            throw DatabaseError(.unavailable, "operation \(record.id) is being stored; retry")
        }
        (record.old, record.new) = try planTransfer(of: record.group, to: name(record.new.node))
        record.step = .moving
        operations.update(record.id) { $0.requests.append(request) }
        decide(
            "operation \(record.id) was applied by the operator", event: .plain(.operationStarted),
            nodes: [record.old.node, record.new.node], group: record.group, operation: record.id,
            now: now, into: &effects)
        save(OperationChange(record: record), now: now, into: &effects)
    }

    /// Why a proposed transfer is obsolete, or nil.
    func objection(toTransfer record: OperationRecord) -> String? {
        guard let group = groups[record.group],
            group.placementIndex(replica: record.new.replica) != nil
        else { return "group \(record.group) has no replica on \(name(record.new.node)) any more" }
        guard group.hasLeader, group.leader.node != record.old.node else { return nil }
        return "\(name(group.leader.node)) leads group \(record.group) now"
    }
}
