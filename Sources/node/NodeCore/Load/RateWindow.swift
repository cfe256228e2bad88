// Rates over the last ten seconds, from the counts of two consecutive windows.

import KVBase
import ShardCore

/// A count in the current window and in the previous one.
struct WindowCounter: Sendable {
    private var total: UInt64
    private var atTurn: UInt64
    private(set) var previous: UInt64 = 0

    /// Starts from a cumulative count that belongs to neither window.
    init(total: UInt64 = 0) { (self.total, atTurn) = (total, total) }

    /// The count in the current window. It is clamped at 0, because a group's counter may lag behind the shard's
    /// counter that was subtracted from it.
    var current: UInt64 { total - min(atTurn, total) }
    var isIdle: Bool { total == atTurn && previous == 0 }

    mutating func add(_ count: UInt64) { total &+= count }
    mutating func raise(to total: UInt64) { self.total = max(self.total, total) }

    /// Starts a new window.
    mutating func turn() {
        previous = current
        atTurn = total
    }

    mutating func subtract(_ other: WindowCounter) {
        atTurn += other.current
        previous -= min(other.previous, previous)
    }

    mutating func merge(_ other: WindowCounter) {
        total += other.current
        previous += other.previous
    }

    /// Removes the fraction `part / whole` of both windows' counts, and returns it as a new counter.
    mutating func split(_ part: UInt64, of whole: UInt64) -> WindowCounter {
        var removed = WindowCounter()
        removed.total = current.share(part, of: whole)
        removed.previous = previous.share(part, of: whole)
        total -= removed.total
        previous -= removed.previous
        return removed
    }
}

/// Computes rates over the last ten seconds, from the current window and the overlapping part of the previous one. A
/// change in the rate therefore shows in full after 10 to 20 s.
struct RateWindow: Sendable {
    static let length = Nanoseconds.seconds(10)
    /// The shortest time over which a rate is computed. Otherwise requests queued during a handover would dominate it.
    private static let shortest = Nanoseconds.milliseconds(250)

    private var start: Instant
    private(set) var previousLength = length

    init(now: Instant) { start = now }

    func isOver(at now: Instant) -> Bool { now - start >= Self.length }

    /// Starts a new window.
    mutating func turn(at now: Instant) { (previousLength, start) = (now - start, now) }

    /// The part of the previous window that lies within the last ten seconds.
    func overlap(at now: Instant) -> Nanoseconds {
        min(Self.length - (now - start), previousLength)
    }

    /// Returns the count per second. If counting began only at `since`, the rate covers the time from then on.
    func rate(_ counter: WindowCounter, since: Instant? = nil, _ now: Instant) -> UInt64 {
        guard !counter.isIdle else { return 0 }
        let elapsed = now - start
        guard let since else {
            let count =
                counter.current
                + counter.previous.share(overlap(at: now).count, of: previousLength.count)
            return Self.perSecond(count, in: max(elapsed, Self.length))
        }
        let age = now - since
        // Only part of the previous window was counted, and only part of that lies in the last ten seconds.
        let before = min(age - elapsed, previousLength)
        let part = min(Self.length - elapsed, before)
        let count =
            counter.current
            + (before == .zero ? 0 : counter.previous.share(part.count, of: before.count))
        let length = age < Self.length ? max(age, Self.shortest) : max(elapsed, Self.length)
        return Self.perSecond(count, in: length)
    }

    /// Returns `count` per second over `time`. It uses 128-bit arithmetic, because bytes times nanoseconds can exceed
    /// 64 bits.
    private static func perSecond(_ count: UInt64, in time: Nanoseconds) -> UInt64 {
        time.count.dividingFullWidth(count.multipliedFullWidth(by: 1_000_000_000)).quotient
    }

}
