// The part of the rule `split.large` for shards that grow at their end: cut at the newest key, and move the nearly
// empty tail. The growth then lands in another group, and the older records are never copied.

import BalanceCore
import KVBase
import ShardCore

struct LogTailRule: Rule {
    /// The state that the rule keeps for a shard that is written in key order.
    private struct Watch: Sendable {
        var epoch: Epoch
        /// The shard's greatest key when it was first observed. Writes beyond it are appends, not updates in key order.
        var end: Bytes
        var retryAt = Instant.origin
    }

    private typealias Log = (shard: Shard, size: ShardReport, newest: Bytes)

    private static let retryInterval = Nanoseconds.seconds(60)
    /// The smallest share of a shard's bytes that must stay in its group when its tail is split off, in thousandths.
    private static let stayingMin: UInt64 = 900

    /// The shards that are currently written in key order. Keys are only looked up.
    private var watches: [ShardID: Watch] = [:]

    mutating func evaluate(_ cluster: any ClusterView) -> [Proposal] {
        // A proposed key would be far from the end once it is approved.
        guard cluster.mode(of: .largeShard) == .auto else {
            watches = [:]
            return []
        }
        let logs = findLogs(in: cluster)
        guard !logs.isEmpty, cluster.hasFreeSlot(.largeShard),
            cluster.rules.repair.pauseReason == nil
        else { return [] }
        let limits = GroupSizeLimits(cluster)
        guard let log = logs.first(where: { isDue($0, limits, in: cluster) }) else { return [] }
        // One plan per evaluation: each walks over all shards.
        watches[log.shard.id]?.retryAt = cluster.now + Self.retryInterval
        // A failure is not a refusal, which would also hold back the rules that enforce the limits.
        guard let plan = planCut(of: log, among: logs, limits, in: cluster) else { return [] }
        let reason =
            "\(cluster.title(of: log.shard)) has \(quantity(log.size.bytes)) and grows at its end"
        return [Proposal(action: .shards(plan), origin: .largeShard, reason: reason)]
    }

    /// Returns the shards that grow at their end, like a log, each with its size and newest key. Updates `watches` to
    /// hold only the shards that are currently written in key order.
    private mutating func findLogs(in cluster: any ClusterView) -> [Log] {
        var logs: [Log] = []
        var watched: [ShardID: Watch] = [:]
        for load in cluster.loads.shards.elements
        where load.pattern(in: .range) == LoadPattern.writesInOrder {
            guard let shard = cluster.shards[load.shard], shard.epoch == load.epoch,
                let size = cluster.shards.count(of: shard),
                let stored = size.spread.marks.last?.key, let written = load.spread.marks.last?.key
            else { continue }
            var watch = Watch(epoch: shard.epoch, end: stored)
            if let known = watches[shard.id], known.epoch == shard.epoch { watch = known }
            watched[shard.id] = watch
            guard compareBytes(written, watch.end) > 0 else { continue }
            logs.append((shard, size, compareBytes(written, stored) > 0 ? written : stored))
        }
        watches = watched
        return logs
    }

    /// Returns the size to which a shard that grows at its end may grow before its tail is split off to another group.
    /// That is half of the size difference that `GroupBytesGoal` tolerates, or less if groups must be small, but at
    /// least `merge.bytes`, so that the shards are not merged again.
    private func pieceBytes(in id: GroupID, _ limits: GroupSizeLimits, _ cluster: any ClusterView)
        -> UInt64
    {
        let allowed = cluster.capacity(of: id)?.bytesAllowed ?? .max
        let forRepair = cluster.groups[id].flatMap { limits.bytesForRepair(of: $0.record) } ?? .max
        return max(
            cluster.runtime[.mergeBytes],
            min(cluster.runtime[.splitBytes] / 4, allowed / 4, forRepair / 2))
    }

    private func isDue(_ log: Log, _ limits: GroupSizeLimits, in cluster: any ClusterView) -> Bool {
        let (shard, now) = (log.shard, cluster.now)
        guard log.size.bytes > pieceBytes(in: shard.group, limits, cluster),
            let watch = watches[shard.id], now >= watch.retryAt,
            cluster.rate(of: shard.group, now: now) != nil,
            cluster.operations.working(on: shard.id) == nil,
            !cluster.operations.isBusy(shard.group),
            cluster.keyspace.allowsSplit(of: shard),
            cluster.stopped(.largeShard, now: now, where: { $0.work?.names(shard.id) == true })
                == nil
        else { return false }
        return cluster.hasCooledDown(shard.id, for: .splitQuiet)
    }

    private func planCut(
        of log: Log, among logs: [Log], _ limits: GroupSizeLimits, in cluster: any ClusterView
    ) -> ShardPlan? {
        let shard = log.shard
        guard let table = cluster.tables[shard.table], table.state == .active,
            table.partitioning == .range,
            let cut = ShardCuts(shard: shard, table: table).cut(near: log.newest),
            let staying = cluster.shards.bytesBelow(cut, in: shard.id), staying >= Self.stayingMin,
            let to = target(for: table, from: shard.group, among: logs, limits, in: cluster)
        else { return nil }
        var request = SplitRequest(table: table.name, shard: shard.id, at: cut, to: to)
        request.movesLower = false
        guard var plan = try? cluster.shardPlanner.plan(split: request, now: cluster.now) else {
            return nil
        }
        plan.grounds = "new records go to the upper half, so the older ones need no copy"
        return plan
    }

    /// Returns the groups that have just received the tail of a shard, whose appends the load reports do not show yet.
    private func recentTargets(in cluster: any ClusterView) -> [GroupID] {
        cluster.operations.elements.filter {
            $0.record.origin == RuleName.largeShard.rawValue
                && cluster.age($0, now: cluster.now) < Self.retryInterval
        }.compactMap(\.record.work?.target)
    }

    /// Chooses the target group for a shard's tail among those with space for `pieceBytes`, counting that much extra for
    /// each growing shard that a group already has. The group on the emptiest nodes wins, so that growth fills new nodes
    /// without a copy, and then the smallest. If none has space and the source is nearly full, a new group may be
    /// chosen. Returns nil if the tail should stay in `source`.
    private func target(
        for table: Table, from source: GroupID, among logs: [Log], _ limits: GroupSizeLimits,
        in cluster: any ClusterView
    ) -> MoveTarget? {
        let piece = pieceBytes(in: source, limits, cluster)
        let isSourceFull =
            cluster.groups[source].map { !limits.hasSpace(for: piece, in: $0.record) } ?? false
        let tailGroups = logs.map(\.shard.group) + recentTargets(in: cluster)
        var best: (nodeBytes: UInt64, bytes: UInt64, group: GroupID)?
        for group in cluster.groupsWithSpace(for: piece, of: table, except: source)
        where cluster.obstacle(in: group) == nil {
            let id = group.record.id
            let growth = UInt64(tailGroups.count(where: { $0 == id })) * piece
            let bytes = cluster.shards.bytes(in: id) + growth
            let nodeBytes = limits.bytes(onNodesOf: group.record) + growth
            guard best.map({ (nodeBytes, bytes) < ($0.nodeBytes, $0.bytes) }) ?? true,
                limits.hasSpace(for: growth + piece, in: group.record)
            else { continue }
            best = (nodeBytes, bytes, id)
        }
        if let best {
            let isCramped = isSourceFull || cluster.space.headroom(in: source) < piece
            guard isCramped || best.bytes < cluster.shards.bytes(in: source) else { return nil }
            return .found(best.group)
        }
        // The source is about to become too large, which justifies a new group. Naming no node leaves the spares alone.
        return isSourceFull ? .newOn([]) : nil
    }
}
