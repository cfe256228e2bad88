// How much may wait for a log whose disk does not keep up.

import KVBase

/// Fixed bounds are many deadlines' work for a slow disk: it would write only requests that have timed out. So once
/// clients are about to give up, no more is let in than the disk was seen to write in a second.
public struct LogAllowance: Sendable {
    /// Just below the routers' default deadline.
    private static let lateAfter = Nanoseconds.seconds(4)
    private static let promptWithin = Nanoseconds.milliseconds(250)
    /// The limit ends so long after the last write that was not prompt.
    private static let kept = Nanoseconds.seconds(10)
    /// The time of a smaller write tells of the sync, not of bytes.
    private static let sampleBytesMin = 256 << 10
    private static let limitMin = 1 << 20

    /// The bytes of all entries so far.
    public private(set) var stagedBytes = 0
    private var writtenBytes = 0
    private var writtenAt = Instant.origin
    private var limit = limitMin
    private var limitedUntil = Instant.origin

    public init() {}

    /// `unstaged`: bytes that were let in already, and are on their way to the log.
    public func isUsedUp(unstaged: Int, at now: @autoclosure () -> Instant) -> Bool {
        stagedBytes - writtenBytes + unstaged >= limit && now() < limitedUntil
    }

    public mutating func didStage(bytes: Int) { stagedBytes += bytes }

    /// One write has made entries durable, up to where `stagedBytes` was `end`. The first of them was `submitted` then.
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
