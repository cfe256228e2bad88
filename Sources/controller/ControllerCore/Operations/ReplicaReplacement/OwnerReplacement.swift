import KVBase
import QuorumCore
import ShardCore

/// The steps of a `ReplicaReplacement` in a group of quorum tables, once the new replica exists. The
/// controller changes the owners itself, for all shards of the group together. `QuorumPlacement` defines
/// what each step means for reads and writes.
///
/// The new replica can be removed until reads use it. From then on the operation can only go forward.
struct OwnerReplacement {
    private let record: OperationRecord
    private let copiedBefore: UInt64
    private let group: GroupStatus
    private let shards: [OwnerStatus]

    init(_ operation: OperationSnapshot, _ group: GroupStatus, in cluster: some QuorumGroupState) {
        (record, copiedBefore) = (operation.record, operation.reportedBytes)
        self.group = group
        shards = cluster.owners.of(group.record.id)
    }

    func advance(_ step: ReplicaReplacement.Step, in cluster: some ReplacementCluster, now: Instant)
        -> [OperationAction]
    {
        // The steps store the group's record, so they wait for other changes of it.
        guard !group.isStoring else { return [] }
        switch step {
        case .createReplica: return []
        case .addLearner: return beginWrites(in: cluster)
        case .catchUp: return beginReads(in: cluster)
        case .swapVoters: return dropOldOwner(in: cluster)
        case .removeLearner:
            guard group.placement(of: record.new.replica) != nil else {
                return ReplacementChanges(record).afterRemoval(in: cluster, now: now)
            }
            let others = group.current.others.filter { $0.replica != record.new.replica }
            return [proceed(to: .retracting, others: others) { $0.withdrawn() }]
        }
    }

    /// Makes the new replica receive every write, and a copy of the older records.
    private func beginWrites(in cluster: some ClusterState) -> [OperationAction] {
        if let table = cluster.tables.creating(in: record.group) {
            return [.note("waiting for table \(table.name) to be created")]
        }
        return [
            proceed(to: .catchingUp, others: group.current.others + [record.new]) {
                $0.filling(record.new.replica, for: record.old.replica)
            }
        ]
    }

    /// Makes reads use the new replica instead of the old one, once every shard is copied.
    private func beginReads(in cluster: some QuorumGroupState) -> [OperationAction] {
        // A silent node could neither revoke its report nor announce a loss, so its report does not count.
        let reporting = group.stored.members.filter { placement in
            cluster.nodes[placement.node].map { $0.isLive && $0.hasReported } == true
        }.map(\.replica)
        let filled = shards.count { $0.copyConfirmers.contains(where: reporting.contains) }
        let progress: [OperationAction] =
            filled > copiedBefore ? [.measure(.reached(UInt64(filled)))] : []
        guard filled == shards.count, reporting.contains(record.new.replica) else {
            return progress + [.note(obstacleToCopy(in: cluster))]
        }
        return progress + [proceed(to: .swapping, others: nil) { $0.switched() }]
    }

    /// Completes the replacement, which retires the old owner, once enough replicas have stored the placement in which
    /// reads use the new owner.
    private func dropOldOwner(in cluster: some ReplacementCluster) -> [OperationAction] {
        guard !shards.contains(where: \.placement.isSettled) else {
            let outcome = "group \(record.group) has since undergone unsafe quorum recovery"
            return [.end(record, as: .failed, outcome)]
        }
        // With READ 1, every former owner would have to respond, including the dead one that is being
        // replaced. Weak tables allow stale reads, so they do not wait for lost owners.
        let lost = group.stored.members.filter { cluster.isLost($0, of: group) }.map(\.replica)
        let mayFinish = shards.allSatisfy { status in
            guard let policy = cluster.table(of: status)?.quorum else { return true }
            let excused: [ReplicaID] =
                policy.isWeak && 2 * policy.reads <= policy.copies ? lost : []
            return status.placement.mayFinish(stored: status.settled + excused, policy)
        }
        guard mayFinish else { return [] }
        let owners = shards.map { $0.record.with($0.placement.finished()) }
        return ReplacementChanges(record).complete(group, owners: owners, in: cluster)
    }

    /// Returns the action that stores the next step, and applies `transform` to the placement of each of the group's
    /// shards. `others` are the group's replicas that are not owners, or nil if they stay the same.
    private func proceed(
        to step: OperationRecord.Step, others: [Placement]?,
        _ transform: (QuorumPlacement) -> QuorumPlacement
    ) -> OperationAction {
        var change = OperationChange(
            record: record, owners: shards.map { $0.record.with(transform($0.placement)) })
        change.record.step = step
        if let others {
            var next = group.current
            next.setReplicas(next.group.placements, others: others)
            change.group = next
        }
        return .advance(change)
    }

    /// Returns why the records cannot be copied to the new replica now, or an empty string if they can.
    private func obstacleToCopy(in cluster: some QuorumGroupState) -> String {
        guard !cluster.hasReadQuorum(group) else { return "" }
        let lost = group.record.placements.filter { !cluster.isLive(node: $0.node) }
        return "too few replicas are left to copy from: start " + cluster.names(of: lost)
            + "; if their disks are permanently lost: kvctl group unsafe-recover \(group.record.id)"
    }
}
