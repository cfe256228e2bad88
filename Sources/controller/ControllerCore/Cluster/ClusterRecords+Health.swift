// Whether groups and replicas are healthy, and what repair is doing about those that are not.

import KVBase
import QuorumCore
import ShardCore

extension ClusterRecords {
    /// Throws unless the group is active and serving requests. A group that cannot commit cannot change its members.
    func checkServes(_ group: GroupStatus) throws(DatabaseError) {
        let id = group.record.id
        guard group.record.state == .active else {
            throw DatabaseError(.refused, "group \(id) is still being created; retry")
        }
        guard !serves(group) else { return }
        try checkMajority(of: group)
        throw DatabaseError(.unavailable, lackOfService(group) + " now; retry in a second")
    }

    /// Throws if the group has no live majority, because an operation on it would wait forever.
    func checkMajority(of group: GroupStatus) throws(DatabaseError) {
        let placements = group.record.placements
        let lost = placements.filter { nodes[$0.node]?.isLive != true }
        let live = placements.count - lost.count
        guard live <= placements.count / 2 else { return }
        let names = lost.map { name($0.node) }.joined(separator: " or ")
        throw DatabaseError(
            .refused,
            "group \(group.record.id) has \(live) of \(placements.count) replicas live and has no "
                + "quorum; start \(names) first")
    }

    /// Whether the group has no leader, and at least half of its nodes are down. Only a quorum recovery helps then.
    func hasLostMajority(_ id: GroupID) -> Bool {
        guard let group = groups[id], !group.hasLeader else { return false }
        let placements = group.record.placements
        return placements.count { nodes[$0.node]?.health != .down } <= placements.count / 2
    }

    /// Whether a quorum group's extra replica (a joining owner or a hint replica) was found missing when its node last
    /// reconnected.
    func isLost(extra placement: Placement) -> Bool {
        nodes[placement.node]?.lostExtras.replicas.contains(placement.replica) == true
    }

    /// Whether a shard of a new quorum table is ready: every live replica has stored its placement or refused it, and
    /// at least a read quorum of owners has stored it. Writes that need more wait for repair, which begins once the
    /// table exists.
    func isReady(_ status: OwnerStatus, _ table: Table) -> Bool {
        guard let policy = table.quorum, groups[status.group] != nil else { return false }
        let settled = status.settled
        let needed = policy.among(status.placement.owners.count)
        return !awaitsLiveReplica(status)
            && status.placement.owners.count(where: settled.contains) >= needed.reads
    }

    /// Whether a live replica of a quorum table's shard has neither carried out nor refused its latest command.
    func awaitsLiveReplica(_ status: OwnerStatus) -> Bool {
        status.members.contains { member in
            !member.isSettled && !member.isRefused
                && groups[status.group]?.placement(of: member.replica).map {
                    nodes[$0.node]?.isLive == true
                } ?? false
        }
    }

    /// The followers that the lag rule has declared lagging, in order of replica ID.
    public var lagging: [Lag] { rules.lag.declared }

    public func isLagging(_ replica: ReplicaID) -> Bool { rules.lag.isLagging(replica) }

    /// Groups in which most followers are behind the leader.
    public var burdenedGroups: [GroupID] { rules.lag.groupsWithOverloadedLeader }

    /// Whether a follower has all of its leader's entries, except those in flight.
    public func isUpToDate(_ replica: ReplicaID) -> Bool { rules.lag.isUpToDate(replica) }

    /// Whether a follower that is not up to date falls further behind, or receives nothing.
    public func isLosingGround(_ replica: ReplicaID) -> Bool {
        rules.lag.isLosingGround(replica, now: now)
    }

    /// Why repair is not acting on known damage, and what operators can do about that; nil if it is not waiting.
    public var repairWait: (reason: String, advice: String)? {
        rules.repair.wait.map { ($0.reason, $0.advice) }
    }

    /// The nodes whose replacement automatic repair is delaying, each with the reason, in order of node ID.
    public var repairDelays: [RepairDelay] { rules.repair.delays }

    /// Whether the leader of any of the node's groups still gets responses from the node.
    public func isHeardByLeaders(_ id: NodeID) -> Bool { !placementsHeardByLeaders(on: id).isEmpty }

    /// Whether the group's replicas can be replaced: it has a live majority, and no recent search for a target node has
    /// failed.
    public func canReplace(in id: GroupID) -> Bool {
        hasLiveMajority(id) && !rules.repair.foundNoNode(for: id)
    }

    public func hasLiveMajority(_ id: GroupID) -> Bool {
        groups[id].flatMap { try? checkMajority(of: $0) } != nil
    }

    /// The nodes that announced their shutdown and have not returned.
    public var cleanlyStoppedNodes: [NodeID] { cleanStops.nodes }

    /// Returns the unfinished operation that replaces one of the group's replicas in `lost`. A `.none` in `lost`
    /// matches an operation that adds a replica.
    public func operation(replacing lost: [ReplicaID], of id: GroupID) -> OperationRecord? {
        storedOperations.first { status in
            let record = status.record
            return record.group == id && record.kind.bringsReplica && !record.isFinished
                && lost.contains(record.old.replica) && !operations.isHeldBack(record)
        }?.record
    }

    /// Whether an operation on replicas is stalled: it is paused, its group has no leader, its target node is down,
    /// there is no target, or it waits for the data backup. A parent operation is stalled if all its open children are.
    /// A stalled operation does not block others.
    func isHeldUp(_ status: OperationStatus) -> Bool {
        let record = status.record
        if operations.isHeldBack(record) { return true }
        if record.kind.bringsReplica {
            guard let group = groups[record.group], !group.record.isRaftGroup else {
                return leaderView(of: record) == nil || nodes[record.new.node]?.health == .down
                    || BackupWait.delays(status, in: self) || status.isDisputed
            }
            return !serves(group)
        }
        let parts = operations.open.filter { $0.record.parent == record.id }
        return parts.isEmpty ? !status.note.isEmpty : parts.allSatisfy { isHeldUp($0) }
    }
}
