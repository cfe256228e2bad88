import KVBase

/// Maps channels and patterns to their subscribers. The hub has one index for the cluster, and each router one for its
/// clients. Unless stated, no result depends on hash order.
public struct SubscriptionIndex: Sendable {
    public typealias Subscriber = UInt64

    private struct ByKind<Value: Sendable>: Sendable {
        private var values: [Value]

        init(_ value: Value) { values = SubscriptionKind.allCases.map { _ in value } }

        subscript(kind: SubscriptionKind) -> Value {
            get { values[Int(kind.rawValue)] }
            _modify { yield &values[Int(kind.rawValue)] }
        }
    }

    /// The subscribers of each name. Each list is sorted and not empty.
    private var audiences = ByKind<[Bytes: [Subscriber]]>([:])
    /// The names that each subscriber has subscribed to. A subscriber without any has no entry.
    private var subscriptions: [Subscriber: ByKind<Set<Bytes>>] = [:]
    /// The keys of `audiences[.pattern]`, oldest first.
    private var patterns: [GlobPattern] = []
    /// The number of subscriptions. `byteCount` is the total size of their names.
    public private(set) var count = 0
    public private(set) var byteCount = 0

    public init() {}

    // MARK: Changes

    /// Adds a subscription, unless the subscriber already has it.
    public mutating func insert(
        _ name: Bytes, _ kind: SubscriptionKind, for subscriber: Subscriber
    ) {
        guard subscriptions[subscriber, default: ByKind([])][kind].insert(name).inserted else {
            return
        }
        count += 1
        byteCount += name.count
        if kind == .pattern, audiences[kind][name] == nil { patterns.append(GlobPattern(name)) }
        let position = audiences[kind][name]?.partitioningIndex { $0 >= subscriber } ?? 0
        audiences[kind][name, default: []].insert(subscriber, at: position)
    }

    public mutating func remove(
        _ name: Bytes, _ kind: SubscriptionKind, for subscriber: Subscriber
    ) {
        guard subscriptions[subscriber]?[kind].remove(name) != nil else { return }
        if count(of: subscriber) == 0 { subscriptions[subscriber] = nil }
        leaveAudience(of: name, kind, subscriber)
    }

    /// Removes all subscriptions of `subscriber`, and returns them in no particular order.
    @discardableResult
    public mutating func removeAll(of subscriber: Subscriber) -> [(Bytes, SubscriptionKind)] {
        guard let held = subscriptions.removeValue(forKey: subscriber) else { return [] }
        let removed = SubscriptionKind.allCases.flatMap { kind in held[kind].map { ($0, kind) } }
        for (name, kind) in removed { leaveAudience(of: name, kind, subscriber) }
        return removed
    }

    private mutating func leaveAudience(
        of name: Bytes, _ kind: SubscriptionKind, _ subscriber: Subscriber
    ) {
        count -= 1
        byteCount -= name.count
        guard subscriberCount(of: name, kind) == 1 else {
            let position = audiences[kind][name]!.partitioningIndex { $0 >= subscriber }
            audiences[kind][name]!.remove(at: position)
            return
        }
        audiences[kind][name] = nil
        if kind == .pattern { patterns.removeAll { $0.bytes == name } }
    }

    // MARK: By subscriber

    public var subscribers: [Subscriber] { subscriptions.keys.sorted() }
    var unorderedSubscribers: some Sequence<Subscriber> { subscriptions.keys }

    public func count(of subscriber: Subscriber) -> Int {
        SubscriptionKind.allCases.reduce(0) { $0 + count(of: subscriber, $1) }
    }

    public func count(of subscriber: Subscriber, _ kind: SubscriptionKind) -> Int {
        subscriptions[subscriber]?[kind].count ?? 0
    }

    /// Returns the subscriber's names of this kind, sorted.
    public func names(of subscriber: Subscriber, _ kind: SubscriptionKind) -> [Bytes] {
        subscriptions[subscriber]?[kind].sorted { $0.lexicographicallyPrecedes($1) } ?? []
    }

    func contains(_ name: Bytes, _ kind: SubscriptionKind, for subscriber: Subscriber) -> Bool {
        subscriptions[subscriber]?[kind].contains(name) ?? false
    }

    // MARK: By name

    var patternCount: Int { patterns.count }

    func subscriberCount(of name: Bytes, _ kind: SubscriptionKind) -> Int {
        audiences[kind][name]?.count ?? 0
    }

    /// The matching names that have a subscriber, sorted. Nil if there are more than `countMax`.
    func names(_ kind: SubscriptionKind, matching pattern: GlobPattern, countMax: Int) -> [Bytes]? {
        var found: [Bytes] = []
        for name in audiences[kind].keys where pattern.matches(name) {
            guard found.count < countMax else { return nil }
            found.append(name)
        }
        return found.sorted { $0.lexicographicallyPrecedes($1) }
    }

    /// Returns the receivers of a message: the channel's subscribers, with a nil `pattern`, then the subscribers of
    /// each matching pattern. Patterns do not match shard channels.
    public func receivers(of publication: Publication)
        -> [(pattern: Bytes?, subscribers: [Subscriber])]
    {
        var found: [(pattern: Bytes?, subscribers: [Subscriber])] = []
        if let direct = audiences[publication.isSharded ? .shardChannel : .channel][
            publication.channel]
        {
            found.append((nil, direct))
        }
        guard !publication.isSharded else { return found }
        for pattern in patterns where pattern.matches(publication.channel) {
            found.append((pattern.bytes, audiences[.pattern][pattern.bytes]!))
        }
        return found
    }
}
