// The CPU time that a node spends on log entries.

import KVBase
import ShardCore

/// Estimates the CPU time of log entries. Replication is spread over many turns and threads, so it cannot be timed
/// entry by entry. Instead, the entries share the CPU time that remains after timed work. A leader assumes that an
/// entry costs each follower what it costs on the leader's node.
public struct ReplicationCost: Sendable {
    /// The nominal CPU nanoseconds per entry on one replica, for its messages, wake-ups and sync.
    private static let entryWeight: UInt64 = 200_000
    private static let writeWeight: UInt64 = 1_500
    private static let byteWeight: UInt64 = 5
    /// The leader's work grows by this percentage for each follower.
    private static let sendPercent: UInt64 = 15
    /// The assumed error, in percent, of the CPU time measured for request frames. It pulls the price of entries toward
    /// the nominal price, so that a few entries are not charged for the whole error.
    private static let frameErrorPercent: UInt64 = 10
    /// The time constant with which older measurements fade.
    private static let memory = Nanoseconds.seconds(5)

    private var sums: (untimed: UInt64, frames: UInt64, weight: UInt64) = (0, 0, 0)
    /// The nominal CPU time of the Raft entries since the last `update`, in nanoseconds.
    private var weight: UInt64 = 0
    private var quorumWeight: UInt64 = 0
    private var updatedAt = Instant.origin
    private var price = RequestPrice.nominal

    public init() {}

    /// Returns the estimated CPU time of entries that this node proposes, on the leader and on each follower, and
    /// records the work of sending them.
    public mutating func propose(entries: Int, writes: Int, bytes: Int, followers: Int)
        -> ReplicaTimes
    {
        let each = Self.weight(entries: entries, writes: writes, bytes: bytes)
        let sending = each * UInt64(followers) * Self.sendPercent / 100
        weight += sending
        return ReplicaTimes(
            leader: time(of: each + sending), follower: time(of: each), followers: followers)
    }

    /// Records an entry that this node applies in any role.
    public mutating func apply(writes: Int, bytes: Int, isQuorum: Bool) {
        let entry = Self.weight(entries: 1, writes: writes, bytes: bytes)
        if isQuorum { quorumWeight += entry } else { weight += entry }
    }

    /// Adds the nominal cost of a quorum table request. These are not timed, so they share the untimed CPU time with
    /// entries.
    public mutating func addQuorumRequest(weight: UInt64) { quorumWeight += weight }

    /// Recalibrates the cost of entries, except during copies or without entries, and returns the CPU time due to
    /// quorum tables. `untimed` is the untimed CPU time since the last update, and `frames` the part already charged to
    /// requests.
    public mutating func update(
        untimed: Nanoseconds, frames: Nanoseconds, isCopying: Bool, now: Instant
    ) -> Nanoseconds {
        defer { (weight, quorumWeight, updatedAt) = (0, 0, now) }
        guard !isCopying, weight + quorumWeight > 0 else { return time(of: quorumWeight) }
        let kept = (Self.memory - (now - updatedAt)).count
        func faded(_ sum: UInt64) -> UInt64 { sum.share(kept, of: Self.memory.count) }
        sums.untimed = faded(sums.untimed) + untimed.count
        sums.frames = faded(sums.frames) + frames.count
        sums.weight = faded(sums.weight) + weight + quorumWeight
        let error = sums.frames * Self.frameErrorPercent / 100
        price = RequestPrice(
            cpuTime: sums.untimed - min(sums.frames, sums.untimed) + error,
            weight: sums.weight + error,
            over: .seconds(1))
        return time(of: quorumWeight)
    }

    private func time(of weight: UInt64) -> Nanoseconds {
        Nanoseconds(weight * price.permille / 1_000)
    }

    private static func weight(entries: Int, writes: Int, bytes: Int) -> UInt64 {
        UInt64(entries) * entryWeight + UInt64(writes) * writeWeight + UInt64(bytes) * byteWeight
    }
}
