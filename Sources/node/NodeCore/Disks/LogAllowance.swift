import KVBase

/// Limits the writes that wait for a slow disk's log, which would otherwise write only requests that have timed out. Once
/// clients are about to give up, it admits no more than the disk was seen to write in a second.
public struct LogAllowance: Sendable {
    /// A log write that takes this long turns the limit on. It is just below the routers' default deadline.
    private static let lateAfter = Nanoseconds.seconds(4)
    private static let promptWithin = Nanoseconds.milliseconds(250)
    /// The limit ends this long after the last slow write.
    private static let kept = Nanoseconds.seconds(10)
    /// A smaller write is not used to measure throughput, because the sync dominates its time.
    private static let sampleBytesMin = 256 << 10
    private static let limitMin = 1 << 20

    /// The bytes of all entries so far.
    public private(set) var stagedBytes = 0
    private var writtenBytes = 0
    private var writtenAt = Instant.origin
    private var limit = limitMin
    private var limitedUntil = Instant.origin

    public init() {}

    /// Whether no further write may be admitted. `unstaged` counts bytes that are admitted but not yet in the log.
    public func isUsedUp(unstaged: Int, at now: @autoclosure () -> Instant) -> Bool {
        stagedBytes - writtenBytes + unstaged >= limit && now() < limitedUntil
    }

    public mutating func didStage(bytes: Int) { stagedBytes += bytes }

    /// Records that the log is durable up to the `stagedBytes` value `end`. `submitted` is when this write was
    /// requested.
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
