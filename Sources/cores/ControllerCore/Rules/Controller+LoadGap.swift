// Evening out the requests of groups.

import KVBase
import ShardCore

enum RuleState {
    typealias ColdSeam = ControllerCore.ColdSeam

    /// A group above its rating, and since when without a break.
    struct HotGroup: Sendable {
        var group: GroupID
        var since: Instant
    }

}

extension RuleSet {
    var large: [ShardID] { largeShards.shards }
}

extension Controller {
    mutating func balanceRequestRates(into effects: inout ControllerEffects) {
        relieveHotGroups(now: now, into: &effects)
        if isFreeToRebalance { _ = moveForLoad(now: now, into: &effects) }
    }

    /// Does what a rule has planned, or proposes it, as its mode says.
    mutating func act(
        _ rule: RuleName, _ plan: ShardPlan, because reason: String, now: Instant,
        into effects: inout ControllerEffects
    ) {
        start(
            plan, origin: rule.rawValue, reason: reason, isProposal: mode(of: rule) == .propose,
            now: now, into: &effects)
    }

    // MARK: Load

    /// Since when groups are above their rating. A change of leader begins anew.
    mutating func noteHotGroups(_ load: LoadReport, now: Instant) {
        for report in load.groups {
            if report.operations <= runtime[.splitRate] {
                rules.hot.remove(report.group)
            } else if rules.hot[report.group] == nil {
                rules.hot.set(
                    RuleState.HotGroup(group: report.group, since: now), for: report.group)
            }
        }
    }

    /// Two groups of a kind that are so far apart that a move between them may be worth it.
    struct Gap {
        var fullest: (group: GroupID, amount: UInt64)
        var emptiest: (group: GroupID, amount: UInt64)
    }

    /// Moves the shard that evens out best the busiest and the least busy group of a kind, when they
    /// have been more than half of the rating apart for a while.
    private mutating func moveForLoad(
        now: Instant, into effects: inout ControllerEffects
    ) -> Bool {
        guard let gap = loadGap(now: now),
            gap.fullest.amount <= runtime[.splitRate] || mode(of: .hotShard) == .off
        else {
            rules.unevenSince = nil
            return false
        }
        let since = rules.unevenSince ?? now
        rules.unevenSince = since
        guard now - since >= runtime.time(.rebalanceSustain),
            let (shard, reason) = shardToMove(
                forLoad: gap, now: now, isAllowed: { isLeftToRule($0, now: now) })
        else { return false }
        rules.unevenSince = nil
        return move(shard, to: gap.emptiest.group, because: reason, now: now, into: &effects)
    }

    /// Not changed lately, and no operator has stopped the rule from moving it.
    private func isLeftToRule(_ shard: Shard, now: Instant) -> Bool {
        isPast(
            rules.histories[shard.id]?.lastChange ?? 0, by: runtime.time(.splitQuiet), now: now)
            && stopped(.rebalance, now: now, where: { $0.work?.names(shard.id) == true }) == nil
    }

    /// The busiest group, and the least busy one of its kind, when they are more than half of the
    /// rating apart.
    func loadGap(now: Instant) -> Gap? {
        var busiest: (rate: UInt64, group: GroupID)?
        for group in groups.elements {
            guard let rate = rate(of: group.record.id, now: now) else { continue }
            if rate > busiest?.rate ?? 0 { busiest = (rate, group.record.id) }
        }
        guard let busiest, shards.count(in: busiest.group) > 1,
            let first = reportedShards(of: busiest.group, now: now).first,
            let table = tables[first.shard.table],
            let least = leastLoaded(for: table, besides: busiest.group, now: now),
            busiest.rate > least.rate + runtime[.splitRate] / 2
        else { return nil }
        return Gap(
            fullest: (busiest.group, busiest.rate), emptiest: (least.group, least.rate))
    }

    /// The shard whose move leaves the larger of the two loads lowest, and a quarter of the rating
    /// lower at least; only allowed ones.
    func shardToMove(
        forLoad gap: Gap, now: Instant, isAllowed: (Shard) -> Bool
    ) -> (shard: Shard, reason: String)? {
        let (busiest, least) = (gap.fullest.amount, gap.emptiest.amount)
        var best: (rest: UInt64, item: (load: ShardLoad, shard: Shard))?
        for item in reportedShards(of: gap.fullest.group, now: now)
        where item.load.operations < busiest {
            let moved = UInt64(item.load.operations)
            let rest = max(busiest - moved, least + moved)
            guard rest + runtime[.splitRate] / 4 <= busiest, best.map({ rest < $0.rest }) ?? true,
                isAllowed(item.shard), keyspace.allowsMove(of: item.shard)
            else { continue }
            best = (rest, item)
        }
        guard let best else { return nil }
        return (
            best.item.shard,
            "group \(gap.fullest.group) serves \(Self.counted(busiest)) requests/s, group "
                + "\(gap.emptiest.group) \(Self.counted(least)); \(title(of: best.item.shard)) has "
                + Self.counted(UInt64(best.item.load.operations))
        )
    }

    private mutating func move(
        _ shard: Shard, to group: GroupID, because text: String, now: Instant,
        into effects: inout ControllerEffects
    ) -> Bool {
        do throws(DatabaseError) {
            let plan = try plan(moveOf: shard.id, to: .found(group), now: now)
            act(.rebalance, plan, because: text, now: now, into: &effects)
            return true
        } catch {
            refuse(
                .rebalance, .shard(shard.id), text + "; \(error.message)", now: now,
                into: &effects)
            return false
        }
    }
}
