// The clock for how long something takes, on any thread.

import Glibc
import KVBase

extension Instant {
    /// It stands still while the machine is suspended: instants of other clocks mean nothing beside it.
    public static var monotonic: Instant {
        var now = timespec()
        clock_gettime(CLOCK_MONOTONIC, &now)
        return Instant(nanoseconds: UInt64(now.tv_sec) * 1_000_000_000 + UInt64(now.tv_nsec))
    }
}
