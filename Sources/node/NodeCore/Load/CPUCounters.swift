import KVBase

/// Cumulative CPU times for a bounded number of keys. A key's counter never decreases while it exists. The time of keys without
/// a counter goes to `other`.
public struct CPUCounters<Key: Hashable & Comparable & Sendable>: Sendable {
    private struct Counter {
        var total: UInt64 = 0
        var recent: UInt64 = 0

        mutating func add(_ time: UInt64) { (total, recent) = (total &+ time, recent &+ time) }
    }

    private let countMax: Int
    private var counters: [Key: Counter] = [:]
    private var overflow = Counter()

    public init(countMax: Int = 64) { self.countMax = countMax }

    public var other: Nanoseconds { Nanoseconds(overflow.total) }

    /// The counters in the order of their keys.
    public var totals: [(key: Key, time: Nanoseconds)] {
        counters.sorted { $0.key < $1.key }.map { ($0.key, Nanoseconds($0.value.total)) }
    }

    public mutating func add(_ time: Nanoseconds, to key: Key) {
        guard counters.count < countMax || counters.keys.contains(key) else {
            return overflow.add(time.count)
        }
        counters[key, default: Counter()].add(time.count)
    }

    /// Ends a measurement period. To make room for busier keys, removes up to a quarter of `countMax` counters: those
    /// that grew least in the period, provided that they grew less than `other`.
    public mutating func turn() {
        let cheapest = counters.sorted { ($0.value.recent, $0.key) < ($1.value.recent, $1.key) }
        for (key, counter) in cheapest.prefix(countMax / 4) where counter.recent < overflow.recent {
            counters[key] = nil
        }
        counters = counters.mapValues { Counter(total: $0.total) }
        overflow.recent = 0
    }
}
