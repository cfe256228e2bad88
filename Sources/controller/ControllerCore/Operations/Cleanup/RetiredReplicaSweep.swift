// Replicas without a place: those that were replaced, those that a revived group went on without, and learners
// that nobody wants any more.

import KVBase
import ShardCore

extension Controller {
    /// Keeps the report of a replica that an operation is bringing in, and of a retired one where its log ends.
    mutating func observeExtra(
        _ report: ReplicaReport, of node: NodeID, now: Instant,
        into effects: inout ControllerEffects
    ) {
        if leftovers.retired[report.replica] == nil { retireIfReturned(report, of: node) }
        guard leftovers.retired[report.replica] == nil else {
            return leftovers.hear(
                LogEnd(term: report.lastTerm, index: report.lastIndex), of: report.replica)
        }
        guard let open = operations.working(on: report.group),
            open.record.new
                == Placement(
                    replica: report.replica, node: node, disk: open.record.new.disk)
        else { return }
        groups.keep(newcomer: report)
        operations.wake(open.record.id)
    }

    /// A disk that is put back from a copy has replicas again that were deleted. Two of them would be a majority of
    /// their old group. Not stored: the next controller sees the same.
    private mutating func retireIfReturned(_ report: ReplicaReport, of node: NodeID) {
        let id = report.replica
        guard id.rawValue < ids.replica, let group = groups[report.group], group.record.isLed,
            group.isServing, let leader = group.placementIndex(node: group.leader.node),
            let members = group.reports[leader]?.members, !members.isEmpty,
            !members.contains(where: { $0.replica == id }), group.place(of: id) == nil,
            !operations.open.contains(where: { $0.record.new.replica == id })
        else { return }
        leftovers.keep(
            RetiredReplica(
                group: report.group, replica: id, node: node, reason: "its group has replaced it",
                end: group.logs.committed))
        leftovers.retiredLookAt = .origin
    }

    /// Replicas that came back to a group which went on without them, and how many log entries each has, at least,
    /// that the group lacks. What was acknowledged may be in them alone.
    public var stranded: [(replica: RetiredReplica, entries: UInt64)] {
        leftovers.retired.elements.compactMap { replica in
            guard let end = replica.end, let last = leftovers.ends[replica.replica], last > end
            else { return nil }
            let common = min(last.index, end.index)
            return (replica, max(1, last.index.rawValue - common.rawValue))
        }
    }

    /// Why a retired replica must not be deleted yet, or nil.
    private func causeToKeep(_ replica: RetiredReplica, on node: NodeStatus) -> String? {
        if isStranded(replica, on: node) { return "it may have writes that its group lacks" }
        return mayBeBestCopy(replica) ? "its group has no live majority" : nil
    }

    private func isStranded(_ replica: RetiredReplica, on node: NodeStatus) -> Bool {
        guard let end = replica.end else { return false }
        // On a disk that is away there may be anything.
        return leftovers.ends[replica.replica].map { $0 > end } ?? (node.failedSince != nil)
    }

    /// While its group has no live majority, even an outdated replica is kept. Nodes can set one aside
    /// from format version 2 on.
    private func mayBeBestCopy(_ replica: RetiredReplica) -> Bool {
        guard level >= .quorumRecovery, let places = groups[replica.group]?.record.placements else {
            return false
        }
        let live = places.count { nodes[$0.node]?.isLive == true }
        return live <= places.count / 2
    }

    /// The nodes may delete what the group went on without.
    mutating func release(
        strandedOf id: GroupID, _ request: RequestID, now: Instant,
        into effects: inout ControllerEffects
    ) throws(DatabaseError) {
        var replicas = leftovers.retired.elements.filter { $0.group == id && $0.end != nil }
        guard !replicas.isEmpty else {
            throw DatabaseError(
                .refused, "group \(id) has no old replicas retained from a quorum recovery")
        }
        var transaction = MetadataTransaction()
        for index in replicas.indices {
            replicas[index].end = nil
            let replica = replicas[index]
            transaction.put(StoreKey.retired(replica.replica)) { replica.encode(into: &$0) }
        }
        decide(
            "the old replicas retained from the quorum recovery of group \(id) may be deleted: "
                + "\(OperationRecord.operatorReason)",
            event: .plain(.retainedCopy),
            nodes: replicas.map(\.node), group: id, now: now, into: &effects)
        store(transaction, then: .letGo(replicas, request), into: &effects)
    }

    /// Tells live nodes to delete what was retired there, until they have, and to keep what nobody else has.
    mutating func sweepRetired(now: Instant, into effects: inout ControllerEffects) {
        guard now >= leftovers.retiredLookAt else { return }
        leftovers.retiredLookAt = now + settings.commandTimeout
        for replica in leftovers.retired.elements {
            guard let node = nodes[replica.node], node.isLive, node.hasReported else { continue }
            if let cause = causeToKeep(replica, on: node) {
                _ = outbox.command(
                    replica.node,
                    .setAside(
                        replica.group, replica.replica,
                        reason: "\(replica.reason); kept because \(cause)"),
                    .stray(replica.replica))
                continue
            }
            guard undecidedHandover(in: replica.group, forRepair: true, now: now) == nil else {
                continue
            }
            _ = outbox.command(
                replica.node,
                .removeReplica(replica.group, replica.replica, reason: replica.reason),
                .removal(replica.replica))
        }
        for group in groups.elements where group.hasLeader && group.isServing {
            guard let index = group.placementIndex(node: group.leader.node),
                let report = group.reports[index], report.role == .leader
            else { continue }
            for member in report.members where member.role == .learner {
                if operations.working(on: group.record.id)?.record.new.replica == member.replica {
                    continue
                }
                _ = outbox.command(
                    group.leader.node, .removeLearner(group.record.id, member.replica),
                    .stray(member.replica))
            }
        }
    }

    mutating func removalOutcome(
        _ id: ReplicaID, _ error: DatabaseError?, now: Instant,
        into effects: inout ControllerEffects
    ) {
        guard error == nil, let replica = leftovers.remove(id) else { return }
        rules.observe(.replicaDeleted(replica.group), now: now)
        var transaction = MetadataTransaction()
        transaction.changes.append(.delete(key: StoreKey.retired(id)))
        decide(
            "\(name(replica.node)) has deleted its retired replica \(id) of group \(replica.group)",
            event: .plain(.retainedCopy),
            nodes: [replica.node], group: replica.group, now: now, into: &effects)
        store(transaction, then: .nothing, into: &effects)
    }
}
