// Load patterns that no split can relieve, so that the clients must change their behaviour.

import KVBase
import ShardCore

public enum LoadPattern: Hashable, Sendable {
    /// One routed key receives more than half of the requests.
    case oneKey(Bytes, percent: UInt8)
    /// Keys are written in order, as by time, so all new writes fall on one side of any split.
    case writesInOrder
    /// Keys are read in key order, so all current reads fall on one side of any split.
    case readsInOrder
}

extension ShardLoad {
    private static let hotKeyPercent: UInt8 = 50

    /// Returns the access pattern that a split cannot relieve, or nil if a split would help or the keys are unknown.
    func pattern(in partitioning: Partitioning) -> LoadPattern? {
        if hottestPercent > Self.hotKeyPercent, let hottest {
            return .oneKey(hottest, percent: hottestPercent)
        }
        // The keys were sampled and none gets most requests, yet no key halves the load: the access is sequential.
        guard partitioning == .range, median == nil, !spread.marks.isEmpty else { return nil }
        return writes >= reads ? .writesInOrder : .readsInOrder
    }
}

/// A busy shard whose load no split would relieve, with the access pattern that causes this.
public struct ShardPattern: Hashable, Sendable {
    public var shard: Shard
    public var load: ShardLoad
    public var pattern: LoadPattern
    /// Whether the other shards of the shard's group get at least a tenth of the group's requests, so that moving the
    /// shard would help. Always false for a quorum table.
    public var hasCompany: Bool
}

extension ClusterRecords {
    private static let patternsMax = 8

    /// The busiest shards that no split would relieve, at most `patternsMax`. Only shards with at least a tenth of
    /// `split.rate` are considered.
    public var patterns: [ShardPattern] {
        let least = max(settings.splitLoadMin, runtime[.splitRate] / 10)
        let found = loads.shards.elements.compactMap { load -> ShardPattern? in
            guard load.operations >= least, let shard = shards[load.shard],
                shard.epoch == load.epoch, let table = tables[shard.table],
                let pattern = load.pattern(in: table.partitioning)
            else { return nil }
            let all = loads.operations(of: shard.group)
            return ShardPattern(
                shard: shard, load: load, pattern: pattern,
                hasCompany: table.quorum == nil && (all - min(load.operations, all)) * 10 >= all)
        }
        return Array(
            found.sorted {
                ($1.load.operations, $0.shard.id) < ($0.load.operations, $1.shard.id)
            }.prefix(Self.patternsMax))
    }
}
