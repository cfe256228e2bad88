import KVBase

/// Tracks whether a follower's lag grows or shrinks. It is sampled just after the follower received
/// entries, since every lag grows in between.
struct LagTrend: Hashable, Sendable {
    /// The time between samples. It is long enough for a change to exceed the entries in flight.
    private static let interval = Nanoseconds.seconds(3)

    private(set) var isGrowing = false
    /// Whether the lag shrinks fast enough to end within five minutes.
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
