import KVBase

/// Detects a bursty load by counting swings: rises or falls by a factor above 1.5 that reverse the previous direction.
struct BurstDetector: Sendable {
    /// Bounds on how long swings are remembered, which is otherwise three times the longest interval between them. The
    /// upper bound matters because an import followed by a steady load looks like a burst at first.
    private static let memory = Nanoseconds.seconds(30)...Nanoseconds.seconds(90)

    /// The highest leader cost of the current rise, or the lowest of the current fall; nil after `rebase`.
    private var extreme: Int? = 0
    private var isRising = false
    private var swings = 0
    private var lastSwing = Instant.origin
    private var longestInterval = Nanoseconds.zero

    /// Whether the load is bursty, which takes at least three swings. A load that has only started and then stopped
    /// once is not bursty.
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

    /// Prevents the next load report from counting as a swing. Call it after a shard has moved, since the move itself
    /// changes the load.
    mutating func rebase() { extreme = nil }
}
