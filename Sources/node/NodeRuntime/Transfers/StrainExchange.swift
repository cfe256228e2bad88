// Feeds client latency, of this node and of its leaders, to the schedulers of its disks.

import KVBase
import NodeCore
import ReplicationCore
import ShardCore
import WireProtocol

/// Owned by the loop.
final class StrainExchange {
    private unowned let node: NodeServer
    private var peers = PeerStrains()

    init(_ node: NodeServer) { self.node = node }

    /// Called every `LatencyWindow.slice`.
    func advance() {
        let now = node.now
        let disturbsClients = node.disks.contains(where: \.scheduler.disturbsClients)
        if disturbsClients { node.times.noteDisturbance(at: now) }
        node.times.advance(to: now)
        let strain = max(node.times.strain, peers.highest(now: now))
        for disk in node.disks { disk.scheduler.advance(strain: strain) }
        guard node.level >= .measuredLoad else { return }
        send(StrainReport(strain: node.times.strain, disturbsClients: disturbsClients))
    }

    func receive(_ report: StrainReport, from sender: NodeID) {
        peers.receive(report, from: sender, now: node.now)
        if report.disturbsClients { node.times.noteDisturbance(at: node.now) }
    }

    private func send(_ own: StrainReport) {
        let replicas = node.replicas.elements.lazy.filter { $0.isLed && !$0.isFailed }
        let reports = peers.reports(
            of: own,
            followers: {
                replicas.filter(\.isLeader).flatMap { $0.core.membership.all.map(\.node) }
            },
            leaders: { replicas.map(\.leaderNode) })
        for (peer, report) in reports where peer != .none && peer != node.cluster.node {
            node.peers.send(.strain, to: peer) { report.encode(into: &$0) }
        }
    }
}
