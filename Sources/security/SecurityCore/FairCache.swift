/// A cache of limited weight in which one user cannot displace all entries of another.
///
/// An entry's weight counts for each user that has used it, and the entry stays until it has been evicted for all of
/// them. When the cache is full, the user that holds the most weight loses its least recently used entry. If possible,
/// an entry is spared until half the limit has been added since its last use, so that idle users leave an active user
/// at least half of the cache.
public struct FairCache<
    User: Comparable & Hashable & Sendable, Key: Hashable & Sendable, Value: Sendable
>: Sendable {
    @usableFromInline struct Entry: Sendable {
        @usableFromInline var value: Value
        @usableFromInline let weight: Int
        /// The index in `claims` of the first record of a user's use of this entry, or -1. The others are chained by
        /// `Claim.nextOfKey`.
        @usableFromInline var firstClaim: Int32

        @inlinable init(value: Value, weight: Int) {
            (self.value, self.weight, firstClaim) = (value, weight, -1)
        }
    }

    /// One user's use of one entry. A user's claims form a circular list in order of use, whose sentinel is a claim
    /// without a key.
    @usableFromInline struct Claim: Sendable {
        @usableFromInline var key: Key?
        @usableFromInline let user: User
        /// The index of the sentinel of this user's circular list.
        @usableFromInline let anchor: Int32
        @usableFromInline var older: Int32
        @usableFromInline var newer: Int32
        /// The index of the next user's claim on the same entry; negative if there is none.
        @usableFromInline var nextOfKey: Int32 = -1
        /// The value of `addedWeight` at the last use.
        @usableFromInline var usedAt = 0

        @inlinable init(of key: Key?, by user: User, at index: Int32, anchor: Int32) {
            (self.key, self.user, self.anchor, older, newer) = (key, user, anchor, index, index)
        }
    }

    @usableFromInline let limit: Int
    /// The cached entries. Neither this dictionary nor `anchors` is ever iterated.
    @usableFromInline var entries: [Key: Entry] = [:]
    @usableFromInline var anchors: [User: Int32] = [:]
    @usableFromInline var claims: [Claim] = []
    @usableFromInline var freeClaims: [Int32] = []
    @usableFromInline var shares = FairShares<User>()
    /// The total weight that was ever added to users' shares. It serves as the clock by which entries age.
    @usableFromInline var addedWeight = 0

    @inlinable public init(limit: Int) { self.limit = limit }

    @inlinable public var isEmpty: Bool { entries.isEmpty }

    /// Looks an entry up without counting that as a use.
    @inlinable public subscript(key: Key) -> Value? { entries[key]?.value }

    /// Changes an entry, if there is one, without counting that as a use.
    @inlinable public mutating func update(_ key: Key, _ change: (inout Value) -> Void) {
        guard let index = entries.index(forKey: key) else { return }
        change(&entries.values[index].value)
    }

    /// Returns the value for `key`, or nil, and makes the entry the most recently used one of `user`. A user's first
    /// use adds the entry's weight to its share, which may evict entries.
    @inlinable @discardableResult public mutating func use(_ key: Key, as user: User) -> Value? {
        guard let entry = entries[key] else { return nil }
        var index = entry.firstClaim
        while index >= 0, claims[Int(index)].user != user { index = claims[Int(index)].nextOfKey }
        if index < 0 {
            let anchor = anchors[user] ?? allocate(nil, user, anchor: nil)
            anchors[user] = anchor
            index = allocate(key, user, anchor: anchor)
            claims[Int(index)].nextOfKey = entry.firstClaim
            entries[key]!.firstClaim = index
            shares.add(entry.weight, to: user)
            addedWeight += entry.weight
        }
        makeNewest(index)
        while shares.total > limit { evict() }
        return entry.value
    }

    /// Adds an entry on behalf of `user`, which may evict entries. `weight` must be positive. If the key exists
    /// already, it keeps its value and weight, and the call only counts as a use.
    @inlinable public mutating func insert(
        _ value: Value, for key: Key, weight: Int = 1, as user: User
    ) {
        if entries[key] == nil { entries[key] = Entry(value: value, weight: weight) }
        use(key, as: user)
    }

    @inlinable mutating func evict() {
        func oldest(of user: User) -> Int { Int(claims[Int(anchors[user]!)].newer) }
        let user =
            shares.largest { addedWeight - claims[oldest(of: $0)].usedAt >= limit / 2 }
            ?? shares.largest!
        let index = Int32(oldest(of: user))
        let claim = claims[Int(index)]
        var entry = entries.removeValue(forKey: claim.key!)!
        if entry.firstClaim == index {
            entry.firstClaim = claim.nextOfKey
        } else {
            var previous = Int(entry.firstClaim)
            while claims[previous].nextOfKey != index { previous = Int(claims[previous].nextOfKey) }
            claims[previous].nextOfKey = claim.nextOfKey
        }
        if entry.firstClaim >= 0 { entries[claim.key!] = entry }
        unlink(index)
        claims[Int(index)].key = nil
        freeClaims.append(index)
        shares.add(-entry.weight, to: user)
        if shares[user] == 0 { freeClaims.append(anchors.removeValue(forKey: user)!) }
    }

    /// Allocates an unlinked `Claim`, and returns its index in `claims`. If `anchor` is nil, the claim is the sentinel
    /// of a new list.
    @inlinable mutating func allocate(_ key: Key?, _ user: User, anchor: Int32?) -> Int32 {
        let index = freeClaims.popLast() ?? Int32(claims.count)
        let claim = Claim(of: key, by: user, at: index, anchor: anchor ?? index)
        if index == claims.count { claims.append(claim) } else { claims[Int(index)] = claim }
        return index
    }

    @inlinable mutating func makeNewest(_ index: Int32) {
        unlink(index)
        let anchor = claims[Int(index)].anchor
        let newest = claims[Int(anchor)].older
        claims[Int(index)].older = newest
        claims[Int(index)].newer = anchor
        claims[Int(index)].usedAt = addedWeight
        claims[Int(newest)].newer = index
        claims[Int(anchor)].older = index
    }

    @inlinable mutating func unlink(_ index: Int32) {
        let (older, newer) = (claims[Int(index)].older, claims[Int(index)].newer)
        claims[Int(older)].newer = newer
        claims[Int(newer)].older = older
    }
}
