import KVBase

/// Executes routers' pub/sub requests at the hub, the one node that relays all messages. It keeps the cluster's
/// subscriptions, and forwards published messages.
struct Broker: Sendable {
    typealias RouterID = Hub.RouterID

    /// The most work spent on one batch, so that the event loop does not stall and the node's groups keep their leader.
    /// The router resends the remaining requests. A unit is one byte matched against one pattern, a few nanoseconds.
    private static let workMax = 2 << 20
    /// The units of work (see `workMax`) charged for touching one subscription or pattern.
    private static let entryWork = 16
    /// The most unsent bytes that a router's connection may have before they are attributed to users. A router that
    /// keeps up thus needs no bookkeeping.
    private static let unattributedBytesMax = 1 << 20

    /// All subscriptions. A subscriber's ID has its router in the high 32 bits and its client number in the low 32.
    private var subscriptions = SubscriptionBudget()
    /// The routers that have attached, and whether each receives messages yet.
    private var isStreaming: [RouterID: Bool] = [:]
    private var backlogs: [RouterID: UserBacklog] = [:]
    private(set) var cutOffCount: UInt64 = 0

    private var index: SubscriptionIndex { subscriptions.index }
    var subscriptionCount: Int { index.count }

    // MARK: Routers

    /// Registers a router that begins to join, and drops its subscriptions. Its new subscriptions receive nothing until
    /// `startStream`.
    mutating func attach(_ router: RouterID) {
        removeSubscriptions(of: router)
        isStreaming[router] = false
    }

    mutating func startStream(to router: RouterID) { isStreaming[router] = true }

    mutating func remove(clients: [UInt32], of router: RouterID) {
        for client in clients { subscriptions.removeAll(of: Self.subscriber(router, client)) }
    }

    mutating func remove(router: RouterID) {
        removeSubscriptions(of: router)
        (isStreaming[router], backlogs[router]) = (nil, nil)
    }

    mutating func removeAll() { (subscriptions, isStreaming, backlogs) = (.init(), [:], [:]) }

    private mutating func removeSubscriptions(of router: RouterID) {
        for subscriber in index.unorderedSubscribers.filter({ Self.router(of: $0) == router }) {
            subscriptions.removeAll(of: subscriber)
        }
    }

    // MARK: Requests

    /// Executes `requests` in order until `workMax` is reached, and returns the results of those executed. `backlog`
    /// returns the unsent bytes of a router's connection.
    mutating func execute(
        _ requests: [HubRequest], from router: RouterID, users: [UInt32: String],
        backlog: (RouterID) -> Int, into output: inout Hub.Output
    ) -> [HubResult] {
        Self.results(of: requests) { (request, work) throws(DatabaseError) in
            switch request {
            case .publish(let publication):
                return .counts([forward(publication, &work, backlog, &output)])
            case .reportLoss(let publication):
                dropReceivers(of: publication, &work, &output)
                return .counts([])
            case .subscribe(let client, let kind, let names):
                work += names.count * Self.entryWork
                try subscriptions.insert(
                    names, kind, for: Self.subscriber(router, client), user: users[client] ?? "",
                    isRestored: false)
                return .counts([])
            case .unsubscribe(let client, let kind, let listed):
                let subscriber = Self.subscriber(router, client)
                let names = listed.isEmpty ? index.names(of: subscriber, kind) : listed
                work += names.count * Self.entryWork
                subscriptions.remove(names, kind, for: subscriber)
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
    }

    /// Re-creates subscriptions that an earlier hub has confirmed, in order until `workMax` is reached, and returns the
    /// results. Any other kind of request fails.
    mutating func restore(_ requests: [HubRequest], from router: RouterID, users: [UInt32: String])
        -> [HubResult]
    {
        Self.results(of: requests) { (request, work) throws(DatabaseError) in
            guard case .subscribe(let client, let kind, let names) = request else {
                throw DatabaseError(.malformed, "protocol error: only subscriptions are restored")
            }
            work += names.count * Self.entryWork
            try subscriptions.insert(
                names, kind, for: Self.subscriber(router, client), user: users[client] ?? "",
                isRestored: true)
            return .counts([])
        }
    }

    private static func results(
        of requests: [HubRequest],
        _ execute: (HubRequest, _ work: inout Int) throws(DatabaseError) -> HubResult
    ) -> [HubResult] {
        var results: [HubResult] = []
        var work = 0
        for request in requests {
            guard work < workMax else { break }
            work += entryWork + request.byteCount
            do throws(DatabaseError) {
                try request.checkSizes()
                results.append(try execute(request, &work))
            } catch {
                results.append(.failure(error))
            }
        }
        return results
    }

    /// Sends a message to the routers of its subscribers, and returns the number of receivers. On a router with too
    /// many unsent bytes, subscriptions may be dropped instead.
    private mutating func forward(
        _ publication: Publication, _ work: inout Int,
        _ backlog: (RouterID) -> Int, _ output: inout Hub.Output
    ) -> UInt32 {
        work += index.patternCount * (Self.entryWork + publication.channel.count)
        var counts: [RouterID: UInt32] = [:]
        let receivers = index.receivers(of: publication)
        for (_, subscribers) in receivers {
            work += subscribers.count * Self.entryWork
            for subscriber in subscribers { counts[Self.router(of: subscriber), default: 0] += 1 }
        }
        var total: UInt32 = 0
        for (router, subscribed) in counts.sorted(by: { $0.key < $1.key })
        where isStreaming[router] == true {
            var count = subscribed
            let unsentBytes = backlog(router)
            if unsentBytes > Self.unattributedBytesMax {
                let local = receivers.flatMap(\.subscribers).filter {
                    Self.router(of: $0) == router
                }
                work += counts.count * local.count
                count = enforceShares(of: router, unsentBytes, publication, to: local, &output)
            } else if !backlogs.isEmpty {
                backlogs[router] = nil
            }
            guard count > 0 else { continue }
            work += publication.byteCount
            total += count
            output.append((router, .message(publication)))
        }
        return total
    }

    /// Unsubscribes the receivers of a lost message, or all subscribers for nil, and tells their routers. A router that
    /// receives no messages yet learns of the loss when it joins.
    private mutating func dropReceivers(
        of publication: Publication?, _ work: inout Int, _ output: inout Hub.Output
    ) {
        let receivers = Set(
            publication.map { index.receivers(of: $0).flatMap(\.subscribers) } ?? index.subscribers)
        work += index.patternCount * (Self.entryWork + (publication?.channel.count ?? 0))
        work += receivers.count * Self.entryWork
        let byRouter = Dictionary(grouping: receivers.sorted(), by: Self.router)
        for (router, subscribers) in byRouter.sorted(by: { $0.key < $1.key })
        where isStreaming[router] == true {
            let clients = subscribers.map { UInt32(truncatingIfNeeded: $0) }
            remove(clients: clients, of: router)
            output.append((router, .dropped(clients)))
        }
    }

    /// Charges a message for a slow router to the users of its `receivers`, the subscribers on that router.
    /// Unsubscribes the receivers whose user has exceeded its share of the unsent bytes, and returns how many remain.
    private mutating func enforceShares(
        of router: RouterID, _ unsentBytes: Int, _ publication: Publication,
        to receivers: [SubscriptionIndex.Subscriber], _ output: inout Hub.Output
    ) -> UInt32 {
        var backlog = backlogs.removeValue(forKey: router) ?? UserBacklog()
        backlog.trim(to: unsentBytes)
        var (users, dropped, count) = (Set<String>(), Set<UInt32>(), UInt32(0))
        let byteCount = publication.frameByteCount
        for subscriber in receivers {
            let user = subscriptions.user(of: subscriber)
            if backlog.admits(byteCount, for: user, unsentBytes: unsentBytes) {
                users.insert(user)
                count += 1
            } else {
                dropped.insert(UInt32(truncatingIfNeeded: subscriber))
            }
        }
        if count > 0 { backlog.append(byteCount: byteCount, for: users.sorted()) }
        backlogs[router] = backlog
        guard !dropped.isEmpty else { return count }
        let clients = dropped.sorted()
        remove(clients: clients, of: router)
        cutOffCount += 1
        output.append((router, .dropped(clients)))
        return count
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
