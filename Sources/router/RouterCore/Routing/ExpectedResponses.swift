import KVBase

/// Estimates the bytes that the responses to requests in flight will cost a quota. Requests expire from the estimate,
/// so that an unanswered one cannot reserve bytes forever.
struct ExpectedResponses: Sendable {
    /// The number of unanswered requests that were sent since the last call of `expire`. `older` counts those sent in
    /// the interval before that call.
    private var recent: UInt64 = 0
    private var older: UInt64 = 0
    /// The expected size of a response in bytes: a decaying maximum of recent sizes. It starts high because stored
    /// values may have any size.
    private var bytesEach = UInt64(Limits.valueBytesMax)

    var bytes: UInt64 { UInt64(clamping: UInt128(recent + older) * UInt128(bytesEach)) }

    mutating func didSend(bytes: UInt64) {
        recent += 1
        // What is written may be read next.
        expect(bytes: bytes)
    }

    /// Raises the expected size of each response to `bytes`, the cost of one request, if the estimate is lower.
    mutating func expect(bytes: UInt64) { bytesEach = max(bytesEach, bytes) }

    mutating func didReceive(bytes: UInt64) {
        // In the other order, steady traffic would keep lost requests from expiring.
        if recent > 0 { recent -= 1 } else if older > 0 { older -= 1 }
        bytesEach = max(bytes, bytesEach - bytesEach / 64)
    }

    mutating func expire() { (older, recent) = (recent, 0) }
}
