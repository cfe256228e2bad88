// The cluster state that an unsafe quorum recovery reads.

import KVBase

extension ClusterRecords: QuorumRecoveryCluster {
    /// Plans an unsafe quorum recovery of a group, or reports why it is refused.
    public func planQuorumRecovery(
        of id: GroupID, from wanted: String?, now: Instant
    ) throws(DatabaseError) -> QuorumRecoveryPlan {
        try QuorumRecoveryPlan(for: find(group: id), from: wanted, in: self)
    }
}
