// The time that log entries carry from format version 8, and how a leader chooses it.

import KVBase

/// The time against which a log entry checks expiry. Unlike the entry's sequencers, it can be set back.
public struct EntryTime: Hashable, Sendable {
    /// The most by which a shard that moves in can put the group time ahead of its entry's time, in milliseconds. It is
    /// the supported difference between the times of two leaders.
    static let leadMax: UInt64 = 500

    public var time: Timestamp
    /// Whether the entry sets the group time even if that goes back. Other entries can only raise it.
    public var isCorrection: Bool

    public init(_ time: Timestamp, isCorrection: Bool = false) {
        (self.time, self.isCorrection) = (time, isCorrection)
    }

    /// Returns the group time that the entry leaves, if it was `before` until then.
    public func groupTime(after before: Timestamp) -> Timestamp {
        isCorrection ? time : max(before, time)
    }

    /// Whether `time` is so far ahead of `clock` that moves and differences between leaders cannot explain it.
    public static func needsCorrection(_ time: Timestamp, clock: Timestamp) -> Bool {
        time > clock + 2 * leadMax
    }
}

/// Chooses the time of a leader's entries.
public struct EntryClock: Sendable {
    /// How long a new leader makes no correction. After that, all of its clock readings date from its own term, so
    /// none is from before a pause of its machine.
    static let correctionDelay = Nanoseconds.seconds(3)

    /// The time of this turn's entries and programs; nil while entries carry none.
    public private(set) var current: EntryTime?
    private var leadsSince = Instant.distantFuture

    public init() {}

    public mutating func didBecomeLeader(at now: Instant) { (current, leadsSince) = (nil, now) }

    /// Begins a turn. `clock` is the cluster time, `group` the group time as applied. `isEstablished` says whether a
    /// majority has confirmed the cluster time, and is evaluated only before a correction.
    public mutating func advance(
        to clock: Timestamp, group: Timestamp, now: Instant, isEstablished: () -> Bool
    ) {
        // A program may have seen the time of an earlier turn that logged nothing.
        let latest = max(current?.time ?? clock, clock)
        let isCorrection =
            EntryTime.needsCorrection(max(latest, group), clock: clock)
            && now - leadsSince >= Self.correctionDelay && isEstablished()
        current = EntryTime(isCorrection ? clock : latest, isCorrection: isCorrection)
    }
}
