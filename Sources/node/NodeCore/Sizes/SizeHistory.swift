import KVBase

/// Derives growth rates from successive sizes. It remembers only the items of the last `update`.
public struct SizeHistory<ID: Hashable & Sendable>: Sendable {
    private struct Sample: Sendable {
        var bytes: Int
        var time: Instant
    }

    /// A growth rate covers between one and two of these periods, as the other figures of `kvctl load who` do.
    private static var period: Nanoseconds { .seconds(60) }

    private var samples: [ID: (older: Sample, newer: Sample)] = [:]

    public init() {}

    /// Records the current sizes, and returns each item's growth in bytes per second, in the same order. The growth is
    /// nil for an item that the previous call did not include.
    public mutating func update(_ sizes: [(id: ID, bytes: Int)], now: Instant) -> [Int?] {
        let former = exchange(&samples, with: [:])
        return sizes.map { id, bytes in
            let current = Sample(bytes: bytes, time: now)
            var (older, newer) = former[id] ?? (current, current)
            if now - newer.time >= Self.period { (older, newer) = (newer, current) }
            samples[id] = (older, newer)
            let milliseconds = Int((now - older.time).count / 1_000_000)
            return milliseconds > 0 ? (bytes - older.bytes) * 1_000 / milliseconds : nil
        }
    }
}
