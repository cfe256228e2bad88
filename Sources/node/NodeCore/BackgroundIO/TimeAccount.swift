import KVBase

/// Holds workers to a share of time, which they use together. Unused time earns no credit.
public struct TimeAccount: Sendable {
    /// In thousandths of the elapsed time, or nil for no limit.
    public private(set) var limit: UInt64?
    /// The time until which workers must rest for what has been charged.
    public private(set) var paidAt = Instant.origin
    private var used = Nanoseconds.zero

    public init() {}

    /// Changes the limit, also for the time that is still owed.
    public mutating func setLimit(_ new: UInt64?, now: Instant) {
        let new = new.map { max(1, $0) }
        defer { limit = new }
        guard let limit, let new else {
            paidAt = .origin
            return
        }
        if paidAt > now { paidAt = now + Nanoseconds((paidAt - now).count * limit / new) }
    }

    /// Charges `time` for a step that `began` at the given instant.
    public mutating func charge(_ time: Nanoseconds, began: Instant) {
        used = used + time
        guard let limit else { return }
        paidAt = max(paidAt, began) + Nanoseconds(time.count * 1_000 / limit)
    }

    /// Returns the time that was charged since the last call.
    public mutating func takeUsed() -> Nanoseconds { exchange(&used, with: .zero) }
}
