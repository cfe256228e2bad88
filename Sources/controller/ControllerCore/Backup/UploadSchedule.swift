import KVBase

/// Chooses how often nodes upload changes to the data backup: at the configured interval, or every second while an
/// operation or a flush waits for them.
public struct UploadSchedule: Sendable {
    public static let intervalMin = Nanoseconds.seconds(1)
    /// The longest upload interval. It is well below the minute after which nodes move unsent changes to disk.
    static let intervalMax = Nanoseconds.seconds(30)
    /// How long nodes upload at the shortest interval after `flush()`. A restore plan waits equally long for its
    /// recovery point.
    private static let flushTime = Nanoseconds.seconds(10)

    /// The interval that nodes are to use now.
    private(set) var current = UploadSchedule.intervalMin
    private var flushUntil = Instant.origin
    private var isFlushRequested = false

    /// Switches to the shortest interval for `flushTime`, starting with the next `update`.
    mutating func flush() { isFlushRequested = true }

    /// Sets `current` to the shortest interval if `isAwaited` (something waits for the uploads) or a flush is in
    /// effect, and otherwise to `configured`. Returns whether the interval changed.
    mutating func update(configured: Nanoseconds, isAwaited: Bool, now: Instant) -> Bool {
        if isFlushRequested { flushUntil = now + Self.flushTime }
        isFlushRequested = false
        let before = current
        current = isAwaited || now < flushUntil ? Self.intervalMin : configured
        return current != before
    }
}
