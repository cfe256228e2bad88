// Finds the keys at which a shard can be split, and estimates the shard's load and bytes below each key.

import BalanceCore
import KVBase
import ShardCore

struct ShardCuts {
    private static let whole = Int(KeySpread.whole)

    let shard: Shard
    let table: Table

    /// The lowest key that the shard can contain. A split key must lie above it.
    var first: Bytes {
        table.partitioning != .range && shard.range.start.isEmpty ? [0, 0] : shard.range.start
    }

    /// The virtual ranges that a shard of a HASH table covers, or nil for a RANGE table.
    var virtualRanges: Range<Int>? {
        guard case .hash(let count, _) = table.partitioning else { return nil }
        let first = Self.virtualRange(of: shard.range.start) ?? 0
        return first..<max(first, shard.range.end.flatMap(Self.virtualRange) ?? Int(count))
    }

    var middleVirtualRange: Bytes? {
        virtualRanges.flatMap { boundary(($0.lowerBound + $0.upperBound) / 2) }
    }

    /// Returns a valid split key near `key`, or nil if the shard has none there. In a HASH table it is a boundary
    /// between virtual ranges, and in `_keys` it separates no keys with the same hash tag.
    func cut(near key: Bytes) -> Bytes? {
        guard table.partitioning == .range else {
            return Self.virtualRange(of: key).flatMap { boundary($0) ?? boundary($0 + 1) }
        }
        let key = table.name == Table.keyspace ? HashTagFamily.cut(near: key, in: shard.range) : key
        return key.flatMap { shard.range.contains($0) && $0 != first ? $0 : nil }
    }

    /// Returns the shard's candidate split keys, with the estimated shares of load and bytes below each, based on the
    /// shard's load and size reports.
    func profile(_ load: ShardLoad, _ size: ShardReport?) -> KeyProfile {
        var points = load.spread.marks.map { (key: $0.key, below: Int($0.below)) }
        if let middle = unsampledMiddle(size), points.isEmpty {
            points = [(middle, Self.whole / 2)]
        }
        // Beside a hot key the median can be far from halving the load.
        if let median = load.median, load.hottest == nil { points.append((median, Self.whole / 2)) }
        var cuts = aroundHottestKey(load)
        for point in points {
            guard let key = cut(near: point.key), !cuts.contains(where: { $0.key == key }) else {
                continue
            }
            cuts.append(KeyProfile.Cut(key: key, loadBelow: point.below, bytesBelow: 0))
        }
        cuts.sort { compareBytes($0.key, $1.key) < 0 }
        for index in cuts.indices {
            if index > 0 {
                cuts[index].loadBelow = max(cuts[index].loadBelow, cuts[index - 1].loadBelow)
            }
            cuts[index].bytesBelow = bytesBelow(index, of: cuts, size?.spread.marks ?? [])
        }
        let pattern = load.pattern(in: table.partitioning)
        return KeyProfile(
            cuts: cuts, hotKeyShare: Int(load.hottestPercent) * Self.whole / 100,
            isSequential: pattern == .writesInOrder || pattern == .readsInOrder)
    }

    /// Returns the split keys that divide the shard's bytes in known shares, whether or not it has requests: the
    /// quantiles of its size report, or the eighths of a HASH shard.
    func bySize(_ size: ShardReport, _ load: ShardLoad?) -> [KeyProfile.Cut] {
        var points: [(key: Bytes?, below: Int)] = []
        if let bounds = virtualRanges {
            for part in 1..<8 {
                let count = bounds.count * part / 8
                points.append(
                    (boundary(bounds.lowerBound + count), count * Self.whole / max(1, bounds.count))
                )
            }
        } else {
            for mark in size.spread.marks { points.append((cut(near: mark.key), Int(mark.below))) }
            if let middle = size.middle { points.append((cut(near: middle), Self.whole / 2)) }
        }
        return points.compactMap { point -> KeyProfile.Cut? in
            guard let key = point.key else { return nil }
            let loadBelow = load?.spread.below(key).map { Int($0) } ?? point.below
            return KeyProfile.Cut(key: key, loadBelow: loadBelow, bytesBelow: point.below)
        }
    }

    /// Returns a key that halves the shard, for use when no request keys were sampled: the middle virtual range of a
    /// HASH shard, or else the median key by size if that key is too long to be sampled. Returns nil otherwise.
    func unsampledMiddle(_ size: ShardReport?) -> Bytes? {
        middleVirtualRange
            ?? size?.middle.flatMap { $0.count > ShardLoad.sampledKeyBytesMax ? $0 : nil }
    }

    /// Returns the split keys just before and just after the hottest key, where they are inside the
    /// shard. Their `bytesBelow` is not filled in.
    func aroundHottestKey(_ load: ShardLoad) -> [KeyProfile.Cut] {
        guard let hot = load.hottest else { return [] }
        let share = Int(load.hottestPercent) * Self.whole / 100
        // A key that spans a quantile is directly followed by a mark.
        let marks = load.spread.marks
        let next = marks.first { compareBytes($0.key, hot) > 0 }.map { Int($0.below) } ?? Self.whole
        let below = marks.first { $0.key == hot }.map { Int($0.below) } ?? max(0, next - share)
        var cuts: [KeyProfile.Cut] = []
        if let key = cut(near: hot), compareBytes(key, hot) <= 0 {
            cuts.append(KeyProfile.Cut(key: key, loadBelow: below, bytesBelow: 0))
        }
        if let key = cut(after: hot) {
            cuts.append(
                KeyProfile.Cut(key: key, loadBelow: min(next, below + share), bytesBelow: 0))
        }
        return cuts
    }

    private func cut(after key: Bytes) -> Bytes? {
        guard table.partitioning == .range else {
            return Self.virtualRange(of: key).flatMap { boundary($0 + 1) }
        }
        guard shard.range.contains(key) else { return nil }
        var rest = shard
        rest.range.start = key
        return ShardCuts(shard: rest, table: table).cut(near: key + [0])
    }

    /// Estimates the share of the shard's bytes below `cuts[index]`, in thousandths. Split keys between the same two
    /// quantiles (`marks`) are assumed to be evenly spaced, so that no range between two split keys is estimated as
    /// empty.
    private func bytesBelow(_ index: Int, of cuts: [KeyProfile.Cut], _ marks: [KeySpread.Mark])
        -> Int
    {
        let key = cuts[index].key
        if let bounds = virtualRanges, let range = Self.virtualRange(of: key) {
            return (range - bounds.lowerBound) * Self.whole / bounds.count
        }
        guard let next = marks.firstIndex(where: { compareBytes($0.key, key) >= 0 }) else {
            return marks.isEmpty ? cuts[index].loadBelow : Self.whole
        }
        let high = marks[next]
        let low = next > 0 ? marks[next - 1] : KeySpread.Mark(key: [], below: 0)
        let rank = cuts[...index].count { compareBytes($0.key, low.key) > 0 }
        let later = cuts[index...].count { compareBytes($0.key, high.key) < 0 }
        return Int(low.below) + (Int(high.below) - Int(low.below)) * rank / max(1, rank + later)
    }

    /// Returns the first key of the given virtual range as a split key, or nil if a split there would leave one half of
    /// the shard without a virtual range.
    private func boundary(_ range: Int) -> Bytes? {
        guard let bounds = virtualRanges, range > bounds.lowerBound, range < bounds.upperBound
        else { return nil }
        return [UInt8(range >> 8), UInt8(range & 0xFF)]
    }

    private static func virtualRange(of key: Bytes) -> Int? {
        key.count >= 2 ? Int(key[0]) << 8 | Int(key[1]) : nil
    }
}
