import KVBase

/// Limits the bytes of writes that wait for a slow disk's log, which would otherwise write only requests that have
/// already timed out. Once a log write takes almost as long as clients wait, the backlog is limited to what the disk
/// was seen to write in a second.
public struct LogAllowance: Sendable {
    /// A log write that takes this long turns the limit on. It is just below the routers' default deadline.
    private static let lateAfter = Nanoseconds.seconds(4)
    private static let promptWithin = Nanoseconds.milliseconds(250)
    /// The limit ends this long after the last slow write.
    private static let kept = Nanoseconds.seconds(10)
    /// A smaller write is not used to measure throughput, because the sync dominates its time.
    private static let sampleBytesMin = 256 << 10
    private static let limitMin = 1 << 20

    /// The total bytes of all entries submitted to the log so far, including entries that are not durable yet.
    public private(set) var stagedBytes = 0
    private var writtenBytes = 0
    private var writtenAt = Instant.origin
    private var limit = limitMin
    private var limitedUntil = Instant.origin

    public init() {}

    /// Whether the backlog of log writes has reached the limit, so that no further write may be admitted. Always false
    /// unless the disk was recently slow. `unstaged` is the bytes that are admitted but not yet submitted to the log.
    public func isUsedUp(unstaged: Int, at now: @autoclosure () -> Instant) -> Bool {
        stagedBytes - writtenBytes + unstaged >= limit && now() < limitedUntil
    }

    public mutating func didStage(bytes: Int) { stagedBytes += bytes }

    /// Records that a log write has finished, and uses its duration to update the limit and turn it on. `end` is the
    /// value of `stagedBytes` up to which the log is now durable, and `submitted` is when the write was requested.
    public mutating func didWrite(upTo end: Int, submitted: Instant, at now: Instant) {
        let (bytes, took) = (end - writtenBytes, now - max(submitted, writtenAt))
        (writtenBytes, writtenAt) = (end, now)
        guard bytes >= Self.sampleBytesMin else { return }
        limit = max(Self.limitMin, bytes * 1_000 / max(1, Int(took.count / 1_000_000)))
        if now - submitted >= (now < limitedUntil ? Self.promptWithin : Self.lateAfter) {
            limitedUntil = now + Self.kept
        }
    }
}
