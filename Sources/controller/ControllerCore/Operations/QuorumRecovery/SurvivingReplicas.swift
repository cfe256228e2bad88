import KVBase
import ShardCore

/// Determines which replicas of a group survive, and finds signs that its majority is not lost after all. An unsafe
/// quorum recovery checks this both when it is planned and when it runs, because nodes may return in between.
struct SurvivingReplicas {
    /// All replicas, in the order of the group's placements.
    let replicas: [QuorumRecoveryPlan.Replica]
    /// A node of the group that is silent, but not yet known to be down.
    let awaitedNode: NodeID?
    /// A live node whose replica is in the middle of a snapshot transfer.
    let snapshotReceiver: NodeID?
    /// A leader that a live replica follows, but that sends no heartbeats to the controller. The
    /// group then still has its majority.
    private(set) var unheardLeader: (node: NodeID, explanation: String)?
    private let group: GroupID

    init(of group: GroupStatus, in cluster: some QuorumRecoveryCluster) {
        let (nodes, placements) = (cluster.nodes, group.record.placements)
        let lacking = cluster.lackingNodes(of: group)
        let members = zip(placements, group.reports)
        let live = members.filter { nodes[$0.0.node]?.isLive == true }
        self.group = group.record.id
        replicas = members.map { placement, report in
            let isRunning = nodes[placement.node]?.isLive == true && report?.state == .active
            let isLacking = lacking.contains(placement.node)
            return QuorumRecoveryPlan.Replica(
                member: placement, isLeft: isRunning && !isLacking, isLacking: isLacking,
                lastIndex: report?.lastIndex, lastTerm: report?.lastTerm ?? .none)
        }
        awaitedNode = placements.map(\.node).first { nodes[$0]?.mayComeBack == true }
        snapshotReceiver = live.first { $0.1?.state == .restoring }?.0.node
        for case (let follower, let report?) in live {
            guard report.state == .active, report.role == .follower || report.role == .learner,
                report.leader != .none
            else { continue }
            let leader = placements.first { $0.replica == report.leader }?.node
            if let leader, nodes[leader]?.isLive == true { continue }
            unheardLeader = (
                leader ?? .none,
                "group \(group.record.id) has its majority: \(cluster.name(follower.node)) follows a leader "
                    + "that sends no heartbeats here; check the network between the controllers and the nodes"
            )
            break
        }
    }

    var areMajority: Bool { replicas.count(where: \.isLeft) > replicas.count / 2 }

    var majorityText: String {
        "group \(group) has \(replicas.count(where: \.isLeft)) of \(replicas.count) replicas live: it "
            + "will elect a leader without data loss"
    }
}

extension NodeStatus {
    /// Whether the node has not reported its replicas, and is not known to be down either.
    var mayComeBack: Bool { health != .down && !(isLive && hasReported) }
}
