// Merges two neighbouring shards that have had few requests and few bytes for a long time.
//
// Only boundaries made by a split are checked, so a table's initial shards stay apart. The limits for cold are far
// below those for hot and large, so that splits and merges do not alternate. Unless `merge.cold` is set, the rule
// undoes only the controller's own splits, and proposes the other merges.

import BalanceCore
import KVBase
import ShardCore

struct ColdShardRule: Rule {
    /// A boundary between two shards that a split has made.
    private struct Seam: Hashable, Sendable {
        var lower: ShardID
        var upper: ShardID
    }

    /// The combined usage of the two shards at a boundary.
    private struct Usage {
        /// In small reads per second.
        var load: UInt64
        var bytes: UInt64
    }

    /// Seams checked per evaluation.
    private static let seamsMax = 256
    /// Both shards together must have less than this part of `split.rate`.
    private static let coldPart: UInt64 = 10

    /// In milliseconds: how long two shards still count as cold without reports, as during a
    /// failover, and how often their cold state is stored.
    private static let coldGapMax: UInt64 = 1_200_000
    private static let coldNoteInterval: UInt64 = 600_000

    /// In order of tables and keys.
    private var seams: [Seam] = []
    private var areSeamsStale = true
    /// The seam that was checked last.
    private var cursor = 0
    /// Seams whose two sides have been cold without a break, by the upper shard.
    private var coldSeams = SortedRecords<ShardID, ColdBoundary>()

    init(stored: [ColdBoundary] = []) {
        for seam in stored { coldSeams.set(seam, for: seam.upper) }
    }

    mutating func historiesChanged() { areSeamsStale = true }

    mutating func observe(_ event: RuleEvent, now: Instant) {
        // Histories change when an operation's end is decided, shards only once that is stored.
        if case .operationEnded(let record) = event, record.work != nil { areSeamsStale = true }
    }

    mutating func evaluate(_ cluster: any ClusterView) -> [Proposal] {
        // Without a wall clock no time passes.
        guard cluster.clock != nil else { return [] }
        var transaction = MetadataTransaction()
        var proposals = watchSeams(&transaction, in: cluster).map { [$0] } ?? []
        if !transaction.changes.isEmpty {
            proposals.append(Proposal(action: .persist(transaction)))
        }
        return proposals
    }

    func objection(to proposed: OperationRecord, in cluster: any ClusterView) -> String? {
        guard proposed.rule == .coldShards, let work = proposed.work, !areSeamsStale else {
            return nil
        }
        let seam = Seam(lower: work.shard, upper: work.neighbour)
        guard seams.contains(seam) else { return "the shards are no longer adjacent" }
        guard cluster.shards[seam.upper]?.epoch == work.neighbourEpoch else {
            return "shard \(seam.upper) has changed"
        }
        if isWarm(seam, in: cluster) { return "the shards are in use again" }
        return mode(for: seam, in: cluster).objectionToProposals
    }

    /// By default, a merge needs no approval if it undoes nothing that an operator did, and if the controller may
    /// split again when the load returns.
    private func mode(for seam: Seam, in cluster: any ClusterView) -> RuleMode {
        guard cluster.runtime.explicit(.mergeCold) == nil, cluster.mode(of: .hotShard) == .auto,
            cluster.histories[seam.upper]?.isCutAutomatically == true,
            let lower = cluster.shards[seam.lower], let upper = cluster.shards[seam.upper],
            // The homes differ once an operator has moved one side away.
            cluster.home(of: lower) == cluster.home(of: upper)
        else { return cluster.mode(of: .coldShards) }
        return .auto
    }

    /// Checks the next seams, and proposes at most one merge.
    private mutating func watchSeams(
        _ transaction: inout MetadataTransaction, in cluster: any ClusterView
    ) -> Proposal? {
        guard cluster.mode(of: .coldShards) != .off else {
            for seam in coldSeams.elements { forget(seam, in: &transaction) }
            return nil
        }
        if areSeamsStale { findSeams(&transaction, in: cluster) }
        guard !seams.isEmpty else { return nil }
        let at = cluster.wallClock(cluster.now)
        for _ in 0..<min(Self.seamsMax, seams.count) {
            cursor = (cursor + 1) % seams.count
            let seam = seams[cursor]
            var known = coldSeams[seam.upper]
            if let cold = known, max(passed(cold.seen, at), passed(at, cold.seen)) > Self.coldGapMax
            {
                forget(cold, in: &transaction)
                known = nil
            }
            guard let usage = usage(of: seam, in: cluster) else { continue }
            guard isCold(usage, in: cluster) else {
                if let known { forget(known, in: &transaction) }
                continue
            }
            var cold = known ?? ColdBoundary(seam.upper, since: at)
            cold.seen = at
            if passed(max(cold.stored, cold.since), at) >= Self.coldNoteInterval {
                cold.stored = at
                transaction.put(StoreKey.cold(seam.upper)) { cold.encode(into: &$0) }
            }
            coldSeams.set(cold, for: seam.upper)
            guard passed(cold.since, at) >= cluster.runtime.time(.mergeSustain).count / 1_000_000
            else { continue }
            let mode = mode(for: seam, in: cluster)
            // A proposal for an adjacent seam must not hold up a merge that needs no approval.
            guard mode == .auto || !isProposed(near: seam, in: cluster),
                cluster.hasFreeSlot(in: mode), !cluster.isRefused(.coldShards, .shard(seam.lower)),
                isRested(seam, in: cluster)
            else { continue }
            // One plan per evaluation: each walks over all shards.
            return join(seam, usage, mode: mode, in: cluster)
        }
        return nil
    }

    /// The wall clock may go back a little.
    private func passed(_ from: UInt64, _ to: UInt64) -> UInt64 { to > from ? to - from : 0 }

    private mutating func forget(
        _ cold: ColdBoundary, in transaction: inout MetadataTransaction
    ) {
        coldSeams.remove(cold.upper)
        guard cold.stored != 0 else { return }
        transaction.changes.removeAll { $0.key == StoreKey.cold(cold.upper) }
        transaction.changes.append(.delete(key: StoreKey.cold(cold.upper)))
    }

    private func join(
        _ seam: Seam, _ usage: Usage, mode: RuleMode, in cluster: any ClusterView
    ) -> Proposal? {
        guard let lower = cluster.shards[seam.lower] else { return nil }
        let sustain = RuntimeSetting.mergeSustain
        let text =
            "\(cluster.title(of: lower)) and its right neighbour \(seam.upper), created by a "
            + "split, have the load of \(groupedDigits(usage.load)) small reads/s and "
            + "\(quantity(usage.bytes)) together, and were cold for "
            + "\(sustain.write(cluster.runtime[sustain]))"
        do throws(DatabaseError) {
            if let obstacle = obstacle(toMerge: seam, into: lower.group, in: cluster) {
                throw DatabaseError(.refused, obstacle)
            }
            let plan = try cluster.shardPlanner.plan(mergeOf: seam.lower, now: cluster.now)
            if let objection = cluster.balancingKeyspace.objection(to: plan.work) {
                throw DatabaseError(.refused, objection)
            }
            return Proposal(action: .shards(plan), origin: .coldShards, mode: mode, reason: text)
        } catch {
            return Proposal(
                action: .refusal(.shard(seam.lower)), origin: .coldShards,
                reason: text + "; \(error.message)")
        }
    }

    private func obstacle(toMerge seam: Seam, into group: GroupID, in cluster: any ClusterView)
        -> String?
    {
        let (rules, source) = (cluster.rules, cluster.shards[seam.upper]?.group ?? group)
        let merge = LayoutChange.merge(cluster.load(of: seam.upper), from: source, to: group)
        return (source == group ? nil : rules.repair.pauseReason)
            ?? rules.balancing.balancer.planner.objection(to: merge)
            ?? rules.largeGroups.obstacle(toMergeIn: group, in: cluster)
    }

    /// Whether both sides are known to have clearly more requests or bytes than cold ones.
    private func isWarm(_ seam: Seam, in cluster: any ClusterView) -> Bool {
        guard let usage = usage(of: seam, in: cluster) else { return false }
        return usage.load * Self.coldPart / 2 >= cluster.runtime[.splitRate]
            || usage.bytes / 2 > cluster.runtime[.mergeBytes]
    }

    private func isCold(_ usage: Usage, in cluster: any ClusterView) -> Bool {
        usage.load * Self.coldPart < cluster.runtime[.splitRate]
            && usage.bytes <= cluster.runtime[.mergeBytes]
    }

    /// Nil when not known.
    private func usage(of seam: Seam, in cluster: any ClusterView) -> Usage? {
        guard let lower = cluster.shards[seam.lower], let upper = cluster.shards[seam.upper],
            let one = loadMax(of: lower, in: cluster), let other = loadMax(of: upper, in: cluster),
            let low = cluster.shards.count(of: lower), let high = cluster.shards.count(of: upper)
        else { return nil }
        return Usage(load: one + other, bytes: low.bytes + high.bytes)
    }

    private func isProposed(near seam: Seam, in cluster: any ClusterView) -> Bool {
        cluster.isProposed(.coldShards) {
            $0.work?.names(seam.lower) == true || $0.work?.names(seam.upper) == true
        }
    }

    /// Whether neither operations nor an operator have touched the two shards for long enough.
    private func isRested(_ seam: Seam, in cluster: any ClusterView) -> Bool {
        let quiet = cluster.runtime.time(.mergeQuiet)
        for id in [seam.lower, seam.upper] {
            guard let shard = cluster.shards[id],
                cluster.isPast(cluster.histories[id]?.lastChange ?? 0, by: quiet, now: cluster.now),
                cluster.operations.working(on: id) == nil, !cluster.operations.isBusy(shard.group),
                cluster.stopped(
                    .coldShards, now: cluster.now, where: { $0.work?.names(id) == true }) == nil
            else { return false }
        }
        return true
    }

    /// An upper bound on the load in small reads per second; nil without a recent report. Cost counts because a few
    /// expensive requests can cause a split.
    private func loadMax(of shard: Shard, in cluster: any ClusterView) -> UInt64? {
        guard cluster.rate(of: shard.group, now: cluster.now) != nil,
            let leader = cluster.serving(shard.group)
        else {
            return nil
        }
        let named = cluster.loads.shards(namedBy: leader)
        // A full report names the costliest only: the others cost no more than the last of them.
        let isNamed = named.contains(shard.id)
        guard isNamed || named.count >= LoadReport.shardsMax, let last = named.last else {
            return 0
        }
        return cluster.loads.shards[isNamed ? shard.id : last].map {
            max($0.operations, cluster.prices.smallReads(costing: $0.cost))
        }
    }

    /// Finds the boundaries that splits created, sorted by table and key.
    private mutating func findSeams(
        _ transaction: inout MetadataTransaction, in cluster: any ClusterView
    ) {
        areSeamsStale = false
        var own = cluster.histories.elements.compactMap { cluster.shards[$0.shard] }
        own.sort { left, right in
            left.table == right.table
                ? compareBytes(left.range.start, right.range.start) < 0 : left.table < right.table
        }
        var seams: [Seam] = []
        for (lower, upper) in zip(own, own.dropFirst())
        where lower.table == upper.table && lower.range.end == upper.range.start {
            guard cluster.histories[upper.id]?.isCut == true else { continue }
            seams.append(Seam(lower: lower.id, upper: upper.id))
        }
        let uppers = seams.map(\.upper).sorted()
        var next = uppers[...]
        for cold in coldSeams.elements {
            next = next.drop { $0 < cold.upper }
            if next.first != cold.upper { forget(cold, in: &transaction) }
        }
        self.seams = seams
    }
}
