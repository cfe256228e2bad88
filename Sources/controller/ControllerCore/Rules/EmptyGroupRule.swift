// Dissolves groups that have lost all their shards, because they cost heartbeats and replica slots on nodes.

import KVBase
import ShardCore

struct EmptyGroupRule: Rule {
    /// The time since which each empty group has had no shards, and has not been about to receive any.
    private var emptySince = SortedRecords<GroupID, Instant>()

    /// Proposes dissolving at most one group: the newest group that has been empty for long enough and is no longer
    /// needed.
    mutating func evaluate(_ cluster: any ClusterView) -> [Proposal] {
        let grace = cluster.runtime.time(.groupsEmptyAfter)
        // During a reconciliation, a group that has no shards in the map may hold the only copy of some shard's
        // records.
        let isReconciling = cluster.operations.open.contains { $0.record.kind == .reconcile }
        var due: GroupStatus?
        let shards = cluster.shards
        for group in cluster.groups.elements {
            let id = group.record.id
            // No replica is left, so `revive` cannot help.
            let isLost =
                !group.hasLeader && cluster.isGivenUp(id)
                && group.record.placements.allSatisfy { cluster.nodes[$0.node]?.isLive != true }
            guard
                shards.count(in: id) == (isLost ? cluster.droppedShards(of: id).count : 0),
                group.record.state == .active, !cluster.isNamedByOperation(id),
                isLost
                    || !(hasFormerCopy(id, in: cluster) || isReconciling
                        || cluster.rules.balancing.mayNeedEmptyGroup(group, in: cluster))
            else {
                emptySince.remove(id)
                continue
            }
            guard let since = emptySince[id] else {
                emptySince.set(cluster.now, for: id)
                continue
            }
            // An empty group that lost its majority has nothing to lose either.
            guard cluster.now - since >= grace, isLost || isBackedUpWhole(group, in: cluster),
                cluster.serves(group) || cluster.isGivenUp(id), group.attempt == nil,
                !group.isStoring, !cluster.leaderTransfers.isPending(id),
                isLost
                    || cluster.groups.ids(of: group.kind).count
                        > groupsWanted(of: group.kind, in: cluster)
            else { continue }
            due = group
        }
        guard let id = due?.record.id else { return [] }
        emptySince.remove(id)
        let time = RuntimeSetting.groupsEmptyAfter.write(grace.count)
        return [
            Proposal(
                action: .dissolve(id),
                reason: "group \(id) is dissolved: it had no shards for \(time)")
        ]
    }

    /// Returns whether the data backup has the group's whole committed log, whose last entries record where its keys
    /// went. Also returns true if there is no data backup, or for a quorum group.
    private func isBackedUpWhole(_ group: GroupStatus, in cluster: any ClusterView) -> Bool {
        guard cluster.hasDataBackup, group.record.isRaftGroup else { return true }
        let stored = cluster.dataBackup[group.record.id]?.stored ?? .none
        return stored >= group.leaderReport?.commit ?? .none
    }

    // MARK: Reasons to keep a group

    /// Returns how many groups of a kind are kept even if they are empty. That is the number formed initially if the
    /// kind is the default or some table needs it, and otherwise 0.
    private func groupsWanted(of kind: GroupKind, in cluster: any ClusterView) -> Int {
        let isAskedFor =
            kind == GroupKind(engine: .lsm, replicas: cluster.settings.replicasDefault)
            || (cluster.tables.elements + cluster.tables.procedures.elements.map(\.table)).contains
            {
                GroupKind($0) == kind
            }
        guard isAskedFor else { return 0 }
        return cluster.groupsFormed(of: kind)
    }

    private func hasFormerCopy(_ id: GroupID, in cluster: any ClusterView) -> Bool {
        cluster.pendingDeletions.former.elements.contains { $0.record.group == id }
    }
}
