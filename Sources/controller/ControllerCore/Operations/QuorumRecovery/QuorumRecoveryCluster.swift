import KVBase
import ShardCore

/// What an unsafe quorum recovery can read of the cluster.
protocol QuorumRecoveryCluster {
    var level: FormatVersion { get }
    var nodes: Nodes { get }
    var groups: Groups { get }
    var operations: Operations { get }

    /// Returns the live nodes whose replicas of the group do not stand for election.
    func lackingNodes(of group: GroupStatus) -> [NodeID]
    func find(node name: String) throws(DatabaseError) -> NodeStatus
    func name(_ node: NodeID) -> String
}

extension Controller: QuorumRecoveryCluster {}
