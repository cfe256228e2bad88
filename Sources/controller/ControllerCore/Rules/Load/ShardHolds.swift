// Which shards the load rules must leave alone because of `split.quiet` and `hold.cancel`.

import BalanceCore
import KVBase
import ShardCore

/// Decides whether a shard must not be split or moved yet, because it changed recently or an operator stopped an
/// operation on it. An instance is valid for one evaluation of a rule.
struct ShardHolds {
    private let cluster: any ClusterView
    private var changes: ChangeHistory
    /// The operations of the rules `split.hot` and `rebalance` that an operator stopped recently. Neither rule may
    /// repeat any of them.
    let stops: [OperationRecord]

    /// Collects the operations that operators stopped. A shard's cooldown after an automatic operation ends early if
    /// `changes` shows that the load has changed since.
    init(_ cluster: any ClusterView, changes: ChangeHistory = ChangeHistory()) {
        self.cluster = cluster
        self.changes = changes
        stops = [.hotShard, .rebalance].flatMap { cluster.stops(of: $0, now: cluster.now) }
    }

    /// A copy of this value in which shard cooldowns do not end early when the load changes. Used for enforcing
    /// `split.rate`.
    var withFullCooldowns: ShardHolds {
        var holds = self
        holds.changes = ChangeHistory()
        return holds
    }

    /// Returns whether the shard may move to even out group sizes. Such a move is never urgent, so the shard's full
    /// cooldown must have passed, and no operator may have stopped an operation on it recently.
    func isRested(_ id: ShardID) -> Bool {
        cluster.hasCooledDown(id, for: .splitQuiet) && stop(of: id) == nil
    }

    /// Returns why the shard may not be split yet, or nil if it may: it was merged recently, or an operator stopped an
    /// operation on it.
    func onSplit(of id: ShardID) -> String? {
        stop(of: id) ?? recent("merged", id, at: cluster.histories[id]?.joinedAt)
    }

    /// Returns why the shard may not be moved as a whole yet, or nil if it may: it was moved or merged recently, or an
    /// operator stopped an operation on it.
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

    /// Returns whether the shard's cooldown may end early: its last change, at time `at`, was automatic, and the load
    /// or the set of nodes has changed since.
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
