import KVBase
import NodeCore
import ReplicationCore
import WireProtocol

/// Exchanges latency reports with the nodes that share a group with this one, so that background I/O yields to
/// the clients of all of them.
final class StrainExchange {
    private let context: NodeContext
    private let replicas: any ReplicaLookup
    private let disks: [Disk]
    private var peers = PeerStrains()

    init(_ context: NodeContext, replicas: any ReplicaLookup, disks: [Disk]) {
        (self.context, self.replicas, self.disks) = (context, replicas, disks)
    }

    /// Passes the highest client latency of this node and its peers to the disks' I/O schedulers, and reports this
    /// node's latency to the peers. Called every `LatencyWindow.slice`.
    func advance() {
        let now = context.now
        let disturbsClients = disks.contains(where: \.scheduler.disturbsClients)
        if disturbsClients { context.times.recordDisturbance(at: now) }
        context.times.advance(to: now)
        let strain = max(context.times.strain, peers.highest(now: now))
        for disk in disks { disk.scheduler.advance(strain: strain) }
        send(StrainReport(strain: context.times.strain, disturbsClients: disturbsClients))
    }

    func receive(_ report: StrainReport, from sender: NodeID) {
        peers.receive(report, from: sender, now: context.now)
        if report.disturbsClients { context.times.recordDisturbance(at: context.now) }
    }

    private func send(_ own: StrainReport) {
        func running() -> [any HostedReplica] {
            replicas.all.filter { $0.isRaftGroup && !$0.isFailed }
        }
        let reports = peers.reports(
            of: own,
            followers: {
                running().filter(\.isLeader).flatMap { $0.core.membership.all.map(\.node) }
            },
            leaders: { running().map(\.leaderNode) })
        for (peer, report) in reports where peer != .none && peer != context.cluster.node {
            context.peers.send(.strain, to: peer) { report.encode(into: &$0) }
        }
    }
}
