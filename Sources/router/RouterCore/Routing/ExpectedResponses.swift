// Estimates the bytes that requests in flight will still cost a quota.

import KVBase

/// Requests expire, so one that is never answered, as when its client disconnects, cannot hold its reservation.
struct ExpectedResponses: Sendable {
    /// Unanswered requests since the last call of `expire`, and from the interval before.
    private var recent: UInt64 = 0
    private var older: UInt64 = 0
    /// A decaying maximum. It starts high because stored values may have any size.
    private var bytesEach = UInt64(Limits.valueBytesMax)

    var bytes: UInt64 { UInt64(clamping: UInt128(recent + older) * UInt128(bytesEach)) }

    mutating func didSend(bytes: UInt64) {
        recent += 1
        // What is written may be read next.
        bytesEach = max(bytesEach, bytes)
    }

    mutating func didReceive(bytes: UInt64) {
        // In the other order, steady traffic would keep lost requests from expiring.
        if recent > 0 { recent -= 1 } else if older > 0 { older -= 1 }
        bytesEach = max(bytes, bytesEach - bytesEach / 64)
    }

    mutating func expire() { (older, recent) = (recent, 0) }
}
