// Whether a follower's lag is growing.

import KVBase

/// Compares samples that are taken when the follower has just received entries. Between those moments every lag grows.
struct LagTrend: Hashable, Sendable {
    /// Long enough for the difference to exceed the entries in flight.
    private static let interval = Nanoseconds.seconds(3)

    private(set) var isGrowing = false
    private var sampledEntries: UInt64 = 0
    private var sampledAt: Instant?

    mutating func add(_ entries: UInt64, now: Instant) {
        if let sampledAt {
            guard now - sampledAt >= Self.interval else { return }
            isGrowing = entries > sampledEntries
        }
        (sampledEntries, sampledAt) = (entries, now)
    }
}
