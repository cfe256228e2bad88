import KVBase

/// The hub's subscriptions, and the share that each user has of the cluster's limits.
struct SubscriptionBudget: Sendable {
    typealias Subscriber = SubscriptionIndex.Subscriber

    private struct Usage: Sendable {
        var count = 0
        var byteCount = 0
        /// The number of the user's subscribers to each pattern.
        var patterns: [Bytes: Int] = [:]
    }

    private(set) var index = SubscriptionIndex()
    /// The user that made each subscriber's first subscription. Below format version 7, all count as one user, nil.
    private var users: [Subscriber: String] = [:]
    private var usage: [String?: Usage] = [:]

    func user(of subscriber: Subscriber) -> String? { users[subscriber] }

    /// Adds all of the subscriptions, or throws and adds none. Restored ones were within their user's share when they
    /// were made, so they only have to fit the total, whatever the order in which they arrive.
    mutating func insert(
        _ names: [Bytes], _ kind: SubscriptionKind, for subscriber: Subscriber, user: String?,
        isRestored: Bool
    ) throws(DatabaseError) {
        var added: [Bytes] = []
        var seen: Set<Bytes> = []
        for name in names
        where !index.contains(name, kind, for: subscriber) && seen.insert(name).inserted {
            added.append(name)
        }
        guard !added.isEmpty else { return }
        let user = index.count(of: subscriber) > 0 ? users[subscriber] : user
        try checkSpace(for: added, kind, subscriber, user: user, isRestored: isRestored)
        users[subscriber] = user
        for name in added {
            index.insert(name, kind, for: subscriber)
            charge(user, name, kind, 1)
        }
    }

    mutating func remove(_ names: [Bytes], _ kind: SubscriptionKind, for subscriber: Subscriber) {
        let user = users[subscriber]
        for name in names where index.contains(name, kind, for: subscriber) {
            index.remove(name, kind, for: subscriber)
            charge(user, name, kind, -1)
        }
        if index.count(of: subscriber) == 0 { users[subscriber] = nil }
    }

    mutating func removeAll(of subscriber: Subscriber) {
        let user = users.removeValue(forKey: subscriber)
        for (name, kind) in index.removeAll(of: subscriber) { charge(user, name, kind, -1) }
    }

    private mutating func charge(
        _ user: String?, _ name: Bytes, _ kind: SubscriptionKind, _ sign: Int
    ) {
        var own = usage.removeValue(forKey: user) ?? Usage()
        own.count += sign
        own.byteCount += sign * name.count
        if kind == .pattern {
            let count = own.patterns[name, default: 0] + sign
            own.patterns[name] = count > 0 ? count : nil
        }
        if own.count > 0 { usage[user] = own }
    }

    private func checkSpace(
        for added: [Bytes], _ kind: SubscriptionKind, _ subscriber: Subscriber, user: String?,
        isRestored: Bool
    ) throws(DatabaseError) {
        guard index.count(of: subscriber) + added.count <= PubSubLimits.namesMax else {
            throw DatabaseError(
                .tooLarge, "a connection can have at most \(PubSubLimits.namesMax) subscriptions")
        }
        func fits(_ more: Int, own: Int, total: Int, limit: Int) -> Bool {
            more == 0
                || PubSubLimits.isWithinShare(
                    own: isRestored ? 0 : own + more, total: total + more, limit: limit)
        }
        func refusal(_ limit: String) -> DatabaseError {
            DatabaseError(
                .overloaded,
                user.map { "user '\($0)' has used its share of the cluster's \(limit)" }
                    ?? "the cluster can have at most \(limit)")
        }
        let own = usage[user] ?? Usage()
        guard
            fits(
                added.count, own: own.count, total: index.count,
                limit: PubSubLimits.subscriptionsMax),
            fits(
                added.reduce(0) { $0 + $1.count }, own: own.byteCount, total: index.byteCount,
                limit: PubSubLimits.subscribedBytesMax)
        else {
            throw refusal(
                "\(PubSubLimits.subscriptionsMax) subscriptions, whose names total"
                    + " \(PubSubLimits.subscribedBytesMax >> 20) MiB")
        }
        guard kind == .pattern else { return }
        guard
            fits(
                added.count { index.subscriberCount(of: $0, kind) == 0 }, own: own.patterns.count,
                total: index.patternCount, limit: PubSubLimits.patternsMax)
        else { throw refusal("\(PubSubLimits.patternsMax) distinct patterns") }
        for name in added { _ = try GlobPattern(validating: name) }
    }
}
