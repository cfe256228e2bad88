// How often the log of decisions tells of what keeps changing.

import KVBase

/// At once, then after ever longer pauses: what changes every few seconds must not push everything else out.
struct Pace: Sendable {
    private static let shortest = Nanoseconds.seconds(1)

    /// Between two times at most.
    let longest: Nanoseconds
    private var toldAt: Instant?
    private var pause = Nanoseconds.zero

    init(longest: Nanoseconds) { self.longest = longest }

    func allows(_ now: Instant) -> Bool { toldAt.map { now - $0 >= pause } ?? true }

    /// It is told of now.
    mutating func told(_ now: Instant) {
        let wasCalm = toldAt.map { now - $0 >= longest * 2 } ?? true
        pause = wasCalm ? Self.shortest : min(pause * 2, longest)
        toldAt = now
    }
}
