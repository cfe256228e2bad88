import KVBase

/// Schedules a node's periodic tick. Waking a thread costs more than an empty tick, so an idle node sleeps until work
/// is due.
public struct TickSchedule: Sendable {
    /// The longest time between ticks. It bounds the delay in noticing what causes no event, such as a slow disk.
    public static let pauseMax = Nanoseconds.milliseconds(50)

    /// The shortest time between the starts of two ticks, and thus the rate of work that takes one step per tick.
    private let pauseMin: Nanoseconds
    private var began = Instant.origin
    /// When the next tick is due. It is `.origin` before the first tick, and during a tick, so that `hurry` has no
    /// effect until `end` schedules the next one.
    private var next = Instant.origin

    public init(pauseMin: Nanoseconds) { self.pauseMin = pauseMin }

    public mutating func begin(at now: Instant) { (began, next) = (now, .origin) }

    /// Ends a tick, and returns when the next one is due. `work` is the earliest time at which there is something to do.
    public mutating func end(work: Instant) -> Instant {
        next = max(began + pauseMin, min(work, began + Self.pauseMax))
        return next
    }

    /// Moves the next tick forward for work that is due at `work`. Returns the tick's new time, or nil if it is
    /// unchanged.
    public mutating func hurry(for work: Instant) -> Instant? {
        max(work, began + pauseMin) < next ? end(work: work) : nil
    }
}
