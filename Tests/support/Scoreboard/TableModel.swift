// A table's records, and the streams of requests to them.

import KVBase
import ShardCore

struct Stream {
    /// The average, if the workload comes in bursts.
    var requests: Requests
    var keys: KeyDistribution
}

struct TableModel {
    private static let keyBytes = 5
    static let allKeys = 0..<1 << (8 * keyBytes)

    var name = "t"
    var partitioning = Partitioning.range
    /// At the start. A HASH table's keys are numbered in the order of their virtual ranges.
    var records: Int
    var recordBytes = 128
    var streams: [Stream] = []
    /// False for a table that the settings keep in one group.
    var isDivisible = true
    /// The share of the keys that have a record. It rises in a table that grows everywhere.
    var density = (start: 1.0, perSecond: 0.0)

    var isAppendedTo: Bool {
        streams.contains { if case .appending = $0.keys { true } else { false } }
    }

    /// Adds a stream, by default uniform over the initial records.
    func serving(_ requests: Requests, _ keys: KeyDistribution? = nil) -> TableModel {
        var table = self
        table.streams.append(Stream(requests: requests, keys: keys ?? .uniform(0..<records)))
        return table
    }

    func requests(in keys: Range<Int>, at second: Int) -> Requests {
        streams.reduce(Requests()) { $0 + $1.requests * $1.keys.share(of: keys, at: second) }
    }

    /// The keys of `range` that exist.
    func stored(in range: Range<Int>, at second: Int) -> Range<Int> {
        let end = streams.reduce(records) { max($0, $1.keys.window(at: second).upperBound) }
        return range.clamped(to: 0..<end)
    }

    func recordCount(in range: Range<Int>, at second: Int) -> Int {
        let share = density.start + density.perSecond * Double(second)
        return Int(Double(stored(in: range, at: second).count) * share)
    }

    /// The routed key in a RANGE table.
    static func encode(_ key: Int) -> Bytes {
        (1...keyBytes).map { UInt8(truncatingIfNeeded: key >> (8 * (keyBytes - $0))) }
    }

    func keys(in range: KeyRange) -> Range<Int> {
        firstKey(from: range.start)..<(range.end.map(firstKey) ?? Self.allKeys.upperBound)
    }

    func firstKey(from bound: Bytes) -> Int {
        func number(digits: Int) -> Int {
            (0..<digits).reduce(0) { $0 << 8 | ($1 < bound.count ? Int(bound[$1]) : 0) }
        }
        if case .hash(let ranges, _) = partitioning {
            return number(digits: 2) * records / Int(ranges)
        }
        return number(digits: Self.keyBytes) + (bound.count > Self.keyBytes ? 1 : 0)
    }

    func size(of shard: Shard, at second: Int) -> ShardReport {
        let keys = stored(in: keys(in: shard.range), at: second)
        let count = recordCount(in: keys, at: second)
        var size = ShardReport(
            shard: shard.id, epoch: shard.epoch, bytes: UInt64(count * recordBytes),
            records: UInt64(count))
        guard partitioning == .range, keys.count > 1 else { return size }
        size.middle = Self.encode(keys.lowerBound + keys.count / 2)
        let offsets = (1...3).map { min(keys.count - 1, (keys.count * $0 + 3) / 4) }
        size.spread = KeySpread(
            offsets.map { (Self.encode(keys.lowerBound + $0), UInt64($0)) },
            greatest: Self.encode(keys.upperBound - 1), own: 1, of: UInt64(keys.count))
        return size
    }
}
