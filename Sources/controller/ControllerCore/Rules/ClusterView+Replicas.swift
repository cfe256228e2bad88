// The condition of single replicas, as repair judges it.

import KVBase
import QuorumCore
import ShardCore

extension ClusterView {
    /// Returns true if the controller considers the replica's node down, but the group's leader still reaches the
    /// replica. Such a replica still serves.
    func isHeardByLeader(_ placement: Placement, in group: GroupStatus) -> Bool {
        guard nodes[placement.node]?.health == .down, group.isServing,
            let leader = nodes[group.leader.node], leader.isLive,
            let silent = leader.silentFollowers,
            let members = group.leaderReport?.members
        else { return false }
        // A replica that was already replaced is not listed as silent either.
        return members.contains { $0.replica == placement.replica }
            && !silent.contains(placement.replica)
    }

    func placementsHeardByLeaders(on id: NodeID) -> [Placement] {
        (nodes[id]?.groups ?? []).compactMap { groups[$0] }.flatMap { group in
            group.record.placements.filter { $0.node == id && isHeardByLeader($0, in: group) }
        }
    }

    /// Returns an explanation if a live node that should have a replica of the group has not reported one for at least
    /// `repair.after`, because it lost the replica or never created it. Returns nil otherwise.
    func absence(of group: GroupID, from node: NodeStatus, now: Instant) -> String? {
        guard node.isLive, node.hasReported, let status = groups[group],
            let index = status.placementIndex(node: node.record.id), status.reports[index] == nil
        else { return nil }
        let isCreated = status.createdMask & (1 << index) != 0
        let patience = max(
            runtime.time(.repairAfter), isCreated ? .zero : settings.stallTimeout)
        guard now - max(status.reportedAt[index], activeSince) >= patience else { return nil }
        return node.record.name + (isCreated ? " has lost its replica" : " created no replica")
    }

    /// How many replicas the group needs to serve: a majority, and as many as its quorum tables ask for.
    func replicasNeeded(by group: GroupStatus) -> Int {
        let count = group.record.placements.count
        return owners.of(group.record.id).reduce(count / 2 + 1) { needed, status in
            let policy = shards[status.shard].flatMap { tables[$0.table]?.quorum?.among(count) }
            return max(needed, policy?.writes ?? 0, policy?.reads ?? 0)
        }
    }

    /// Returns the number of the group's healthy replicas, not counting the one at `placement`.
    func goodReplicas(of group: GroupStatus, besides placement: Placement) -> Int {
        group.record.placements.indices.count { index in
            group.record.placements[index] != placement && isGood(index, in: group)
        }
    }

    /// Returns whether the group's replica at placement `index` is active, up to date and not outvoted, on a healthy
    /// node and disk.
    func isGood(_ index: Int, in group: GroupStatus) -> Bool {
        let placement = group.record.placements[index]
        return nodes[placement.node]?.isFit(disk: placement.disk) == true
            && group.reports[index]?.state == .active && isUpToDate(placement.replica)
            && !verdicts.isOutvoted(placement.replica)
    }

    /// Returns why a running repair is no longer needed, or nil if it still is.
    func reasonToAbandon(of record: OperationRecord, in group: GroupStatus) -> String? {
        guard let index = group.placementIndex(replica: record.old.replica),
            !isSpreadBetter(group, without: record.old, on: record.new.node)
        else { return nil }
        if isGood(index, in: group) { return "\(name(record.old.node)) is back with its replica" }
        return isHeardByLeader(record.old, in: group)
            ? "the leader of group \(record.group) can still reach \(name(record.old.node))" : nil
    }

    /// Whether moving the replica `old` to `node` makes the group's replicas share fewer zones and hosts.
    func isSpreadBetter(_ group: GroupStatus, without old: Placement, on node: NodeID) -> Bool {
        func location(_ id: NodeID) -> Location {
            nodes[id]?.location ?? Location()
        }
        let others = group.record.placements.filter { $0.replica != old.replica }
            .map { location($0.node) }
        return location(node).overlap(with: others) < location(old.node).overlap(with: others)
    }

    /// Returns whether a running replacement should be rolled back, so that its group can first repair the lost replica
    /// in `damage`. It should if it is paused, if its target node is down, or if it only moves a healthy replica and
    /// will be restarted. A paused repair of that same lost replica is not rolled back.
    func yields(_ status: OperationStatus, to damage: Repair.Damage) -> Bool {
        let record = status.record
        guard damage.need == .lost, record.kind.bringsReplica, !record.isCancelled,
            !status.isStoring, [.creating, .adding, .catchingUp].contains(record.step)
        else { return false }
        let isRepair = record.origin == RuleName.repair.rawValue
        // Respect an operator's pause of the repair of this same replica.
        if operations.isHeldBack(record) { return !isRepair || record.old != damage.old }
        if nodes[record.new.node]?.health == .down, record.old != damage.old { return true }
        guard record.origin != OperationRecord.operatorOrigin || record.parent != .none,
            let group = groups[record.group],
            let index = group.placementIndex(replica: record.old.replica)
        else { return false }
        return isGood(index, in: group)
    }
}
