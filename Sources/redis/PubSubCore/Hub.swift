import KVBase

/// The cluster's pub/sub broker. It is empty unless its node leads the first shard of `_keys`.
public struct Hub: Sendable {
    /// Names one connection of a router, and is never reused.
    public typealias RouterID = UInt32
    /// The events to send to routers, which must be sent in this order.
    public typealias Output = [(router: RouterID, event: HubEvent)]

    /// Whether the node is the hub that a batch is meant for.
    public enum Standing: Sendable {
        /// The node owns the shard and has a lease in that term, so no other node is the hub.
        case serving
        case notLeader
        case staleEpoch
    }

    /// The work after which the rest of a batch is left for the router to resend, so that the node's groups keep their
    /// leader. A unit is one byte matched against one pattern, a few nanoseconds.
    static let workMax = 2 << 20
    /// The work of touching one subscription or pattern.
    private static let entryWork = 16

    /// The leadership under which the current subscriptions were made; nil while this node is not the hub.
    public private(set) var term: HubTerm?
    /// All subscriptions. A subscriber's ID has its router in the high 32 bits and its client number in the low 32.
    private var index = SubscriptionIndex()
    /// How often a router lost its subscriptions because its connection had too many unsent bytes.
    public private(set) var cutOffCount: UInt64 = 0

    public init() {}

    public var subscriptionCount: Int { index.count }

    // MARK: Events

    /// Executes a router's requests, or refuses them if this is not the hub. `backlog` is a router's unsent bytes.
    public mutating func receive(
        _ batch: HubBatch, from router: RouterID, standing: Standing,
        backlog: (RouterID) -> Int, into output: inout Output
    ) {
        guard standing == .serving else {
            let refusal = HubEvent.refused(
                serial: batch.serial, isMapStale: standing == .staleEpoch)
            return output.append((router, refusal))
        }
        if term != batch.term {
            resign(into: &output)
            term = batch.term
        }
        var results: [HubResult] = []
        var work = 0
        for request in batch.requests {
            guard work < Self.workMax else { break }
            do throws(DatabaseError) {
                results.append(try execute(request, router, &work, backlog, &output))
            } catch {
                results.append(.failure(error))
            }
        }
        output.append((router, .results(serial: batch.serial, results)))
    }

    public mutating func remove(clients: [UInt32], of router: RouterID) {
        for client in clients { index.removeAll(of: Self.subscriber(router, client)) }
    }

    /// Removes all subscriptions of a router whose connection has ended.
    public mutating func remove(router: RouterID) {
        for subscriber in index.subscribers where Self.router(of: subscriber) == router {
            index.removeAll(of: subscriber)
        }
    }

    /// Drops all subscriptions and tells their routers, because the node no longer leads in `term`.
    public mutating func resign(into output: inout Output) {
        guard let term else { return }
        for router in Set(index.subscribers.map(Self.router)).sorted() {
            output.append((router, .ended(term)))
        }
        (self.term, index) = (nil, SubscriptionIndex())
    }

    // MARK: Requests

    private mutating func execute(
        _ request: HubRequest, _ router: RouterID, _ work: inout Int,
        _ backlog: (RouterID) -> Int, _ output: inout Output
    ) throws(DatabaseError) -> HubResult {
        work += Self.entryWork + request.byteCount
        try request.checkSizes()
        switch request {
        case .publish(let publication):
            return .counts([forward(publication, &work, backlog, &output)])
        case .subscribe(let client, let kind, let names):
            work += names.count * Self.entryWork
            let subscriber = Self.subscriber(router, client)
            try checkSpace(for: names, kind, subscriber)
            for name in names { index.insert(name, kind, for: subscriber) }
            return .counts([])
        case .unsubscribe(let client, let kind, let listed):
            let subscriber = Self.subscriber(router, client)
            let names = listed.isEmpty ? index.names(of: subscriber, kind) : listed
            work += names.count * Self.entryWork
            for name in names { index.remove(name, kind, for: subscriber) }
            return .counts([])
        case .listNames(let kind, let pattern):
            // Ends the batch, which also keeps its results within a frame.
            work = Self.workMax
            return .names(try names(kind, matching: pattern))
        case .countSubscribers(let kind, let names):
            work += names.count * Self.entryWork
            return .counts(names.map { UInt32(index.subscriberCount(of: $0, kind)) })
        case .countPatterns: return .counts([UInt32(index.patternCount)])
        }
    }

    /// Sends a message to the routers of its subscribers, and returns the number of receivers.
    private mutating func forward(
        _ publication: Publication, _ work: inout Int, _ backlog: (RouterID) -> Int,
        _ output: inout Output
    ) -> UInt32 {
        work += index.patternCount * (Self.entryWork + publication.channel.count)
        var counts: [RouterID: UInt32] = [:]
        for (_, subscribers) in index.receivers(of: publication) {
            work += subscribers.count * Self.entryWork
            for subscriber in subscribers { counts[Self.router(of: subscriber), default: 0] += 1 }
        }
        var total: UInt32 = 0
        for (router, count) in counts.sorted(by: { $0.key < $1.key }) {
            guard backlog(router) <= PubSubLimits.routerBacklogBytesMax else {
                remove(router: router)
                cutOffCount += 1
                output.append((router, .ended(term!)))
                continue
            }
            work += publication.byteCount
            total += count
            output.append((router, .message(publication)))
        }
        return total
    }

    /// Checks the limits on subscriptions in advance, since a request subscribes to all of its names or to none.
    private func checkSpace(
        for names: [Bytes], _ kind: SubscriptionKind, _ subscriber: SubscriptionIndex.Subscriber
    ) throws(DatabaseError) {
        let added = Set(names.filter { !index.contains($0, kind, for: subscriber) })
        guard index.count(of: subscriber) + added.count <= PubSubLimits.namesMax else {
            throw DatabaseError(
                .tooLarge, "a connection can have at most \(PubSubLimits.namesMax) subscriptions")
        }
        let addedBytes = added.reduce(0) { $0 + $1.count }
        guard index.count + added.count <= PubSubLimits.subscriptionsMax,
            index.byteCount + addedBytes <= PubSubLimits.subscribedBytesMax
        else {
            throw DatabaseError(
                .overloaded,
                "the cluster can have at most \(PubSubLimits.subscriptionsMax) subscriptions, whose"
                    + " names total \(PubSubLimits.subscribedBytesMax >> 20) MiB")
        }
        guard kind == .pattern else { return }
        let newCount = added.count { index.subscriberCount(of: $0, kind) == 0 }
        guard index.patternCount + newCount <= PubSubLimits.patternsMax else {
            throw DatabaseError(
                .overloaded,
                "the cluster can have at most \(PubSubLimits.patternsMax) distinct patterns")
        }
        for name in added { _ = try GlobPattern(validating: name) }
    }

    private func names(_ kind: SubscriptionKind, matching pattern: Bytes) throws(DatabaseError)
        -> [Bytes]
    {
        let pattern = try GlobPattern(validating: pattern)
        guard let names = index.names(kind, matching: pattern, countMax: PubSubLimits.namesMax),
            PubSubLimits.byteCount(of: names) <= PubSubLimits.listBytesMax
        else {
            throw DatabaseError(
                .tooLarge,
                "more than \(PubSubLimits.namesMax) channels or \(PubSubLimits.listBytesMax >> 20)"
                    + " MiB of names match: use a narrower pattern")
        }
        return names
    }

    private static func subscriber(_ router: RouterID, _ client: UInt32)
        -> SubscriptionIndex.Subscriber
    {
        UInt64(router) << 32 | UInt64(client)
    }

    private static func router(of subscriber: SubscriptionIndex.Subscriber) -> RouterID {
        RouterID(subscriber >> 32)
    }
}
