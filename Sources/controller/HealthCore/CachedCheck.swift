// Limits how often a check runs whose cost grows with the cluster.

import KVBase

public struct CachedCheck<Value: Sendable>: Sendable {
    /// A check that visits at most this many items runs for every report, so small clusters never show an old result.
    private static var itemsUncached: Int { 5_000 }
    /// The most items per second that a check above `itemsUncached` may visit on average. It determines how long the
    /// result is cached.
    private static var itemsPerSecond: Int { 20_000 }

    private var cached: (value: Value, at: Instant)?

    public init() {}

    /// Returns the check's result, from the cache if that is recent enough. `items` is the number
    /// of records that `compute` visits.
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
