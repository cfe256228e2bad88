// Whether a follower's lag is growing or shrinking.

import KVBase

/// Compares samples that are taken when the follower has just received entries. Between those moments every lag grows.
struct LagTrend: Hashable, Sendable {
    /// Long enough for the difference to exceed the entries in flight.
    private static let interval = Nanoseconds.seconds(3)

    private(set) var isGrowing = false
    /// At a pace that would end the lag within five minutes.
    private(set) var isShrinking = false
    private var sampledEntries: UInt64 = 0
    private var sampledAt: Instant?

    mutating func add(_ entries: UInt64, now: Instant) {
        if let sampledAt {
            guard now - sampledAt >= Self.interval else { return }
            isGrowing = entries > sampledEntries
            isShrinking = entries + max(1, sampledEntries / 100) <= sampledEntries
        }
        (sampledEntries, sampledAt) = (entries, now)
    }
}
