// Which shards the load rules must leave alone because of `split.quiet` and `hold.cancel`.

import BalanceCore
import KVBase
import ShardCore

/// Explains why a shard must not be split or moved yet. It is valid for one evaluation.
struct ShardHolds {
    private let cluster: any ClusterView
    private var changes: ChangeHistory
    /// The operations that an operator stopped. Neither rule may repeat those of the other.
    let stops: [OperationRecord]

    /// Creates the holds. The cooldown after an automatic operation ends early if `changes` shows a change of load.
    init(_ cluster: any ClusterView, changes: ChangeHistory = ChangeHistory()) {
        self.cluster = cluster
        self.changes = changes
        stops = [.hotShard, .rebalance].flatMap { cluster.stops(of: $0, now: cluster.now) }
    }

    /// A copy of these holds whose cooldowns do not end early when the load changes, for enforcing `split.rate`.
    var withFullCooldowns: ShardHolds {
        var holds = self
        holds.changes = ChangeHistory()
        return holds
    }

    /// Whether the shard may move to even out group sizes. That is never urgent, so its full cooldown must have passed.
    func isRested(_ id: ShardID) -> Bool {
        cluster.hasCooledDown(id, for: .splitQuiet) && stop(of: id) == nil
    }

    /// Why the shard may not be split, or nil.
    func onSplit(of id: ShardID) -> String? {
        stop(of: id) ?? recent("merged", id, at: cluster.histories[id]?.joinedAt)
    }

    /// Why the shard may not move as a whole, or nil.
    func onMove(of id: ShardID) -> String? {
        onSplit(of: id) ?? recent("moved", id, at: cluster.histories[id]?.movedAt)
    }

    private func stop(of id: ShardID) -> String? {
        stops.last { $0.work?.names(id) == true }.map {
            "the operator stopped operation \($0.id) on it"
        }
    }

    private func recent(_ change: String, _ id: ShardID, at: UInt64?) -> String? {
        let quiet = cluster.runtime.time(.splitQuiet)
        guard let at, !cluster.isPast(at, by: quiet, now: cluster.now), !isOutdated(id, at: at)
        else { return nil }
        return "it was \(change) less than \(RuntimeSetting.written(quiet)) ago"
    }

    /// Whether a rule placed the shard for a load or a set of nodes that has changed since.
    private func isOutdated(_ id: ShardID, at: UInt64) -> Bool {
        let present = cluster.wallClock(cluster.now)
        guard present > at, let leader = cluster.shards[id].flatMap({ cluster.serving($0.group) }),
            changes.hasChanged(leader, within: .milliseconds(present - at), now: cluster.now)
        else { return false }
        let last = cluster.operations.elements.last {
            $0.record.step == .done && $0.record.work?.names(id) == true
        }
        return last?.record.isAutomatic ?? true
    }
}
