// Limits how often a check runs whose cost grows with the cluster.

import KVBase

public struct CachedCheck<Value: Sendable>: Sendable {
    /// Up to this many items are visited for every report, so small clusters never show an old result.
    private static var itemsUncached: Int { 5_000 }
    /// Beyond that, the average rate at which items are visited.
    private static var itemsPerSecond: Int { 20_000 }

    private var cached: (value: Value, at: Instant)?

    public init() {}

    /// `items`: how many records `compute` visits.
    public mutating func value(items: Int, now: Instant, compute: () -> Value) -> Value {
        let lifetime = Nanoseconds.milliseconds(UInt64(items * 1_000 / Self.itemsPerSecond))
        if items > Self.itemsUncached, let cached, now - cached.at < lifetime {
            return cached.value
        }
        let value = compute()
        cached = (value, now)
        return value
    }
}
