// Merges two neighbouring shards that have had few requests and few bytes for a long time.
//
// Only boundaries made by a split are checked, so a table's initial shards stay apart. The limits for cold are far
// below those for hot and large, so that splits and merges do not alternate. Unless `merge.cold` is set, the rule
// undoes only the controller's own splits, and proposes the other merges.

import BalanceCore
import KVBase
import ShardCore

struct ColdShardRule: Rule {
    /// Two adjacent shards whose common boundary was created by a split.
    private struct Boundary: Hashable, Sendable {
        var lower: ShardID
        var upper: ShardID
    }

    /// The combined usage of the two shards at a boundary.
    private struct Usage {
        /// The load, as an equivalent number of small reads per second.
        var load: UInt64
        var bytes: UInt64
    }

    /// The most boundaries that one evaluation checks.
    private static let boundariesMax = 256
    /// Two shards are cold if their combined load is below `split.rate` divided by this.
    private static let coldPart: UInt64 = 10

    /// How long two shards still count as cold without load reports, as during a failover, in milliseconds.
    /// `storeInterval` is how often their cold state is stored, also in milliseconds.
    private static let coldGapMax: UInt64 = 1_200_000
    private static let storeInterval: UInt64 = 600_000

    /// The boundaries to check, in order of table and key.
    private var boundaries: [Boundary] = []
    private var areBoundariesStale = true
    /// The index in `boundaries` that was checked last.
    private var cursor = 0
    /// The boundaries whose two shards have been cold without a break, by the ID of the upper shard.
    private var coldBoundaries = SortedRecords<ShardID, ColdBoundary>()

    init(stored: [ColdBoundary] = []) {
        for boundary in stored { coldBoundaries.set(boundary, for: boundary.upper) }
    }

    mutating func historiesChanged() { areBoundariesStale = true }

    mutating func observe(_ event: RuleEvent, now: Instant) {
        // Histories change when an operation's end is decided, shards only once that is stored.
        if case .operationEnded(let record) = event, record.work != nil {
            areBoundariesStale = true
        }
    }

    mutating func evaluate(_ cluster: any ClusterView) -> [Proposal] {
        // Without a wall clock no time passes.
        guard cluster.clock != nil else { return [] }
        var transaction = MetadataTransaction()
        var proposals = checkBoundaries(&transaction, in: cluster).map { [$0] } ?? []
        if !transaction.changes.isEmpty {
            proposals.append(Proposal(action: .persist(transaction)))
        }
        return proposals
    }

    func objection(to proposed: OperationRecord, in cluster: any ClusterView) -> String? {
        guard proposed.rule == .coldShards, let work = proposed.work, !areBoundariesStale else {
            return nil
        }
        let boundary = Boundary(lower: work.shard, upper: work.neighbour)
        guard boundaries.contains(boundary) else { return "the shards are no longer adjacent" }
        guard cluster.shards[boundary.upper]?.epoch == work.neighbourEpoch else {
            return "shard \(boundary.upper) has changed"
        }
        if isWarm(boundary, in: cluster) { return "the shards are in use again" }
        return mode(for: boundary, in: cluster).objectionToProposals
    }

    /// Returns the rule's mode for a merge at this boundary. It is `.auto` if `merge.cold` is `own`, the
    /// merge undoes nothing that an operator did, and the controller may split again when the load returns. Otherwise
    /// it is the configured mode.
    private func mode(for boundary: Boundary, in cluster: any ClusterView) -> RuleMode {
        guard cluster.runtime.explicit(.mergeCold) == nil, cluster.mode(of: .hotShard) == .auto,
            cluster.histories[boundary.upper]?.isCutAutomatically == true,
            let lower = cluster.shards[boundary.lower], let upper = cluster.shards[boundary.upper],
            // The homes differ once an operator has moved one side away.
            cluster.home(of: lower) == cluster.home(of: upper)
        else { return cluster.mode(of: .coldShards) }
        return .auto
    }

    /// Checks the next boundaries between shards, and proposes at most one merge. Adds to `transaction` the changes to
    /// the stored records of how long each boundary has been cold.
    private mutating func checkBoundaries(
        _ transaction: inout MetadataTransaction, in cluster: any ClusterView
    ) -> Proposal? {
        guard cluster.mode(of: .coldShards) != .off else {
            for boundary in coldBoundaries.elements { forget(boundary, in: &transaction) }
            return nil
        }
        if areBoundariesStale { findBoundaries(&transaction, in: cluster) }
        guard !boundaries.isEmpty else { return nil }
        let at = cluster.wallClock(cluster.now)
        for _ in 0..<min(Self.boundariesMax, boundaries.count) {
            cursor = (cursor + 1) % boundaries.count
            let boundary = boundaries[cursor]
            var known = coldBoundaries[boundary.upper]
            if let cold = known, max(passed(cold.seen, at), passed(at, cold.seen)) > Self.coldGapMax
            {
                forget(cold, in: &transaction)
                known = nil
            }
            guard let usage = usage(of: boundary, in: cluster) else { continue }
            guard isCold(usage, in: cluster) else {
                if let known { forget(known, in: &transaction) }
                continue
            }
            var cold = known ?? ColdBoundary(boundary.upper, since: at)
            cold.seen = at
            if passed(max(cold.stored, cold.since), at) >= Self.storeInterval {
                cold.stored = at
                transaction.put(StoreKey.cold(boundary.upper)) { cold.encode(into: &$0) }
            }
            coldBoundaries.set(cold, for: boundary.upper)
            guard passed(cold.since, at) >= cluster.runtime.time(.mergeSustain).count / 1_000_000
            else { continue }
            let mode = mode(for: boundary, in: cluster)
            // A proposal for an adjacent boundary must not hold up a merge that needs no approval.
            guard mode == .auto || !isProposed(near: boundary, in: cluster),
                cluster.hasFreeSlot(in: mode),
                !cluster.isRefused(.coldShards, .shard(boundary.lower)),
                isUndisturbed(boundary, in: cluster)
            else { continue }
            // One plan per evaluation: each walks over all shards.
            return join(boundary, usage, mode: mode, in: cluster)
        }
        return nil
    }

    /// Returns the elapsed milliseconds, or 0 if the wall clock went back.
    private func passed(_ from: UInt64, _ to: UInt64) -> UInt64 { to > from ? to - from : 0 }

    private mutating func forget(
        _ cold: ColdBoundary, in transaction: inout MetadataTransaction
    ) {
        coldBoundaries.remove(cold.upper)
        guard cold.stored != 0 else { return }
        transaction.changes.removeAll { $0.key == StoreKey.cold(cold.upper) }
        transaction.changes.append(.delete(key: StoreKey.cold(cold.upper)))
    }

    private func join(
        _ boundary: Boundary, _ usage: Usage, mode: RuleMode, in cluster: any ClusterView
    ) -> Proposal? {
        guard let lower = cluster.shards[boundary.lower] else { return nil }
        let sustain = RuntimeSetting.mergeSustain
        let text =
            "\(cluster.title(of: lower)) and its right neighbour \(boundary.upper), created by a "
            + "split, have the load of \(groupedDigits(usage.load)) small reads/s and "
            + "\(quantity(usage.bytes)) together, and were cold for "
            + "\(sustain.write(cluster.runtime[sustain]))"
        do throws(DatabaseError) {
            if let obstacle = obstacle(toMerge: boundary, into: lower.group, in: cluster) {
                throw DatabaseError(.refused, obstacle)
            }
            let plan = try cluster.shardPlanner.plan(mergeOf: boundary.lower, now: cluster.now)
            if let objection = cluster.keyspace.objection(to: plan.work) {
                throw DatabaseError(.refused, objection)
            }
            return Proposal(action: .shards(plan), origin: .coldShards, mode: mode, reason: text)
        } catch {
            return Proposal(
                action: .refusal(.shard(boundary.lower)), origin: .coldShards,
                reason: text + "; \(error.message)")
        }
    }

    private func obstacle(
        toMerge boundary: Boundary, into group: GroupID, in cluster: any ClusterView
    )
        -> String?
    {
        let (rules, source) = (cluster.rules, cluster.shards[boundary.upper]?.group ?? group)
        let merge = LayoutChange.merge(cluster.load(of: boundary.upper), from: source, to: group)
        return (source == group ? nil : rules.repair.pauseReason)
            ?? rules.balancing.balancer.planner.objection(to: merge)
            ?? rules.largeGroups.obstacle(toMergeIn: group, in: cluster)
    }

    /// Whether the two shards together are known to have at least about twice the load or size that counts as cold.
    private func isWarm(_ boundary: Boundary, in cluster: any ClusterView) -> Bool {
        guard let usage = usage(of: boundary, in: cluster) else { return false }
        return usage.load * Self.coldPart / 2 >= cluster.runtime[.splitRate]
            || usage.bytes / 2 > cluster.runtime[.mergeBytes]
    }

    private func isCold(_ usage: Usage, in cluster: any ClusterView) -> Bool {
        usage.load * Self.coldPart < cluster.runtime[.splitRate]
            && usage.bytes <= cluster.runtime[.mergeBytes]
    }

    /// Returns the combined load and size of the boundary's two shards, or nil if either is unknown.
    private func usage(of boundary: Boundary, in cluster: any ClusterView) -> Usage? {
        guard let lower = cluster.shards[boundary.lower],
            let upper = cluster.shards[boundary.upper],
            let one = loadMax(of: lower, in: cluster), let other = loadMax(of: upper, in: cluster),
            let low = cluster.shards.count(of: lower), let high = cluster.shards.count(of: upper)
        else { return nil }
        return Usage(load: one + other, bytes: low.bytes + high.bytes)
    }

    private func isProposed(near boundary: Boundary, in cluster: any ClusterView) -> Bool {
        cluster.isProposed(.coldShards) {
            $0.work?.names(boundary.lower) == true || $0.work?.names(boundary.upper) == true
        }
    }

    /// Returns whether the two shards may be merged as far as other operations go: neither shard has changed recently,
    /// no operation uses them or their groups, and no operator has recently stopped a merge of either.
    private func isUndisturbed(_ boundary: Boundary, in cluster: any ClusterView) -> Bool {
        for id in [boundary.lower, boundary.upper] {
            guard let shard = cluster.shards[id], cluster.hasCooledDown(id, for: .mergeQuiet),
                cluster.operations.working(on: id) == nil, !cluster.operations.isBusy(shard.group),
                cluster.stopped(
                    .coldShards, now: cluster.now, where: { $0.work?.names(id) == true }) == nil
            else { return false }
        }
        return true
    }

    /// Returns an upper bound on the shard's load, in small reads per second, or nil without a recent load report. It
    /// takes the cost of requests into account as well as their number, because a few expensive requests can cause a
    /// split.
    private func loadMax(of shard: Shard, in cluster: any ClusterView) -> UInt64? {
        guard cluster.rate(of: shard.group, now: cluster.now) != nil,
            let leader = cluster.serving(shard.group)
        else {
            return nil
        }
        let named = cluster.loads.shards(namedBy: leader)
        // A full report lists only the costliest shards, so an unlisted shard costs no more than the last listed one.
        let isNamed = named.contains(shard.id)
        guard isNamed || named.count >= LoadReport.shardsMax, let last = named.last else {
            return 0
        }
        return cluster.loads.shards[isNamed ? shard.id : last].map {
            max($0.operations, cluster.prices.smallReads(costing: $0.cost))
        }
    }

    /// Rebuilds `boundaries` from the boundaries that splits created, sorted by table and key. Forgets the cold state
    /// of boundaries that no longer exist, and deletes their records in `transaction`.
    private mutating func findBoundaries(
        _ transaction: inout MetadataTransaction, in cluster: any ClusterView
    ) {
        areBoundariesStale = false
        var own = cluster.histories.elements.compactMap { cluster.shards[$0.shard] }
        own.sort { left, right in
            left.table == right.table
                ? compareBytes(left.range.start, right.range.start) < 0 : left.table < right.table
        }
        var boundaries: [Boundary] = []
        for (lower, upper) in zip(own, own.dropFirst())
        where lower.table == upper.table && lower.range.end == upper.range.start {
            guard cluster.histories[upper.id]?.isCut == true else { continue }
            boundaries.append(Boundary(lower: lower.id, upper: upper.id))
        }
        let uppers = boundaries.map(\.upper).sorted()
        var next = uppers[...]
        for cold in coldBoundaries.elements {
            next = next.drop { $0 < cold.upper }
            if next.first != cold.upper { forget(cold, in: &transaction) }
        }
        self.boundaries = boundaries
    }
}
