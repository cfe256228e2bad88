import SecurityCore

/// Attributes the unsent bytes on a router's connection to the users whose subscribers they are for. A message for
/// several users counts for each of them.
struct UserBacklog: Sendable {
    /// Consecutive messages for the same users share an entry up to this size, which bounds the number of entries.
    private static let entryBytes = 64 << 10

    /// The most recent messages, oldest first.
    private var entries: ArraySlice<(users: [String], byteCount: Int)> = []
    private var byteCount = 0
    private var shares = FairShares<String>()

    /// Whether `byteCount` more bytes may be sent for the user, on a connection with `unsentBytes`. Above the backlog
    /// limit, only a user within its fair share may send.
    func admits(_ byteCount: Int, for user: String, unsentBytes: Int) -> Bool {
        let limit = PubSubLimits.routerBacklogBytesMax
        return unsentBytes <= limit
            || shares.admits(byteCount, for: user, limit: limit, used: unsentBytes)
    }

    /// Forgets the messages that must have been sent, because later ones account for all unsent bytes.
    mutating func trim(to unsentBytes: Int) {
        while let first = entries.first, byteCount - first.byteCount >= unsentBytes {
            entries.removeFirst()
            add(-first.byteCount, for: first.users)
        }
        if entries.startIndex > entries.count { entries = Array(entries)[...] }
    }

    mutating func append(byteCount: Int, for users: [String]) {
        if let last = entries.last, last.users == users, last.byteCount < Self.entryBytes {
            entries[entries.endIndex - 1].byteCount += byteCount
        } else {
            entries.append((users, byteCount))
        }
        add(byteCount, for: users)
    }

    private mutating func add(_ change: Int, for users: [String]) {
        byteCount += change
        for user in users { shares.add(change, to: user) }
    }
}
