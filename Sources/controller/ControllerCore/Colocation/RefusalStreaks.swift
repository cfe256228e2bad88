import KVBase

/// Tells transactions that keep failing for spanning groups from stray ones, for each pair of tables.
struct RefusalStreaks: Sendable {
    /// A streak counts once it has this many refusals, each at least `spacing` after the one before. The spacing makes
    /// one burst, seen by several routers or on several shards, count once.
    private static let length = 3
    private static let spacing = Nanoseconds.milliseconds(900)
    /// A streak ends after this time without a refusal. It outlasts the pause of a nightly job.
    private static let memory = Nanoseconds.seconds(25 * 3_600)
    private static let pairsMax = 4_096

    /// For look-up only.
    private var streaks: [[TableID]: (count: Int, last: Instant)] = [:]

    /// Records a refused transaction on `tables`, which are in order of ID. Returns whether such refusals continue.
    mutating func record(_ tables: [TableID], now: Instant) -> Bool {
        if streaks.count >= Self.pairsMax, streaks[tables] == nil { streaks = [:] }
        var streak = (count: 1, last: now)
        if let known = streaks[tables], now - known.last < Self.memory {
            streak = now - known.last < Self.spacing ? known : (known.count + 1, now)
        }
        streaks[tables] = streak
        return streak.count >= Self.length
    }

    /// Starts the streak again, so that its tables are not examined at every refusal.
    mutating func restart(_ tables: [TableID]) { streaks[tables] = nil }
}
