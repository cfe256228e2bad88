import KVBase

/// Rate-limits a recurring log entry with growing pauses, so that it cannot flood the log.
struct LogThrottle: Sendable {
    private static let shortest = Nanoseconds.seconds(1)

    /// The longest pause between two entries.
    let longest: Nanoseconds
    private var reportedAt: Instant?
    private var pause = Nanoseconds.zero

    init(longest: Nanoseconds) { self.longest = longest }

    func allows(_ now: Instant) -> Bool { reportedAt.map { now - $0 >= pause } ?? true }

    /// Records that the entry was logged now, and doubles the pause before the next one, up to `longest`. After a long
    /// quiet time, the pause starts again at one second.
    mutating func recordEntry(_ now: Instant) {
        let wasCalm = reportedAt.map { now - $0 >= longest * 2 } ?? true
        pause = wasCalm ? Self.shortest : min(pause * 2, longest)
        reportedAt = now
    }
}
