// Times the pause of repair after a mass failure.

import KVBase

struct RepairPause: Sendable {
    /// The timer of the current repair pause, or nil without one. It runs while `repair.lost.max` is exceeded without
    /// interruption.
    private var timer: StoredTimer?

    init(storedAt: UInt64?, now: Instant) {
        timer = storedAt.map { StoredTimer(StoreKey.repairPause, storedAt: $0, now: now) }
    }

    /// Starts the pause if `repair.lost.max` is exceeded (`isExceeded`), and otherwise ends it. Returns the metadata
    /// change to store, or nil if there is none. A new controller (`isNew`) keeps its predecessor's pause, because it
    /// may not have detected the failure yet.
    mutating func observe(isExceeded: Bool, isNew: Bool, at time: StoredTimer.Reading)
        -> MetadataChange?
    {
        guard let running = timer else {
            if isExceeded { timer = StoredTimer(StoreKey.repairPause, startingAt: time) }
            return timer?.creation
        }
        if isExceeded || isNew && running.isInherited { return nil }
        return end()
    }

    /// Ends a pause that had already run for twice `limit` when this controller inherited it, and returns the change to
    /// store. The whole cluster may have been off, and nodes that boot late need a new pause. The factor of two gives
    /// repair as much time as the pause takes, however often controllers fail over.
    mutating func endIfStale(limit: Nanoseconds, at time: StoredTimer.Reading) -> MetadataChange? {
        guard let age = timer?.inheritedAge(at: time), age > limit * 2 else { return nil }
        return end()
    }

    mutating func end() -> MetadataChange? { timer.take()?.deletion }

    /// Returns the remaining time of the pause, or nil if there is none or it has lasted for `limit`.
    func timeLeft(of limit: Nanoseconds, at time: StoredTimer.Reading) -> Nanoseconds? {
        guard let age = timer?.age(at: time), age < limit else { return nil }
        return limit - age
    }
}
