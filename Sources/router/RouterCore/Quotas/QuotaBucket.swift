import KVBase
import ShardCore

/// A token bucket that holds up to one second of a router's share of one quota limit. Costs are charged in full after
/// admission, so a command of any size can run, and the resulting debt delays those that follow.
struct QuotaBucket: Sendable {
    private static var second: Int128 { 1_000_000_000 }
    /// The number of balance units in one token. Such small units make a refill exact for any share and interval.
    private static var token: Int128 { Int128(QuotaShare.whole) * second }

    /// The limit per second, over all routers; 0 means unlimited.
    let limit: UInt64
    /// This router's share, in millionths of the limit.
    private(set) var parts: UInt64
    /// Whether the bucket admits no commands. Set when a charge uses up the balance, and cleared once the balance has
    /// refilled to `reopeningBalance`.
    private(set) var isExhausted = false
    private var balance: Int128 = 0
    private var refilledAt: Instant

    init(limit: UInt64, parts: UInt64, now: Instant) {
        self.limit = limit
        self.parts = parts
        refilledAt = now
        balance = capacity
    }

    /// The increase of the balance per nanosecond.
    private var rate: Int128 { Int128(limit * parts) }
    private var capacity: Int128 { rate * Self.second }
    /// The balance at which an exhausted bucket admits commands again: 100 ms of tokens. With a single token, a
    /// sequence such as WATCH, GET, EXEC would be refused halfway at every attempt.
    private var reopeningBalance: Int128 { rate * 100_000_000 }

    /// The time from the last refill until the bucket admits commands again; zero if it is not exhausted.
    var delay: Nanoseconds {
        guard isExhausted else { return .zero }
        return Nanoseconds(UInt64(Int64(clamping: (reopeningBalance - balance + rate - 1) / rate)))
    }

    /// Whether charging `tokens` would leave it empty, as of the last refill.
    func wouldBeExhausted(by tokens: UInt64) -> Bool {
        limit > 0 && Int128(tokens) * Self.token >= balance
    }

    mutating func refill(now: Instant) {
        guard now > refilledAt else { return }
        balance = min(capacity, balance + rate * Int128((now - refilledAt).count))
        refilledAt = now
        if balance >= reopeningBalance { isExhausted = false }
    }

    mutating func charge(_ tokens: UInt64, now: Instant) {
        guard limit > 0, tokens > 0 else { return }
        refill(now: now)
        balance -= Int128(tokens) * Self.token
        if balance <= 0 { isExhausted = true }
    }

    /// Sets this router's share of the limit to `parts` millionths. This preserves any debt, and grants no tokens.
    mutating func setShare(_ parts: UInt64, now: Instant) {
        refill(now: now)
        self.parts = parts
        balance = min(balance, capacity)
        if balance >= reopeningBalance { isExhausted = false }
    }
}
