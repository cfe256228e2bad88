import QuorumCore
import ShardCore

/// The state of quorum groups that operations read. The shards of such groups have owners instead of a leader.
protocol QuorumGroupState: ClusterState {
    var owners: Owners { get }
}

extension QuorumGroupState {
    func table(of status: OwnerStatus) -> Table? {
        shards[status.shard].flatMap { tables[$0.table] }
    }

    /// Returns whether each table of the group has enough live owners for a read, and so for a copy.
    func hasReadQuorum(_ group: GroupStatus) -> Bool {
        owners.of(group.record.id).allSatisfy { status in
            guard let policy = table(of: status)?.quorum else { return true }
            let readers = status.placement.readers
            let live = readers.count {
                group.placement(of: $0).map { !isLost($0, of: group) } == true
            }
            return live >= policy.among(readers.count).reads
        }
    }

    /// Returns whether the replica is unavailable, because its node is not live or no longer has it.
    func isLost(_ placement: Placement, of group: GroupStatus) -> Bool {
        guard let node = nodes[placement.node], node.isLive else { return true }
        let report =
            group.placementIndex(replica: placement.replica).flatMap { group.reports[$0] }
            ?? groups.joiningReplicas[placement.replica]
        return node.hasReported && report?.state != .active
    }
}

extension ClusterRecords: QuorumGroupState {
    public func canBeRead(_ group: GroupStatus) -> Bool { hasReadQuorum(group) }
}
