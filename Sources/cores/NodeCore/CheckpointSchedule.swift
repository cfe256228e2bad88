// When the engines of a disk are made durable, so that its log can be shortened.

import KVBase

/// Every reason counts from the last checkpoint, whatever that was made for. Each checkpoint is a file of the LSM
/// engine, and a small one brings the next compaction as much nearer as a large one.
public struct CheckpointSchedule: Sendable {
    public static let interval = Nanoseconds.seconds(30)

    /// What the engines ask for.
    public enum Demand: Sendable {
        case nothing
        /// One after the interval, even if nothing was logged.
        case eventually
        case now
    }

    /// Of entries, since the last one began.
    private var loggedBytes = 0
    private var intervalEnd = Instant.origin
    public private(set) var isUnderWay = false

    public init() {}

    public mutating func didLog(bytes: Int) { loggedBytes += bytes }

    /// Whether one is to begin. An interval that ends without a reason for one is followed by the next.
    public mutating func look(at now: Instant, loggedBytesMax: Int, engines: Demand) -> Bool {
        guard !isUnderWay else { return false }
        if loggedBytes >= loggedBytesMax || engines == .now { return true }
        guard now >= intervalEnd else { return false }
        let isFirstLook = intervalEnd == .origin
        intervalEnd = now + Self.interval
        return !isFirstLook && (loggedBytes > 0 || engines == .eventually)
    }

    public mutating func begin(at now: Instant) {
        isUnderWay = true
        loggedBytes = 0
        intervalEnd = now + Self.interval
    }

    public mutating func end() { isUnderWay = false }
}
