// Distinguishes a load that comes and goes from one that has changed.

import KVBase

/// Counts swings: rises or falls by a factor of 1.5 or more, against the direction of the last one.
struct BurstDetector: Sendable {
    /// Swings are forgotten after three times their longest interval, within these bounds. The
    /// limit matters because an import before a steady load looks like a burst at first.
    private static let memory = Nanoseconds.seconds(30)...Nanoseconds.seconds(90)

    /// The peak while rising, the trough while falling.
    private var extreme: Int? = 0
    private var isRising = false
    private var swings = 0
    private var lastSwing = Instant.origin
    private var longestInterval = Nanoseconds.zero

    /// Whether the load is bursty. One that has only started and stopped is not.
    var isBursty: Bool { swings >= 3 }

    mutating func observe(_ report: Load, now: Instant) {
        let expected = isBursty ? longestInterval * 3 : Self.memory.upperBound
        if now - lastSwing > min(max(expected, Self.memory.lowerBound), Self.memory.upperBound) {
            forgetSwings()
        }
        let cost = report.leader
        let (low, high) = (min(cost, extreme ?? cost), max(cost, extreme ?? cost))
        if cost == (isRising ? high : low) {
            extreme = cost
        } else if high * 2 > low * 3 {
            isRising.toggle()
            extreme = cost
            if swings > 0 { longestInterval = max(longestInterval, now - lastSwing) }
            swings += 1
            lastSwing = now
        }
    }

    mutating func forgetSwings() { (swings, longestInterval) = (0, .zero) }

    /// Keeps the next report from counting as a swing, because it will differ after a shard has moved.
    mutating func rebase() { extreme = nil }
}
