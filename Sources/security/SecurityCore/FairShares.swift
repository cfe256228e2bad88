import KVBase

/// Tracks how much of a shared budget each user holds, and decides who goes without when it is exhausted.
///
/// Shares apply only to an exhausted budget, so one user alone can use all of it. If what a user holds can be taken
/// back, such as a cache entry, take it from `largest`. Otherwise ask `admits` before each addition.
public struct FairShares<User: Comparable & Sendable>: Sendable {
    /// The users that hold anything, in ascending order. There are usually few, so searching is faster than hashing.
    @usableFromInline var holdings: [(user: User, amount: Int)] = []
    @usableFromInline var sum = 0

    @inlinable public init() {}

    /// What all users hold together.
    @inlinable public var total: Int { sum }

    @inlinable public subscript(user: User) -> Int {
        let index = position(of: user)
        return index < holdings.count && holdings[index].user == user ? holdings[index].amount : 0
    }

    /// The user that holds the most, or the lowest in sort order if several tie; nil if nothing is held.
    public var largest: User? { largest { _ in true } }

    /// Like `largest`, among the users that `isEligible` accepts.
    @inlinable public func largest(where isEligible: (User) -> Bool) -> User? {
        var found: (user: User, amount: Int)?
        for holding in holdings
        where holding.amount > found?.amount ?? 0 && isEligible(holding.user) {
            found = holding
        }
        return found?.user
    }

    /// Returns the most that `admits` lets all users hold together: `limit` plus a reserve of half the limit.
    @inlinable public static func capacity(for limit: Int) -> Int { limit + limit / 2 }

    @inlinable public mutating func removeAll() {
        holdings.removeAll(keepingCapacity: true)
        sum = 0
    }

    /// Changes what `user` holds. A negative `amount` gives back part of what was added before.
    @inlinable public mutating func add(_ amount: Int, to user: User) {
        let index = position(of: user)
        if index == holdings.count || holdings[index].user != user {
            holdings.insert((user, 0), at: index)
        }
        sum += amount
        holdings[index].amount += amount
        precondition(holdings[index].amount >= 0, "internal error: a share is negative")
        if holdings[index].amount == 0 { holdings.remove(at: index) }
    }

    /// Returns whether adding `amount` would both take the total beyond `limit` and leave `user` with more than an
    /// equal share of it.
    public func exceedsShare(_ user: User, adding amount: Int = 0, limit: Int) -> Bool {
        total + amount > limit && !isWithinEqualShare(user, adding: amount, limit: limit)
    }

    /// Whether `user` may add `amount` to a budget from which nothing can be taken back.
    ///
    /// Beyond `limit`, users within their share draw on a reserve of half the limit. None may hold more than what is
    /// left of the reserve, so some always remains for the next user.
    ///
    /// `used` replaces `total` for a budget in which an item that several users hold counts only once.
    @inlinable public func admits(_ amount: Int, for user: User, limit: Int, used: Int? = nil)
        -> Bool
    {
        let used = used ?? total
        return used + amount <= limit
            || isWithinEqualShare(user, adding: amount, limit: limit)
                && self[user] + amount <= Self.capacity(for: limit) - used
    }

    @usableFromInline func isWithinEqualShare(_ user: User, adding amount: Int, limit: Int) -> Bool
    {
        let held = self[user]
        return held + amount <= limit / (holdings.count + (held == 0 ? 1 : 0))
    }

    @inlinable func position(of user: User) -> Int {
        holdings.partitioningIndex { $0.user >= user }
    }
}
