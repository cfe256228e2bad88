// The cluster state that a node drain reads, and the controller's requests about drains.

import KVBase
import ShardCore

protocol NodeDrainCluster: ClusterState {
    /// The damaged replicas that repairs are about to replace. Repairs go before drains.
    var pendingRepairs: [(group: GroupID, node: NodeID)] { get }
    /// The target disks of the repairs that are waiting for another copy to end.
    var disksAwaitedByRepairs: [Placement] { get }
    /// Returns an error that describes a replica that is being added to the node, or nil if there is none.
    func arrival(at node: NodeStatus) -> DatabaseError?
    /// Returns whether the node stores hints for the owners of a quorum table.
    func hasHintReplica(_ node: NodeID) -> Bool
    func serves(_ group: GroupStatus) -> Bool
    func bytesToCopy(of id: GroupID) -> UInt64
    func lackOfService(_ group: GroupStatus) -> String
    func checkMajority(of group: GroupStatus) throws(DatabaseError)

    // MARK: Placement

    func placer(now: Instant) -> ReplicaPlacer
    func replacement(
        of old: Placement, in group: GroupID, _ preference: ReplicaPlacer.Preference,
        with only: NodeID, _ freeSpace: ReplicaPlacer.SpaceRequirement, among placer: ReplicaPlacer
    ) -> Result<Replacement, DatabaseError>
    func planReplacement(
        of name: String, in id: GroupID, with wanted: String?, isNamed: Bool,
        after last: Replacement?, among placer: ReplicaPlacer
    ) throws(DatabaseError) -> Replacement
}

extension ClusterRecords: NodeDrainCluster {
    var pendingRepairs: [(group: GroupID, node: NodeID)] { rules.repair.claims }

    var disksAwaitedByRepairs: [Placement] { rules.repair.awaitedDisks }

    func replacement(
        of old: Placement, in group: GroupID, _ preference: ReplicaPlacer.Preference,
        with only: NodeID, _ freeSpace: ReplicaPlacer.SpaceRequirement, among placer: ReplicaPlacer
    ) -> Result<Replacement, DatabaseError> {
        replicaPlanner.choose(group, replacing: old, preference, with: only, freeSpace, in: placer)
    }

    public func planReplacements(of name: String, with wanted: String?, now: Instant)
        throws(DatabaseError) -> [Replacement]
    {
        try NodeDrainPlanner(cluster: self, now: now).planReplacement(of: name, with: wanted)
    }

    public func planDrain(of name: String, now: Instant) throws(DatabaseError) -> [Replacement] {
        try NodeDrainPlanner(cluster: self, now: now).planDrain(of: name)
    }

    func planReplacement(
        of name: String, in id: GroupID, with wanted: String?, isNamed: Bool,
        after last: Replacement?, among placer: ReplicaPlacer
    ) throws(DatabaseError) -> Replacement {
        try replicaPlanner.planReplacement(
            of: name, in: id, with: wanted, isNamed: isNamed, after: last, among: placer)
    }
}
