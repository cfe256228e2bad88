import KVBase

/// The form of the answer to TTL, PTTL, EXPIRETIME, PEXPIRETIME or their four variants for hash fields.
public struct TTLQuery: Hashable, Sendable {
    /// Whether the query asks for the expiry time (EXPIRETIME) rather than the remaining time.
    public var isAbsolute: Bool
    public var inSeconds: Bool
    /// Whether the query is about a hash field. Seconds are rounded up for a field, and to the
    /// nearest for a key.
    public var isField: Bool

    public init(isAbsolute: Bool, inSeconds: Bool, isField: Bool) {
        self.isAbsolute = isAbsolute
        self.inSeconds = inSeconds
        self.isField = isField
    }

    /// Returns the value's remaining time or expiry time, -2 if there is no value, or -1 if it never expires. A hash
    /// reports its own expiry, not that of its fields.
    public func response(
        _ value: StoredValue?, at time: Timestamp
    ) throws(DatabaseError) -> Int64 {
        guard let value, !value.isExpired(at: time) else { return -2 }
        let deadline = try value.ownDeadline()
        guard deadline != .never else { return -1 }
        let instant = deadline.milliseconds
        let count = isAbsolute ? instant : instant - time.milliseconds
        guard inSeconds else { return Int64(clamping: count) }
        let (seconds, rest) = count.quotientAndRemainder(dividingBy: 1_000)
        return Int64(seconds) + (rest >= (isField ? 1 : 500) ? 1 : 0)
    }
}
