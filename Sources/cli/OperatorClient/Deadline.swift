// Time limits of blocking calls.

import Glibc
import KVBase
import Threads

/// A point on the monotonic clock by which a call must be done.
public struct Deadline: Sendable {
    let nanoseconds: UInt64

    /// Creates a deadline `seconds` from now, but at most a hundred years away.
    public init(seconds: Double) {
        nanoseconds = Self.now() + UInt64(min(max(0, seconds), 3e9) * 1e9)
    }

    init(nanoseconds: UInt64) { self.nanoseconds = nanoseconds }

    /// Returns this deadline or a deadline `seconds` from now, whichever is earlier.
    public func limited(toSeconds seconds: Double) -> Deadline {
        Deadline(nanoseconds: min(nanoseconds, Deadline(seconds: seconds).nanoseconds))
    }

    public var hasPassed: Bool { Self.now() >= nanoseconds }

    /// The time until the deadline, or 0 once it has passed.
    var secondsLeft: Double {
        let now = Self.now()
        return nanoseconds > now ? Double(nanoseconds - now) / 1e9 : 0
    }

    /// Milliseconds left, rounded up, for `poll`; 0 when it has passed.
    var millisecondsLeft: Int32 {
        let now = Self.now()
        guard nanoseconds > now else { return 0 }
        return Int32(clamping: (nanoseconds - now + 999_999) / 1_000_000)
    }

    /// Nanoseconds on the monotonic clock.
    public static func now() -> UInt64 { Instant(systemClock: CLOCK_MONOTONIC).nanoseconds }
}
