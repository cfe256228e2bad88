// Logs repeated connection refusals once a minute. A refused peer, such as one with a wrong clock,
// retries every second until the cause is fixed.

import KVBase

/// The connection refusals already logged.
struct RefusalLog {
    private struct Subject: Hashable {
        var host: String
        var reason: String
    }

    private struct Note {
        var reportedAt: Instant
        /// The identical refusals that were suppressed since then.
        var leftOut = 0
    }

    static let interval = Nanoseconds.seconds(60)
    /// Bounds the entries. The log's own rate limit handles a client that varies its errors.
    static let notesMax = 500

    private var notes: [Subject: Note] = [:]

    /// Counts a refusal. If it is due to be logged, returns the occurrences since the last log entry, including this
    /// one.
    mutating func take(_ reason: String, from host: String, at now: Instant) -> Int? {
        let subject = Subject(host: host, reason: reason)
        let known = notes[subject]
        if let known, now - known.reportedAt < Self.interval {
            notes[subject] = Note(reportedAt: known.reportedAt, leftOut: known.leftOut + 1)
            return nil
        }
        if notes.count >= Self.notesMax {
            notes = notes.filter { now - $0.value.reportedAt < Self.interval }
        }
        if notes.count < Self.notesMax { notes[subject] = Note(reportedAt: now) }
        return 1 + (known?.leftOut ?? 0)
    }
}
