// When a node looks after what no event brings about.

import KVBase

/// To wake a thread costs more than a tick that finds nothing, so a node at rest sleeps until something is due.
public struct TickSchedule: Sendable {
    /// It bounds the delay in noticing what causes no event, such as a disk that has become slow.
    public static let pauseMax = Nanoseconds.milliseconds(50)

    /// From the beginning of one tick to that of the next: it is also the pace of work that takes a step in each.
    private let pauseMin: Nanoseconds
    private var began = Instant.origin
    /// The origin before the first one has ended, and while one is under way: its end takes all work into account.
    private var next = Instant.origin

    public init(pauseMin: Nanoseconds) { self.pauseMin = pauseMin }

    public mutating func begin(at now: Instant) { (began, next) = (now, .origin) }

    /// Returns when the next one is due. `work`: when there is something to do.
    public mutating func end(work: Instant) -> Instant {
        next = max(began + pauseMin, min(work, began + Self.pauseMax))
        return next
    }

    /// Between two ticks something has become due at `work`. Returns the time of the next one, if that is earlier now.
    public mutating func hurry(for work: Instant) -> Instant? {
        max(work, began + pauseMin) < next ? end(work: work) : nil
    }
}
