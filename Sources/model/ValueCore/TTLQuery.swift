// Expiry times as reported by TTL and related commands.

import KVBase

/// A query by TTL or one of the seven related commands.
public struct TTLQuery: Hashable, Sendable {
    /// When, not how long (EXPIRETIME).
    public var asksMoment: Bool
    public var inSeconds: Bool
    /// Of a field, where seconds are rounded up; those of a name are rounded to the nearest.
    public var isField: Bool

    public init(asksMoment: Bool, inSeconds: Bool, isField: Bool) {
        self.asksMoment = asksMoment
        self.inSeconds = inSeconds
        self.isField = isField
    }

    /// -2: there is no value; -1: it has no deadline. Of a hash its own counts.
    public func answer(
        _ value: StoredValue?, at time: Timestamp
    ) throws(DatabaseError) -> Int64 {
        guard let value, !value.isOver(at: time) else { return -2 }
        let deadline = try value.ownDeadline()
        guard deadline != .never else { return -1 }
        let moment = deadline.milliseconds
        let count = asksMoment ? moment : moment - time.milliseconds
        guard inSeconds else { return Int64(clamping: count) }
        let (seconds, rest) = count.quotientAndRemainder(dividingBy: 1_000)
        return Int64(seconds) + (rest >= (isField ? 1 : 500) ? 1 : 0)
    }
}
