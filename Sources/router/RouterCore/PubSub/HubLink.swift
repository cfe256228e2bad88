import KVBase
import PubSubCore
import RedisCommands
import ShardCore

/// A router's link to the pub/sub hub, the node that relays messages between routers. The hub is the leader of the
/// first shard of `_keys`. The link queues the requests of clients, finds the hub in the cluster map, and carries out
/// the effects of the hub protocol.
final class HubLink {
    /// The pause between attempts to create `_keys`.
    private static let creationDelay = Nanoseconds.milliseconds(20)
    /// The most channels with a queued loss report. Further losses are reported for all channels.
    private static let lostChannelsMax = 256

    private unowned let router: Router
    private let memberID: MemberID
    /// The state of the hub protocol of format version 7 and later; nil until the router first uses pub/sub at that
    /// version. While it is nil, `legacy` runs the older protocol.
    private var member: HubMember?
    private var legacy = TermBoundSession()

    private var queue = HubQueue()
    private var inFlight: [HubCall] = []
    /// The requests that were rejected on submission, with their errors. `settle` calls their completion handlers at
    /// the end of the turn.
    private var rejected: [(call: HubCall, error: DatabaseError)] = []
    /// The channels of the loss reports that are in `queue`, as messages without content; nil stands for all channels.
    private var queuedLosses: Set<Publication?> = []
    private var isCreatingTable = false
    private var createAt = Instant.origin
    /// When the last call that timed out was submitted, and when it timed out; nil once the hub has responded again.
    private var timeout: (since: Instant, at: Instant)?

    init(router: Router, memberID: MemberID) { (self.router, self.memberID) = (router, memberID) }

    var isIdle: Bool { !hasCalls && !mustLeave }
    var hasRejected: Bool { !rejected.isEmpty }

    /// The time since which the hub has been unreachable: when the last request that timed out was submitted. Nil if no
    /// request has timed out within the last `requestDeadline`, or if the hub has responded since.
    var outage: Instant? { timeout.flatMap { now - $0.at <= requestDeadline ? $0.since : nil } }

    var nextWake: Instant {
        guard rejected.isEmpty, !mustLeave else { return now }
        guard isInUse else { return .distantFuture }
        let hasWork = !queue.isEmpty
        let wake = member?.nextWake(hasWork: hasWork) ?? legacy.nextWake(hasWork: hasWork, now: now)
        return min(
            max(wake, now), queue.nextDeadline,
            hasWork && createAt > now ? createAt : .distantFuture)
    }

    private var isInUse: Bool { member != nil || legacy.node != nil || hasCalls }
    private var hasCalls: Bool { !(queue.isEmpty && rejected.isEmpty && inFlight.isEmpty) }

    /// Whether the router is shutting down, has no clients or hub requests left, and has yet to give up its lease at
    /// the hub.
    private var mustLeave: Bool {
        router.shutdown != .none && member != nil && router.clients.count == 0 && !hasCalls
    }

    private var now: Instant { router.now }
    private var requestDeadline: Nanoseconds { router.settings.tuning.requestDeadline }

    // MARK: Requests

    /// Queues a request for the hub. `completion` never runs during this call. If `pipeline` closes, `completion` may
    /// never run, unless the request is a publication. `isCommitted` means that the request publishes a message of a
    /// script or transaction that has committed.
    func submit(
        _ request: HubRequest, of pipeline: Pipeline?, user: String, isCommitted: Bool = false,
        completion: @escaping (HubResult) -> Void
    ) {
        let call = HubCall(
            request, of: pipeline, user: router.formatVersion >= .hubHandovers ? user : nil,
            isCommitted: isCommitted, now: now, timeout: requestDeadline, completion: completion)
        do throws(DatabaseError) {
            try request.checkSizes()
            guard queue.append(call) else { throw Self.queueFull(for: call.user) }
        } catch {
            rejected.append((call, error))
        }
    }

    /// Has the hub close the subscribers that may have missed `message`, or all subscribers for nil. The report is
    /// repeated until a hub confirms it, or the router stops.
    func reportLoss(of message: Publication?, user: String) {
        guard router.formatVersion >= .lossReports else { return }
        var channel = message?.withoutContent
        // Nobody can subscribe to a channel whose name is too long.
        guard channel?.channel.count ?? 0 <= PubSubLimits.nameBytesMax else { return }
        if queuedLosses.count >= Self.lostChannelsMax, !queuedLosses.contains(channel) {
            channel = nil
        }
        guard queuedLosses.insert(channel).inserted else { return }
        let call = HubCall(
            .reportLoss(channel), of: nil, user: user, isCommitted: true, now: now,
            timeout: requestDeadline
        ) { [unowned self, channel] result in
            guard case .failure = result, router.shutdown == .none else { return }
            reportLoss(of: channel, user: user)
        }
        queue.appendBeyondLimit(call)
    }

    /// Returns `calls`, which have left the queue, so that a later loss on the same channel is reported again.
    private func dequeued(_ calls: [HubCall]) -> [HubCall] {
        for call in calls {
            if case .reportLoss(let channel) = call.request { queuedLosses.remove(channel) }
        }
        return calls
    }

    /// Ends the client's subscriptions at the hub, before any later request of this router.
    func depart(_ client: UInt32) {
        if member != nil { member!.depart(client) } else { legacy.depart(client) }
    }

    // MARK: The end of the turn

    /// Switches to the hub that the cluster map names, and fails the calls that were rejected or have timed out.
    func settle() {
        guard isInUse else { return }
        var effects: [HubMember.Effect] = []
        if member == nil {
            legacy.advance(to: target, isOpen: { router.core.isOpen($0) }, now: now, into: &effects)
            perform(exchange(&effects, with: []))
            if router.formatVersion >= .hubHandovers, !legacy.hasFlight { becomeMember() }
        }
        let reachable = target.flatMap { router.core.isOpen($0.node) ? $0 : nil }
        member?.timeout = requestDeadline
        member?.advance(to: reachable, now: now, into: &effects)
        perform(effects)
        for (call, error) in exchange(&rejected, with: []) { call.completion(.failure(error)) }
        if router.knowsFormatVersion, router.formatVersion < .pubSub {
            for call in queue.takeExpired(at: .distantFuture) {
                call.completion(.failure(Self.needsFormatVersion6))
            }
        }
        guard queue.nextDeadline <= now else { return }
        for call in dequeued(queue.takeExpired(at: now)) {
            timeout = (call.submitted, now)
            call.completion(.failure(Self.timedOut))
            // The client keeps its subscriptions, but the hub may have stopped sending their messages.
            if call.isInDoubt, !call.isObsolete, case .unsubscribe(let client, _, _) = call.request
            {
                router.subscribers.close([client])
            }
        }
    }

    /// Sends the hub the next batch of queued requests, and the IDs of clients that have left. Requests the creation of
    /// `_keys` if requests are waiting and the table does not exist. Leaves the hub if the router has finished shutting
    /// down.
    func flush() {
        guard isInUse, router.formatVersion >= .pubSub else { return }
        let location = keys?.index.locate(.noBytes)
        if location == nil, !queue.isEmpty { createTable() }
        var effects: [HubMember.Effect] = []
        if member == nil {
            let isOpen = legacy.node.map { router.core.isOpen($0) } ?? false
            legacy.flush(
                to: isOpen ? location.map { ($0.group, $0.shard, $0.epoch) } : nil,
                deadline: now + requestDeadline, now: now, takeRequests: takeRequests,
                into: &effects)
        } else if mustLeave {
            member.take()!.leave(into: &effects)
        } else {
            member!.flush(
                now: now, subscriptions: { router.subscribers.index },
                user: { router.clients[$0]?.connection.userName ?? "" }, takeWork: takeWork,
                into: &effects)
        }
        perform(effects)
    }

    private func becomeMember() {
        let hub = legacy.node.flatMap { router.core.isOpen($0) ? $0 : nil }
        member = HubMember(id: memberID, timeout: requestDeadline, legacyHub: hub, now: now)
        legacy = TermBoundSession()
    }

    private func takeRequests(withPublications: Bool) -> [HubRequest] {
        guard !queue.isEmpty else { return [] }
        inFlight = dequeued(queue.takeBatch(withPublications: withPublications))
        return inFlight.map(\.request)
    }

    private func takeWork() -> HubMember.Work? {
        let requests = takeRequests(withPublications: true)
        guard !requests.isEmpty else { return nil }
        return HubMember.Work(
            requests, hasCommittedMessages: inFlight.contains(where: \.isCommitted))
    }

    // MARK: Finding the hub

    private var keys: ClusterMap.NamedTable? { router.core.map.table(of: .zero) }

    private var target: HubMember.Target? {
        guard let keys, case let location = keys.index.locate(.noBytes),
            let leader = router.core.map.leader(of: location.group), leader.node != .none
        else { return nil }
        let seat = HubSeat(
            term: HubTerm(group: location.group, term: leader.term), shard: location.shard,
            epoch: location.epoch)
        return HubMember.Target(node: leader.node, seat: seat, table: keys.table.id)
    }

    private func createTable() {
        guard router.knowsFormatVersion, !isCreatingTable, createAt <= now else { return }
        isCreatingTable = true
        router.ensureTable(DatabaseID.zero.encodedTableName, isHash: false) { [unowned self] _ in
            isCreatingTable = false
            router.tick()
            if keys == nil { createAt = now + Self.creationDelay }
        }
    }

    // MARK: Events

    func receive(_ event: HubEvent, from node: NodeID) throws(DatabaseError) {
        var effects: [HubMember.Effect] = []
        if member != nil {
            try member!.receive(event, from: node, now: now, into: &effects)
        } else {
            try legacy.receive(event, from: node, now: now, into: &effects)
        }
        perform(effects)
    }

    /// Handles the loss of a node's connection, which must already be marked as closed. `hasFinished` means that the
    /// node has responded to all that it executed, so an unanswered batch can be resent.
    func nodeDidClose(_ node: NodeID, hasFinished: Bool = false) {
        var effects: [HubMember.Effect] = []
        if member != nil {
            member!.nodeDidClose(node, hasFinished: hasFinished, now: now, into: &effects)
        } else {
            legacy.nodeDidClose(node, hasFinished: hasFinished, now: now, into: &effects)
        }
        perform(effects)
    }

    private func perform(_ effects: [HubMember.Effect]) {
        for effect in effects {
            switch effect {
            case .send(let input, let node):
                if router.core.isOpen(node) { router.host.send(input, toHub: node) }
            case .deliver(let publication): router.subscribers.deliver(publication)
            case .complete(let results): complete(with: results)
            case .abandon: abandon()
            case .close(let clients): router.subscribers.close(clients)
            case .closeReceivers(let publications):
                router.subscribers.closeReceivers(of: publications)
            case .closeAll: router.subscribers.closeAll()
            case .refreshMap: router.host.refreshMap()
            }
        }
    }

    private func complete(with results: [HubResult]) {
        let (calls, isOrphaned) = (exchange(&inFlight, with: []), legacy.isOrphaned)
        if !results.isEmpty { timeout = nil }
        func isUndone(_ call: HubCall) -> Bool { isOrphaned && call.changesSubscriptions }
        queue.putBack(calls[..<results.count].filter(isUndone) + calls[results.count...])
        for (call, result) in zip(calls, results) where !isUndone(call) { call.completion(result) }
    }

    /// Gives up the batch in flight, whose outcome is unknown. Its publications may have been delivered, so they fail
    /// with `unknownOutcome` and are never sent again. Its other requests are queued again.
    private func abandon() {
        let calls = exchange(&inFlight, with: [])
        for call in calls { call.isInDoubt = true }
        queue.putBack(calls.filter { !$0.isPublication })
        for call in calls where call.isPublication { call.completion(.failure(Self.unconfirmed)) }
    }

    // MARK: Errors

    private static func queueFull(for user: String?) -> DatabaseError {
        let limit = "\(HubQueue.weightMax >> 20) MiB of requests"
        return DatabaseError(
            .overloaded,
            user.map {
                "user '\($0)' has used its share of the \(limit) that may wait for the pub/sub hub; try again"
            }
                ?? "more than \(limit) are waiting for the pub/sub hub; try again")
    }

    private static let timedOut = DatabaseError(
        .deadlineExceeded,
        "the pub/sub hub (the leader of the first shard of _keys) is not available; nothing was applied"
    )
    private static let unconfirmed = DatabaseError(
        .unknownOutcome, "the pub/sub hub did not respond; the message may have been delivered")
    private static let needsFormatVersion6 = DatabaseError(
        .unavailable, "pub/sub requires cluster format version 6: see kvctl upgrade status")
}
