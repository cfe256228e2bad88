// How often nodes upload changes to the data backup.

import KVBase

/// Nodes upload at the configured interval, except while something waits for their changes.
public struct UploadSchedule: Sendable {
    public static let intervalMin = Nanoseconds.seconds(1)
    /// Well below the minute after which nodes move unsent changes to disk.
    static let intervalMax = Nanoseconds.seconds(30)
    /// As long as a restore plan waits for its recovery point.
    private static let flushTime = Nanoseconds.seconds(10)

    /// The interval that nodes are to use now.
    private(set) var current = UploadSchedule.intervalMin
    private var flushUntil = Instant.origin
    private var isFlushRequested = false

    /// Takes effect with the next `update`.
    mutating func flush() { isFlushRequested = true }

    /// Returns whether `current` changed.
    mutating func update(configured: Nanoseconds, isAwaited: Bool, now: Instant) -> Bool {
        if isFlushRequested { flushUntil = now + Self.flushTime }
        isFlushRequested = false
        let before = current
        current = isAwaited || now < flushUntil ? Self.intervalMin : configured
        return current != before
    }
}
