// The part of the rule `rebalance` that evens out the bytes of groups, one shard at a time.

import KVBase
import ShardCore

struct ByteBalanceRule: Rule {
    /// Choosing a shard walks over all of them, so it is done rarely.
    private static let searchInterval = Nanoseconds.seconds(600)

    private var searchAt = Instant.origin
    private var wait = RebalanceWait()

    func interval(_ settings: ControllerSettings) -> Nanoseconds { .seconds(10) }

    mutating func evaluate(_ cluster: any ClusterView) -> [Proposal] {
        guard cluster.now >= searchAt, cluster.isFreeToRebalance, cluster.hasRoomToAct(.rebalance)
        else { return wait.update(nil, in: cluster) }
        let gap = cluster.bytesGap { obstacle(to: $0, in: cluster) == nil }
        if gap == nil, let blocked = cluster.bytesGap(among: { _ in true }) {
            let found = [blocked.fullest.group, blocked.emptiest.group].compactMap {
                cluster.groups[$0]
            }.compactMap { obstacle(to: $0, in: cluster) }
            return wait.update(found.first.map { "\(blocked.description), but \($0)" }, in: cluster)
        }
        searchAt = cluster.now + Self.searchInterval
        let stops = cluster.stops(of: .rebalance, now: cluster.now)
        func isAllowed(_ shard: Shard) -> Bool {
            cluster.isPast(
                cluster.histories[shard.id]?.lastChange ?? 0, by: cluster.runtime.time(.splitQuiet),
                now: cluster.now)
                && !stops.contains { $0.work?.names(shard.id) == true }
        }
        guard let gap,
            let (shard, reason) = cluster.shardToMove(forBytes: gap, isAllowed: isAllowed)
        else { return [] }
        do throws(DatabaseError) {
            let plan = try cluster.plan(
                moveOf: shard.id, to: .found(gap.emptiest.group), now: cluster.now)
            return [Proposal(action: .shards(plan), origin: .rebalance, reason: reason)]
        } catch {
            return [
                Proposal(
                    action: .refusal(.shard(shard.id)), origin: .rebalance,
                    reason: "\(reason); \(error.message)")
            ]
        }
    }

    private func obstacle(to group: GroupStatus, in cluster: any ClusterView) -> String? {
        if cluster.operations.isBusy(group.record.id) {
            return "group \(group.record.id) is busy with another operation"
        }
        return cluster.obstacle(in: group)
            ?? cluster.unrest(in: group, within: cluster.runtime.time(.rebalanceQuiet))
    }
}

/// Two groups of a kind whose bytes are so far apart that a move between them may be worth it.
struct ByteGap {
    var fullest: (group: GroupID, amount: UInt64)
    var emptiest: (group: GroupID, amount: UInt64)

    fileprivate var description: String {
        "group \(fullest.group) holds \(quantity(fullest.amount)), group \(emptiest.group) "
            + quantity(emptiest.amount)
    }
}

extension ClusterView {
    /// Among the groups without an obstacle.
    func bytesGap() -> ByteGap? { bytesGap { obstacle(in: $0) == nil } }

    /// The group with most bytes, and the one of its kind with fewest, when they are more than half
    /// of `split.bytes` apart.
    fileprivate func bytesGap(among isAllowed: (GroupStatus) -> Bool) -> ByteGap? {
        let all = groups.elements.filter {
            serving($0.record.id) != nil && shards.isCounted($0.record.id) && isAllowed($0)
        }.map {
            (bytes: shards.bytes(in: $0.record.id), group: $0)
        }
        guard let full = all.max(by: { $0.bytes < $1.bytes }) else { return nil }
        let alike = all.filter {
            $0.group.record.id != full.group.record.id && $0.group.lacking == 0
                && $0.group.kind == full.group.kind
        }
        guard let least = alike.min(by: { $0.bytes < $1.bytes }),
            full.bytes > least.bytes + runtime[.splitBytes] / 2
        else { return nil }
        return ByteGap(
            fullest: (full.group.record.id, full.bytes),
            emptiest: (least.group.record.id, least.bytes))
    }

    /// The allowed shard whose move leaves the larger group smallest, if that gains an eighth of `split.bytes`.
    func shardToMove(
        forBytes gap: ByteGap, isAllowed: (Shard) -> Bool
    ) -> (shard: Shard, reason: String)? {
        let (full, least) = (gap.fullest.amount, gap.emptiest.amount)
        var best: (rest: UInt64, bytes: UInt64, shard: Shard)?
        for shard in shards.elements where shard.group == gap.fullest.group {
            guard let bytes = shards.reports[shard.id]?.bytes else { continue }
            let rest = max(full - min(bytes, full), least + bytes)
            guard rest + runtime[.splitBytes] / 8 <= full, best.map({ rest < $0.rest }) ?? true,
                isAllowed(shard), balancingKeyspace.allowsMove(of: shard),
                veto(.shard(shard.id, to: gap.emptiest.group)) == nil
            else { continue }
            best = (rest, bytes, shard)
        }
        guard let best else { return nil }
        return (
            best.shard,
            "\(gap.description); \(title(of: best.shard)) has \(quantity(best.bytes))"
        )
    }
}
