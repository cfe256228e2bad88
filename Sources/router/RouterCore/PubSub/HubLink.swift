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
    /// The state of the hub protocol; nil until the router first uses pub/sub.
    private var member: HubMember?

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
        let wake = member?.nextWake(hasWork: hasWork) ?? now
        return min(
            max(wake, now), queue.nextDeadline,
            hasWork && createAt > now ? createAt : .distantFuture)
    }

    private var isInUse: Bool { member != nil || hasCalls }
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
            request, of: pipeline, user: user,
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
        member?.depart(client)
    }

    // MARK: The end of the turn

    /// Switches to the hub that the cluster map names, and fails the calls that were rejected or have timed out.
    func settle() {
        guard isInUse else { return }
        followHub()
        for (call, error) in exchange(&rejected, with: []) { call.completion(.failure(error)) }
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
        guard isInUse else { return }
        // The first request may have been submitted since `settle`.
        if member == nil { followHub() }
        if keys == nil, !queue.isEmpty { createTable() }
        var effects: [HubMember.Effect] = []
        if mustLeave {
            member.take()!.leave(into: &effects)
        } else {
            member!.flush(
                now: now, subscriptions: { router.subscribers.index },
                user: { router.clients[$0]?.connection.userName ?? "" }, takeWork: takeWork,
                into: &effects)
        }
        perform(effects)
    }

    private func followHub() {
        if member == nil { member = HubMember(id: memberID, timeout: requestDeadline, now: now) }
        var effects: [HubMember.Effect] = []
        let reachable = target.flatMap { router.core.isOpen($0.node) ? $0 : nil }
        member!.timeout = requestDeadline
        member!.advance(to: reachable, now: now, into: &effects)
        perform(effects)
    }

    private func takeWork() -> HubMember.Work? {
        guard !queue.isEmpty else { return nil }
        inFlight = dequeued(queue.takeBatch())
        guard !inFlight.isEmpty else { return nil }
        return HubMember.Work(
            inFlight.map(\.request), hasCommittedMessages: inFlight.contains(where: \.isCommitted))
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
        guard router.hasMap, !isCreatingTable, createAt <= now else { return }
        isCreatingTable = true
        router.createDatabase(.zero) { [unowned self] _ in
            isCreatingTable = false
            router.tick()
            if keys == nil { createAt = now + Self.creationDelay }
        }
    }

    // MARK: Events

    func receive(_ event: HubEvent, from node: NodeID) throws(DatabaseError) {
        var effects: [HubMember.Effect] = []
        try member?.receive(event, from: node, now: now, into: &effects)
        perform(effects)
    }

    /// Handles the loss of a node's connection, which must already be marked as closed. `hasFinished` means that the
    /// node has responded to all that it executed, so an unanswered batch can be resent.
    func nodeDidClose(_ node: NodeID, hasFinished: Bool = false) {
        var effects: [HubMember.Effect] = []
        member?.nodeDidClose(node, hasFinished: hasFinished, now: now, into: &effects)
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
        let calls = exchange(&inFlight, with: [])
        if !results.isEmpty { timeout = nil }
        queue.putBack(Array(calls[results.count...]))
        for (call, result) in zip(calls, results) { call.completion(result) }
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

    private static func queueFull(for user: String) -> DatabaseError {
        let limit = "\(HubQueue.weightMax >> 20) MiB of requests"
        return DatabaseError(
            .overloaded,
            "user '\(user)' has used its share of the \(limit) that may wait for the pub/sub hub; try again"
        )
    }

    private static let timedOut = DatabaseError(
        .deadlineExceeded,
        "the pub/sub hub (the leader of the first shard of _keys) is not available; nothing was applied"
    )
    private static let unconfirmed = DatabaseError(
        .unknownOutcome, "the pub/sub hub did not respond; the message may have been delivered")
}
