import KVBase
import SecurityCore

/// Divides a router's limit on connections between users.
///
/// A client's user is unknown until it logs in, so a full router accepts a few *candidates* beyond the limit. A
/// candidate that logs in replaces a connection of the user with the most connections, unless its own user would then
/// have more than that user.
struct ConnectionShares {
    enum Standing {
        case counted, candidate
        /// The connection was refused or replaced, or has closed.
        case removed
    }

    enum Verdict: Equatable {
        case accept
        /// The candidate connection may stay, and a connection of the given user must be closed to make room.
        case replace(UserKey)
        case refuse
    }

    static let candidatesMax = 8
    static let full = DatabaseError(.refused, "max number of clients reached")

    var limit = Int.max
    /// The number of connections of each user, not counting candidates admitted beyond the limit.
    private var shares = FairShares<UserKey>()

    var isFull: Bool { shares.total >= limit }

    mutating func add(_ user: UserKey) { shares.add(1, to: user) }
    mutating func remove(_ user: UserKey) { shares.add(-1, to: user) }

    /// Decides whether a connection that was admitted beyond the limit stays, replaces another user's connection, or is
    /// refused. `user` is nil if the client has not logged in; such a client never replaces a connection.
    func verdict(onCandidateOf user: UserKey?) -> Verdict {
        guard isFull else { return .accept }
        guard let user, let largest = shares.largest, shares[user] + 1 < shares[largest] else {
            return .refuse
        }
        return .replace(largest)
    }
}
