// Times the pause of repair after a mass failure.

import KVBase

struct RepairPause: Sendable {
    /// Since when `repair.lost.max` has been exceeded without interruption.
    private var since: Instant?

    mutating func observe(isExceeded: Bool, now: Instant) {
        since = isExceeded ? since ?? now : nil
    }

    /// Nil without a pause, and once it has lasted for `limit`.
    func timeLeft(of limit: Nanoseconds, now: Instant) -> Nanoseconds? {
        guard let since, now - since < limit else { return nil }
        return limit - (now - since)
    }
}
