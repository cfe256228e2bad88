import KVBase
import PubSubCore
import ShardCore

/// A router's link to the pub/sub hub, which is the leader of the first shard of `_keys`. Only one batch of requests is
/// in flight, so a refused request can be resent in order.
final class HubLink {
    /// The pause after the hub has refused a batch, and between attempts to create `_keys`.
    static let retryDelay = Nanoseconds.milliseconds(20)
    /// How long publications wait for subscribers to reconnect to a new hub.
    static let resubscribeTime = Nanoseconds.milliseconds(200)
    /// How long a former hub may take to respond to its last batch, which holds up the next one.
    static let formerHubTimeout = Nanoseconds.seconds(1)

    private struct Address: Equatable {
        let node: NodeID
        let term: HubTerm
    }

    private struct Flight {
        let serial: UInt64
        let node: NodeID
        let calls: [HubCall]
        var deadline: Instant
        /// The hub was lost meanwhile, which undoes the batch's changes of subscriptions.
        var isOrphaned = false
    }

    private unowned let router: Router
    private var queue = HubQueue()
    /// Calls that failed at submission. They complete at the end of the turn.
    private var rejected: [(call: HubCall, error: DatabaseError)] = []
    private var flight: Flight?
    private var serial: UInt64 = 0
    /// The last known hub. It stays during an election, until the map names another.
    private var address: Address?
    /// The clients that may have subscriptions at the hub, and those whose departure has yet to be sent to it.
    private var registered: Set<UInt32> = []
    private var departures: [UInt32] = []
    private var retryAt = Instant.origin
    /// The earliest time to send publications, so that subscribers can first reconnect to a new hub. Nil from the loss
    /// of a hub until the next is connected.
    private var publishAt: Instant? = .origin
    private var isCreatingTable = false
    /// When the last call that timed out was submitted, and when it timed out; nil once the hub has responded again.
    private var timeout: (since: Instant, at: Instant)?

    init(router: Router) { self.router = router }

    var isIdle: Bool { queue.isEmpty && rejected.isEmpty && flight == nil }
    var hasRejected: Bool { !rejected.isEmpty }

    /// Since when the hub has been unreachable, if a call has just timed out.
    var outage: Instant? { timeout.flatMap { now - $0.at <= requestDeadline ? $0.since : nil } }

    var nextWake: Instant {
        guard rejected.isEmpty else { return now }
        var wake = min(queue.nextDeadline, flight?.deadline ?? .distantFuture)
        guard !queue.isEmpty else { return wake }
        if retryAt > now { wake = min(wake, retryAt) }
        if let publishAt, publishAt > now { wake = min(wake, publishAt) }
        return wake
    }

    private var now: Instant { router.now }
    private var requestDeadline: Nanoseconds { router.settings.tuning.requestDeadline }

    // MARK: Requests

    /// Queues a request for the hub. `completion` never runs during this call. If `pipeline` closes it may not run at
    /// all, unless the request is a publication.
    func submit(
        _ request: HubRequest, of pipeline: Pipeline?,
        completion: @escaping (HubResult) -> Void
    ) {
        let call = HubCall(
            request, of: pipeline, now: now, timeout: requestDeadline, completion: completion)
        do throws(DatabaseError) {
            try request.checkSizes()
            guard queue.append(call) else { throw Self.queueFull }
        } catch {
            rejected.append((call, error))
        }
    }

    /// Ends the client's subscriptions at the hub, before any later request of this router.
    func depart(_ client: UInt32) {
        if registered.remove(client) != nil { departures.append(client) }
    }

    // MARK: The end of the turn

    /// Switches to the hub that the cluster map names, and fails the calls that were rejected or have timed out.
    func settle() {
        guard address != nil || !isIdle else { return }
        if let flight, flight.deadline <= now {
            if !flight.isOrphaned { loseHub() }
            abandonFlight()
        }
        followMap()
        for (call, error) in exchange(&rejected, with: []) { call.completion(.failure(error)) }
        if router.knowsFormatVersion, router.formatVersion < .pubSub {
            for call in queue.takeExpired(at: .distantFuture) {
                call.completion(.failure(Self.needsFormatVersion6))
            }
        }
        guard queue.nextDeadline <= now else { return }
        for call in queue.takeExpired(at: now) {
            timeout = (call.submitted, now)
            call.completion(.failure(Self.timedOut))
        }
    }

    /// Sends the departures and the next batch.
    func flush() {
        sendDepartures()
        guard flight == nil, !queue.isEmpty, retryAt <= now, router.formatVersion >= .pubSub else {
            return
        }
        guard let location = firstShard else { return createTable() }
        guard let address, address.term.group == location.group, router.core.isOpen(address.node)
        else { return }
        let mayPublish = publishAt.map { $0 <= now } ?? false
        let calls = queue.takeBatch(withPublications: mayPublish)
        guard !calls.isEmpty else { return }
        for call in calls {
            if case .subscribe(let client, _, _) = call.request { registered.insert(client) }
        }
        serial += 1
        flight = Flight(
            serial: serial, node: address.node, calls: calls, deadline: now + requestDeadline)
        let batch = HubBatch(
            serial: serial, term: address.term, shard: location.shard, epoch: location.epoch,
            requests: calls.map(\.request))
        router.host.send(.batch(batch), toHub: address.node)
    }

    private func sendDepartures() {
        guard !departures.isEmpty else { return }
        if let node = address?.node, router.core.isOpen(node) {
            router.host.send(.departures(departures), toHub: node)
        }
        departures = []
    }

    // MARK: Finding the hub

    private var firstShard: ShardLocation? {
        router.core.map.table(of: .zero)?.index.locate(.noBytes)
    }

    private func followMap() {
        if let group = firstShard?.group, let leader = router.core.map.leader(of: group),
            leader.node != .none
        {
            let found = Address(node: leader.node, term: HubTerm(group: group, term: leader.term))
            if found != address {
                if address != nil { loseHub() }
                (address, retryAt) = (found, .origin)
            }
        }
        if publishAt == nil, let address, router.core.isOpen(address.node) {
            publishAt = now + Self.resubscribeTime
        }
    }

    private func createTable() {
        guard router.knowsFormatVersion, !isCreatingTable else { return }
        isCreatingTable = true
        router.ensureTable(DatabaseID.zero.encodedTableName, isHash: false) { [unowned self] _ in
            isCreatingTable = false
            router.tick()
            if firstShard == nil { retryAt = now + Self.retryDelay }
        }
    }

    // MARK: Events

    func receive(_ event: HubEvent, from node: NodeID) throws(DatabaseError) {
        switch event {
        case .message(let publication):
            if node == address?.node { router.subscribers.deliver(publication) }
        case .ended(let term):
            if address == Address(node: node, term: term) { loseHub() }
        case .refused(let serial, let isMapStale):
            guard let flight, flight.serial == serial else { return }
            self.flight = nil
            queue.putBack(flight.calls)
            if !flight.isOrphaned { retryAt = now + Self.retryDelay }
            if isMapStale { router.host.refreshMap() }
        case .results(let serial, let results):
            guard let flight, flight.serial == serial else { return }
            guard results.count <= flight.calls.count else {
                throw DatabaseError(.malformed, "protocol error: more results than requests")
            }
            (self.flight, timeout) = (nil, nil)
            func isUndone(_ call: HubCall) -> Bool {
                flight.isOrphaned && call.changesSubscriptions
            }
            queue.putBack(
                flight.calls[..<results.count].filter(isUndone) + flight.calls[results.count...])
            for (call, result) in zip(flight.calls, results) where !isUndone(call) {
                call.completion(result)
            }
        }
    }

    /// Handles the loss of a node's connection, which must already be marked as closed. `hasFinished` means that the
    /// node has responded to all that it executed, so an unanswered batch can be resent.
    func nodeDidClose(_ node: NodeID, hasFinished: Bool = false) {
        if node == address?.node { loseHub() }
        guard node == flight?.node else { return }
        if hasFinished { queue.putBack(flight.take()!.calls) } else { abandonFlight() }
    }

    /// Ends all subscriptions, since messages may be missed from now on. The former hub is asked to drop them too.
    private func loseHub() {
        departures += registered.sorted()
        registered = []
        sendDepartures()
        publishAt = nil
        if let deadline = flight?.deadline {
            flight?.isOrphaned = true
            flight?.deadline = min(deadline, now + Self.formerHubTimeout)
        }
        router.subscribers.closeAll()
    }

    /// Gives up the batch in flight. Its publications may have been delivered, so they are never sent again.
    private func abandonFlight() {
        guard let calls = flight.take()?.calls else { return }
        queue.putBack(calls.filter { !$0.isPublication })
        for call in calls where call.isPublication { call.completion(.failure(Self.unconfirmed)) }
    }

    // MARK: Errors

    private static let queueFull = DatabaseError(
        .overloaded,
        "more than \(HubQueue.weightMax >> 20) MiB of requests are waiting for the pub/sub hub; try again"
    )
    private static let timedOut = DatabaseError(
        .deadlineExceeded,
        "the pub/sub hub (the leader of the first shard of _keys) is not available; nothing was applied"
    )
    private static let unconfirmed = DatabaseError(
        .unknownOutcome, "the pub/sub hub did not respond; the message may have been delivered")
    private static let needsFormatVersion6 = DatabaseError(
        .unavailable, "pub/sub requires cluster format version 6: see kvctl upgrade status")
}
