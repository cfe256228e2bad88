// Divides the sweep of unused pages into steps that are short enough for the event loop.

import KVBase

/// The position of the sweep that deletes unused collection pages, and the budget of its current step. A round visits
/// the shards in the order of their IDs, and each shard in the order of its routed keys.
public struct PageSweepProgress: Sendable {
    /// The most seeks in one step.
    static let seeksMax = 256
    static let deletionsMax = 1_024
    static let timeMax = Nanoseconds.milliseconds(3)
    private static let busyInterval = Nanoseconds.milliseconds(50)

    /// The shard in which the sweep continues, at the routed key `from`.
    private var shard = ShardID.none
    private var from = Bytes()
    private var seeks = 0
    private var deletions = 0
    private var end = Instant.origin

    public init() {}

    public mutating func beginStep(at now: Instant) {
        (seeks, deletions, end) = (0, 0, now + Self.timeMax)
    }

    /// Moves the sweep to the shard `next`, and returns the routed key at which to continue in it. Returns nil if this
    /// round has already passed the shard.
    public mutating func enter(_ next: ShardID) -> Bytes? {
        guard next >= shard else { return nil }
        if next > shard { (shard, from) = (next, []) }
        return from
    }

    /// Whether the step has used up its seeks, deletions or time. It always gets one seek, however slow the disk is.
    public func isStepOver(at now: Instant) -> Bool {
        seeks >= Self.seeksMax || deletionsLeft <= 0 || seeks > 0 && now > end
    }

    public var deletionsLeft: Int { Self.deletionsMax - deletions }

    public mutating func didDelete() { deletions += 1 }

    public mutating func didSeek(continuingAt routedKey: Bytes) {
        seeks += 1
        from = routedKey
    }

    public mutating func endRound() { (shard, from) = (.none, []) }

    /// The delay before the next step, or nil if the current step deleted nothing, in which case the next periodic step
    /// is soon enough.
    public var delayOfNextStep: Nanoseconds? { deletions > 0 ? Self.busyInterval : nil }
}
