// Logs repeated connection refusals once a minute. A refused peer, such as one with a wrong clock,
// retries every second until the cause is fixed.

import KVBase

/// Remembers which connection refusals were logged, so that each pair of host and reason is logged at most once per
/// `interval`.
struct RefusalLog {
    private struct Subject: Hashable {
        var host: String
        var reason: String
    }

    private struct Entry {
        var reportedAt: Instant
        /// The number of identical refusals that were not logged since `reportedAt`.
        var suppressed = 0
    }

    static let interval = Nanoseconds.seconds(60)
    /// The most pairs of host and reason that are remembered. The log's own rate limit handles a client that varies its
    /// errors.
    static let entriesMax = 500

    private var entries: [Subject: Entry] = [:]

    /// Counts a refusal. If it is due to be logged, returns the number of occurrences since the last log entry,
    /// including this one; otherwise nil.
    mutating func record(_ reason: String, from host: String, at now: Instant) -> Int? {
        let subject = Subject(host: host, reason: reason)
        let known = entries[subject]
        if let known, now - known.reportedAt < Self.interval {
            entries[subject] = Entry(reportedAt: known.reportedAt, suppressed: known.suppressed + 1)
            return nil
        }
        if entries.count >= Self.entriesMax {
            entries = entries.filter { now - $0.value.reportedAt < Self.interval }
        }
        if entries.count < Self.entriesMax { entries[subject] = Entry(reportedAt: now) }
        return 1 + (known?.suppressed ?? 0)
    }
}
