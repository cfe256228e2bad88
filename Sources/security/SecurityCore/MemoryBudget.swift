/// The memory that a daemon lets clients' requests and replies occupy, and how much of it each user holds.
///
/// Unlike the limit of a plain `FairShares`, `bytesMax` includes the reserve, because nothing is left beyond it.
public struct MemoryBudget<User: Comparable & Sendable>: Sendable {
    /// A decline of this many bytes is worth the time that it takes to return free memory to the system.
    private static var declineBytesMin: Int { 16 << 20 }

    public let bytesMax: Int
    private var shares = FairShares<User>()
    /// The most bytes in use since `takeDecline` last returned true.
    private var peakBytes = 0

    public init(bytesMax: Int) { self.bytesMax = bytesMax }

    public var usedBytes: Int { shares.total }

    /// Negative if more was added than fits.
    public var freeBytes: Int { bytesMax - usedBytes }

    /// Whether `user` may add `byteCount` bytes, if `leaving` bytes of the budget are not available.
    ///
    /// The last eighth is a reserve for users that hold nothing yet, or no more than an equal share.
    public func admits(_ byteCount: Int, for user: User, leaving: Int = 0) -> Bool {
        let available = bytesMax - leaving
        return usedBytes + byteCount <= available
            && (shares[user] == 0
                || !shares.exceedsShare(user, adding: byteCount, limit: available - available / 8))
    }

    /// Whether the reserve is in use, and `user` holds more than an equal share.
    public func exceedsShare(_ user: User) -> Bool {
        shares.exceedsShare(user, limit: bytesMax - bytesMax / 8)
    }

    /// Changes what `user` holds, whether or not it fits. A negative `byteCount` gives back part of what was added.
    public mutating func add(_ byteCount: Int, to user: User) {
        shares.add(byteCount, to: user)
        peakBytes = max(peakBytes, usedBytes)
    }

    public mutating func removeAll() { shares.removeAll() }

    /// Returns true, once, after the use has fallen far below its peak.
    public mutating func takeDecline() -> Bool {
        guard peakBytes - usedBytes >= Self.declineBytesMin else { return false }
        peakBytes = usedBytes
        return true
    }
}
