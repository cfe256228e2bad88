import BalanceCore
import KVBase
import ShardCore

/// Keeps write-heavy shards together when all nodes share a host, where another group shrinks write
/// batches and adds no CPUs. A move then helps only a node that is limited by its request thread.
/// Host utilization is no guide, since it includes other programs.
struct SharedHost: Sendable {
    /// How long a saturated node is remembered, so that further steps can follow the one that relieves it.
    private static let memory = Nanoseconds.seconds(60)

    private var saturatedUntil = Instant.origin
    private var holdsWrites = false

    mutating func observe(_ cluster: any ClusterView) {
        let nodes = cluster.nodes.elements.lazy.filter { !$0.record.isSpare && $0.isLive }
        // Below format version 6 nodes do not report their CPU time.
        guard cluster.formatVersion >= .loadReports, cluster.runtime.explicit(.splitRate) == nil,
            let host = nodes.first.flatMap(Self.host),
            nodes.allSatisfy({ Self.host(of: $0) == host })
        else {
            holdsWrites = false
            return
        }
        if nodes.contains(where: { Int($0.vitals?.utilization ?? 0) >= Thresholds.saturatedCPU }) {
            saturatedUntil = cluster.now + Self.memory
        }
        holdsWrites = cluster.now >= saturatedUntil
    }

    /// Whether a shard with this load must be neither split nor moved: it is write-heavy, and all nodes share a host.
    func holds(_ load: ShardLoad) -> Bool {
        // The share of the cost is only a rough figure, so nearly all requests being writes suffices too.
        holdsWrites
            && (Load(load.cost, requests: load.operations).writeShare >= 500
                || UInt64(load.reads) * 10 < load.operations)
    }

    private static func host(of node: NodeStatus) -> String? {
        (try? SocketAddress.parse(node.record.rpcAddress)).map { $0.isLoopback ? "" : $0.host }
    }
}
