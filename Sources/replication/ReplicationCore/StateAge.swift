// How old the state of a replica may be, by its own clock alone.
//
// A follower puts its clock on each answer to a heartbeat. A leader that holds its lease returns the newest one with its
// next heartbeat, beside the commit index: whatever any leader had acknowledged at that moment lies at or below it. Once
// the follower has applied that, it has everything from before the moment. When a heartbeat arrives proves nothing, for
// it may have waited in a buffer.

import KVBase

struct StateAge: Sendable {
    /// The most entries in `waiting`. Beyond it the newest is replaced, so that a slow replica
    /// still completes some.
    private static let waitingMax = 8

    /// An instant such that every write acknowledged before it has been applied on this replica; `.origin` if none is
    /// known.
    private(set) var provenAt = Instant.origin
    /// Future values of `provenAt`, in ascending order: once `index` is applied, this replica has every write
    /// acknowledged before `moment`.
    private var waiting: [(moment: Instant, index: LogIndex)] = []
    private let began: Instant
    /// A random offset added to each clock reading sent to the leader, so that readings from an earlier process mean
    /// nothing to this one.
    private let salt: UInt64

    init(seed: UInt64, now: Instant) {
        began = now
        salt = SeededRandom.mix(seed ^ 0x6167_6520_6F66_2061)
    }

    /// Returns this replica's clock reading `now`, salted, to send in a heartbeat response. The leader echoes it in a
    /// later heartbeat.
    func stamp(_ now: Instant) -> UInt64 { now.nanoseconds &+ salt }

    /// Handles this replica's clock reading `stamp`, echoed by the leader, and ignores it if it is not from this
    /// process. Once `index` is applied, the replica has every write acknowledged before that reading.
    mutating func hear(_ stamp: UInt64, upTo index: LogIndex, applied: LogIndex, now: Instant) {
        let time = Instant(nanoseconds: stamp &- salt)
        guard time >= began, time <= now else { return }
        learn(time, upTo: index, applied: applied)
    }

    mutating func learn(_ time: Instant, upTo index: LogIndex, applied: LogIndex) {
        guard time > (waiting.last?.moment ?? provenAt) else { return }
        if waiting.isEmpty, index <= applied {
            provenAt = time
            return
        }
        if waiting.count == Self.waitingMax { waiting.removeLast() }
        waiting.append((time, index))
        didApply(applied)
    }

    mutating func didApply(_ index: LogIndex) {
        while let first = waiting.first, first.index <= index {
            provenAt = first.moment
            waiting.removeFirst()
        }
    }
}
