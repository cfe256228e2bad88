import KVBase

/// Tracks whether a follower's lag grows or shrinks. It is sampled just after the follower received
/// entries, since every lag grows in between.
struct LagTrend: Hashable, Sendable {
    /// The minimum time between two samples of the lag. It is long enough for a real change to exceed the noise from
    /// entries in flight.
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
