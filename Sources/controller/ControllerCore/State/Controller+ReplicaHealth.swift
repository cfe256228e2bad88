// What the controller publishes about replicas that lag or need repair.

import KVBase
import ShardCore

extension Controller {
    // MARK: Lag

    /// Followers that were declared lagging, in order of replicas.
    public var lagging: [Lag] { rules.lag.declared }

    public func isLagging(_ replica: ReplicaID) -> Bool { rules.lag.isLagging(replica) }

    /// Groups in which most followers are behind the leader.
    public var burdenedGroups: [GroupID] { rules.lag.burdened }

    /// Whether a follower has all of its leader's entries, except those in flight.
    public func isUpToDate(_ replica: ReplicaID) -> Bool { rules.lag.isUpToDate(replica) }

    /// Whether a follower that is not up to date falls further behind, or receives nothing.
    public func isLosingGround(_ replica: ReplicaID) -> Bool {
        rules.lag.isLosingGround(replica, now: now)
    }

    mutating func observeLags(
        _ report: ReplicaReport, isFirst: Bool, now: Instant, into effects: inout ControllerEffects
    ) {
        guard let group = groups[report.group] else { return }
        let recovered = rules.lag.observe(
            report, of: group, isFirst: isFirst, entriesMax: runtime[.lagEntries], now: now
        ) {
            shards.copies.elements.contains { shards[$0.shard]?.group == report.group }
        }
        for node in recovered {
            decide(
                "the replica of group \(report.group) on \(name(node)) has caught up",
                event: .plain(.replicaCaughtUp), nodes: [node],
                group: report.group, now: now, into: &effects)
        }
    }

    // MARK: Repair

    /// Why repair leaves damage as it is, and what operators can do about it; nil when it does not.
    public var repairWait: (reason: String, advice: String)? {
        rules.repair.wait.map { ($0.reason, $0.advice) }
    }

    /// The nodes that repair waits for, in order of ids.
    public var repairDelays: [RepairDelay] { rules.repair.delays }

    /// Whether the leader of any of its groups hears a node.
    public func isHeardByLeaders(_ id: NodeID) -> Bool { !placesHeardByLeaders(on: id).isEmpty }

    /// Whether replicas of the group can be replaced: it has a majority, and no recent search for a node has failed.
    public func canReplace(in id: GroupID) -> Bool {
        hasLiveMajority(id) && !rules.repair.foundNoNode(for: id)
    }

    public func hasLiveMajority(_ id: GroupID) -> Bool {
        groups[id].flatMap { try? checkMajority(of: $0) } != nil
    }

    /// The nodes that announced their shutdown and have not returned.
    public var cleanlyStoppedNodes: [NodeID] { cleanStops.nodes }

    /// The running operation that replaces one of `lost`, in which `.none` stands for a replica to be added.
    public func operation(replacing lost: [ReplicaID], of id: GroupID) -> OperationRecord? {
        storedOperations.first { status in
            let record = status.record
            return record.group == id && record.kind.bringsReplica && !record.isFinished
                && lost.contains(record.old.replica) && !operations.isHeldBack(record)
        }?.record
    }

    /// Whether an operation on replicas is stalled: it is paused, its group has no leader, its target is down, or there
    /// is no target. A stalled operation does not block others.
    func isHeldUp(_ status: OperationStatus) -> Bool {
        let record = status.record
        if operations.isHeldBack(record) { return true }
        if record.kind.bringsReplica {
            guard let group = groups[record.group], !group.record.isRaftGroup else {
                return leaderView(of: record) == nil || nodes[record.new.node]?.health == .down
            }
            return !serves(group)
        }
        let parts = operations.open.filter { $0.record.parent == record.id }
        return parts.isEmpty ? !status.note.isEmpty : parts.allSatisfy { isHeldUp($0) }
    }
}
