import KVBase
import SecurityCore

/// Divides a router's limit on connections between users.
///
/// A client's user is unknown until it logs in, so a full router accepts a few *candidates* beyond the limit. One that
/// logs in replaces a connection of the user that has the most, unless its own user would then have more.
struct ConnectionShares {
    enum Standing {
        case counted, candidate
        /// The connection was refused or replaced, or has closed.
        case removed
    }

    enum Verdict: Equatable {
        case accept
        /// The candidate stays, and a connection of this user must be closed.
        case replace(UserKey)
        case refuse
    }

    static let candidatesMax = 8
    static let full = DatabaseError(.refused, "max number of clients reached")

    var limit = Int.max
    /// The connections of each user, without the candidates.
    private var shares = FairShares<UserKey>()

    var isFull: Bool { shares.total >= limit }

    mutating func add(_ user: UserKey) { shares.add(1, to: user) }
    mutating func remove(_ user: UserKey) { shares.add(-1, to: user) }

    /// Decides about a candidate. `user` is nil if it has not logged in, so that a stranger closes no connection.
    func verdict(onCandidateOf user: UserKey?) -> Verdict {
        guard isFull else { return .accept }
        guard let user, let largest = shares.largest, shares[user] + 1 < shares[largest] else {
            return .refuse
        }
        return .replace(largest)
    }
}
