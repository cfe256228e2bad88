import BalanceCore
import KVBase
import ShardCore

/// Stops load balancing from splitting or moving write-heavy shards when all nodes run on one host, where using another
/// group shrinks write batches and adds no CPUs. The exception is a node that is limited by its request thread, which a
/// move does help. Neither the host's CPU utilization nor the time that a node waits for a processor counts, because
/// they include other programs, and a move frees no processor.
struct SharedHost: Sendable {
    /// How long write-heavy shards may still move after a node's CPU was last saturated, so that further steps can
    /// follow the step that relieves the node.
    private static let memory = Nanoseconds.seconds(60)

    private var saturatedUntil = Instant.origin
    private var holdsWrites = false

    mutating func observe(_ cluster: any ClusterView) {
        let nodes = cluster.nodes.elements.lazy.filter { !$0.record.isSpare && $0.isLive }
        guard cluster.runtime.explicit(.splitRate) == nil,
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

    /// Returns whether a shard with this load must be neither split nor moved: it is write-heavy, all nodes share a
    /// host, and no node's CPU was saturated recently.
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
