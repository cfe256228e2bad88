import KVBase
import SecurityCore

/// The hub's subscriptions, and the share that each user has of the cluster's limits.
struct SubscriptionBudget: Sendable {
    typealias Subscriber = SubscriptionIndex.Subscriber

    private(set) var index = SubscriptionIndex()
    /// The user that made each subscriber's first subscription.
    private var users: [Subscriber: String] = [:]
    /// Each user's number of subscriptions, bytes of names, and distinct patterns.
    private var counts = FairShares<String>()
    private var byteCounts = FairShares<String>()
    private var patternCounts = FairShares<String>()
    /// The number of each user's subscribers to each pattern.
    private var patterns: [String: [Bytes: Int]] = [:]

    func user(of subscriber: Subscriber) -> String { users[subscriber] ?? "" }

    /// Adds all of the subscriptions, or throws and adds none if a limit would be exceeded or a pattern is invalid.
    /// With `isRestored`, the user's share is not checked, only the total: the subscriptions were within the share when
    /// they were made, and may now arrive in any order.
    mutating func insert(
        _ names: [Bytes], _ kind: SubscriptionKind, for subscriber: Subscriber, user: String,
        isRestored: Bool
    ) throws(DatabaseError) {
        var added: [Bytes] = []
        var seen: Set<Bytes> = []
        for name in names
        where !index.contains(name, kind, for: subscriber) && seen.insert(name).inserted {
            added.append(name)
        }
        guard !added.isEmpty else { return }
        let user = users[subscriber] ?? user
        try checkSpace(for: added, kind, subscriber, user: user, isRestored: isRestored)
        users[subscriber] = user
        for name in added {
            index.insert(name, kind, for: subscriber)
            charge(user, name, kind, 1)
        }
    }

    mutating func remove(_ names: [Bytes], _ kind: SubscriptionKind, for subscriber: Subscriber) {
        guard let user = users[subscriber] else { return }
        for name in names where index.contains(name, kind, for: subscriber) {
            index.remove(name, kind, for: subscriber)
            charge(user, name, kind, -1)
        }
        if index.count(of: subscriber) == 0 { users[subscriber] = nil }
    }

    mutating func removeAll(of subscriber: Subscriber) {
        guard let user = users.removeValue(forKey: subscriber) else { return }
        for (name, kind) in index.removeAll(of: subscriber) { charge(user, name, kind, -1) }
    }

    private mutating func charge(
        _ user: String, _ name: Bytes, _ kind: SubscriptionKind, _ sign: Int
    ) {
        counts.add(sign, to: user)
        byteCounts.add(sign * name.count, to: user)
        guard kind == .pattern else { return }
        var own = patterns.removeValue(forKey: user) ?? [:]
        let (before, count) = (own.count, own[name, default: 0] + sign)
        own[name] = count > 0 ? count : nil
        patternCounts.add(own.count - before, to: user)
        if !own.isEmpty { patterns[user] = own }
    }

    private func checkSpace(
        for added: [Bytes], _ kind: SubscriptionKind, _ subscriber: Subscriber, user: String,
        isRestored: Bool
    ) throws(DatabaseError) {
        guard index.count(of: subscriber) + added.count <= PubSubLimits.namesMax else {
            throw DatabaseError(
                .tooLarge, "a connection can have at most \(PubSubLimits.namesMax) subscriptions")
        }
        func fits(_ more: Int, _ shares: FairShares<String>, used: Int, limit: Int) -> Bool {
            if isRestored { return used + more <= FairShares<String>.capacity(for: limit) }
            return more == 0 || shares.admits(more, for: user, limit: limit, used: used)
        }
        func refusal(_ limit: String) -> DatabaseError {
            DatabaseError(
                .overloaded, "user '\(user)' has used its share of the cluster's \(limit)")
        }
        guard
            fits(
                added.count, counts, used: index.count,
                limit: PubSubLimits.subscriptionsMax),
            fits(
                added.reduce(0) { $0 + $1.count }, byteCounts, used: index.byteCount,
                limit: PubSubLimits.subscribedBytesMax)
        else {
            throw refusal(
                "\(PubSubLimits.subscriptionsMax) subscriptions, whose names total"
                    + " \(PubSubLimits.subscribedBytesMax >> 20) MiB")
        }
        guard kind == .pattern else { return }
        guard
            fits(
                added.count { index.subscriberCount(of: $0, kind) == 0 }, patternCounts,
                used: index.patternCount, limit: PubSubLimits.patternsMax)
        else { throw refusal("\(PubSubLimits.patternsMax) distinct patterns") }
        for name in added { _ = try GlobPattern(validating: name) }
    }
}
