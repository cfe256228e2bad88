// Requests and records of a simulated fleet, by shard and key, so that what leaders report follows the shards wherever
// they go and however they are cut.

import KVBase
import ShardCore

/// Factors by which a forecast scales requests or records, in thousandths (1,000 is no change), for all tables or for
/// single ones.
struct Growth: Hashable, Sendable {
    static let none: UInt64 = 1_000

    var all = Self.none
    /// The factors of single tables, which override `all`. Its iteration order is never used.
    var tables: [TableID: UInt64] = [:]

    func of(_ amount: UInt64, in table: TableID) -> UInt64 {
        let (product, overflow) = amount.multipliedReportingOverflow(by: tables[table] ?? all)
        return overflow ? .max / Self.none : product / Self.none
    }
}

/// An amount of requests or bytes in a shard, and how it is spread over the shard's keys.
struct Weight: Sendable {
    var amount: UInt64 = 0
    /// The distribution of `amount` over the keys. If it is empty and `isKnown` is true, the amount is spread evenly
    /// across the shard's range.
    var spread = KeySpread()
    var isKnown = false

    init() {}

    /// Creates a weight. If `spread` is empty, `middle`, the key below which half of `amount` lies, gives the
    /// distribution.
    init(_ amount: UInt64, _ spread: KeySpread, middle: Bytes?) {
        self.amount = amount
        self.spread = spread
        isKnown = !spread.marks.isEmpty || middle != nil
        if spread.marks.isEmpty, let middle {
            self.spread = KeySpread([.init(key: middle, below: UInt16(KeySpread.whole / 2))])
        }
    }

    /// Splits the weight at `key`: keeps the part below it, and returns the part from `key` on.
    mutating func cut(at key: Bytes) -> Weight {
        let below = spread.below(key) ?? KeySpread.whole / 2
        let above = KeySpread.whole - below
        var upper = self
        upper.amount = amount.share(above)
        amount -= upper.amount
        let marks = spread.marks
        spread = KeySpread(
            marks.filter { compareBytes($0.key, key) < 0 }.map {
                .init(key: $0.key, below: Self.part(UInt64($0.below), of: below))
            })
        upper.spread = KeySpread(
            marks.filter { compareBytes($0.key, key) > 0 }.map {
                .init(
                    key: $0.key,
                    below: Self.part(UInt64($0.below) - min(below, UInt64($0.below)), of: above))
            })
        return upper
    }

    /// Merges in `upper`, the weight of the adjacent shard that begins at `key`.
    mutating func join(_ upper: Weight, at key: Bytes) {
        let total = amount + upper.amount
        guard total > 0 else { return }
        let below = KeySpread.whole.share(amount, of: total)
        let lower = spread.marks.map {
            KeySpread.Mark(key: $0.key, below: UInt16(below.share(UInt64($0.below))))
        }
        let higher = upper.spread.marks.map {
            KeySpread.Mark(
                key: $0.key,
                below: UInt16(below + (KeySpread.whole - below).share(UInt64($0.below))))
        }
        spread = KeySpread(lower + [.init(key: key, below: UInt16(below))] + higher)
        amount = total
        isKnown = isKnown && upper.isKnown
    }

    private static func part(_ part: UInt64, of whole: UInt64) -> UInt16 {
        UInt16(whole == 0 ? 0 : KeySpread.whole.share(min(part, whole), of: whole))
    }

    /// Returns a key in `range` below which roughly half of `amount` lies, or nil if none is known.
    func middle(in range: KeyRange) -> Bytes? {
        guard isKnown, amount > 0 else { return nil }
        let half = KeySpread.whole / 2
        func distance(_ mark: KeySpread.Mark) -> UInt64 {
            max(UInt64(mark.below), half) - min(UInt64(mark.below), half)
        }
        let nearest = spread.marks.min { distance($0) < distance($1) }
        if let nearest, distance(nearest) <= KeySpread.whole / 8 { return nearest.key }
        let low = spread.marks.last { UInt64($0.below) <= half }?.key ?? range.start
        // Above the greatest key there is nothing.
        guard let high = spread.marks.first(where: { UInt64($0.below) > half })?.key ?? range.end
        else { return nil }
        return Keys.between(low, high)
    }
}

/// The simulated requests to a shard, and the data that it stores.
struct ShardDemand: Sendable {
    var table: TableID
    /// The requests per second, and their distribution over the keys. `reads` is the share of reads, in thousandths.
    var requests = Weight()
    var reads: UInt64 = 0
    /// The CPU cost of the requests. It is distributed over the keys in the same way as `requests`.
    var cost = LoadCost.zero
    /// The key with the largest share of the requests. `hottestPercent` is that share in percent, or 0 if none is
    /// known.
    var hottest: Bytes = []
    var hottestPercent: UInt64 = 0
    var data = Weight()
    var records: UInt64 = 0

    init(table: TableID) { self.table = table }

    mutating func cut(at key: Bytes) -> ShardDemand {
        var upper = self
        let before = (requests: requests.amount, bytes: data.amount)
        cost = cost.share(requests.spread.below(key) ?? KeySpread.whole / 2)
        upper.cost -= cost
        upper.requests = requests.cut(at: key)
        upper.data = data.cut(at: key)
        upper.records = before.bytes == 0 ? 0 : records.share(upper.data.amount, of: before.bytes)
        records -= upper.records
        let hot = before.requests * hottestPercent
        func percent(_ part: UInt64) -> UInt64 { part == 0 ? 0 : min(100, hot / part) }
        if compareBytes(hottest, key) < 0 {
            hottestPercent = percent(requests.amount)
            upper.hottestPercent = 0
        } else {
            upper.hottestPercent = percent(upper.requests.amount)
            hottestPercent = 0
        }
        return upper
    }

    mutating func join(_ upper: ShardDemand, at key: Bytes) {
        let total = requests.amount + upper.requests.amount
        var hot = requests.amount * hottestPercent
        if upper.requests.amount * upper.hottestPercent > hot {
            hot = upper.requests.amount * upper.hottestPercent
            hottest = upper.hottest
        }
        hottestPercent = total == 0 ? 0 : hot / total
        let read = requests.amount * reads + upper.requests.amount * upper.reads
        reads = total == 0 ? reads : read / total
        requests.join(upper.requests, at: key)
        data.join(upper.data, at: key)
        records += upper.records
        cost += upper.cost
    }

    /// Returns the load as the shard's leader would report it.
    func load(of shard: Shard, _ growth: Growth) -> ShardLoad {
        let amount = growth.of(requests.amount, in: table)
        let read = amount * reads / 1_000
        // No split point can halve the load if one key takes most of it.
        let isParted = hottestPercent <= 50
        return ShardLoad(
            shard: shard.id, epoch: shard.epoch, reads: UInt32(clamping: read),
            writes: UInt32(clamping: amount - read),
            median: isParted ? requests.middle(in: shard.range) : nil,
            hottest: hottestPercent >= 10 ? hottest : nil,
            hottestPercent: hottestPercent >= 10 ? UInt8(clamping: hottestPercent) : 0,
            spread: requests.spread,
            cost: LoadCost(
                leader: UInt32(clamping: growth.of(UInt64(cost.leader), in: table)),
                follower: UInt32(clamping: growth.of(UInt64(cost.follower), in: table))))
    }

    func size(of shard: Shard, _ growth: Growth) -> ShardReport {
        ShardReport(
            shard: shard.id, epoch: shard.epoch, bytes: growth.of(data.amount, in: table),
            records: growth.of(records, in: table), middle: data.middle(in: shard.range),
            spread: data.spread)
    }
}

enum Keys {
    /// A short key above `low` and below `high`, about in the middle; nil where there is none.
    static func between(_ low: Bytes, _ high: Bytes) -> Bytes? {
        func isBetween(_ key: Bytes) -> Bool {
            compareBytes(key, low) > 0 && compareBytes(key, high) < 0
        }
        // Half the sum of both, as fractions with 256 as the base and one digit more than they have.
        let count = max(low.count, high.count) + 1
        func digit(_ key: Bytes, _ index: Int) -> Int { index < key.count ? Int(key[index]) : 0 }
        var sum = (0..<count).map { digit(low, $0) + digit(high, $0) }
        var carry = 0
        for index in sum.indices.reversed() {
            sum[index] += carry
            carry = sum[index] >> 8
            sum[index] &= 0xFF
        }
        var middle: Bytes = []
        for value in sum {
            middle.append(UInt8((carry << 8 | value) >> 1))
            carry = value & 1
        }
        // Use the fewest bytes that distinguish it from both bounds.
        return (1...count).lazy.map { Bytes(middle.prefix($0)) }.first(where: isBetween)
    }
}
