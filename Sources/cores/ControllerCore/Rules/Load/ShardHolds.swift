// Which shards the load rules must leave alone because of `split.quiet` and `hold.cancel`.

import KVBase
import ShardCore

/// Valid for one evaluation.
struct ShardHolds {
    private let cluster: any ClusterView
    /// Either rule could repeat what an operator stopped the other from doing.
    let stops: [OperationRecord]

    init(_ cluster: any ClusterView) {
        self.cluster = cluster
        stops = [.hotShard, .rebalance].flatMap { cluster.stops(of: $0, now: cluster.now) }
    }

    /// Why the shard may not be split, or nil.
    func onSplit(of id: ShardID) -> String? {
        stop(of: id) ?? recent("merged", at: cluster.histories[id]?.joinedAt)
    }

    /// Why the shard may not move as a whole, or nil.
    func onMove(of id: ShardID) -> String? {
        onSplit(of: id) ?? recent("moved", at: cluster.histories[id]?.movedAt)
    }

    private func stop(of id: ShardID) -> String? {
        stops.last { $0.work?.names(id) == true }.map {
            "the operator stopped operation \($0.id) on it"
        }
    }

    private func recent(_ change: String, at: UInt64?) -> String? {
        let quiet = cluster.runtime.time(.splitQuiet)
        guard let at, !cluster.isPast(at, by: quiet, now: cluster.now) else { return nil }
        return "it was \(change) less than \(RuntimeSetting.written(quiet)) ago"
    }
}
