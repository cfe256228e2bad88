import KVBase

/// A router's side of the hub protocol. It follows the hub from node to node, registers the
/// router's subscriptions at each, and collects the evidence by which `Tenure` decides what they may have missed.
///
/// One batch is in flight at a time, so a request that had no effect can be resent in order.
public struct HubMember: Sendable {
    /// Where the cluster map says that the hub is.
    public struct Target: Hashable, Sendable {
        public let node: NodeID
        public let seat: HubSeat
        /// The id of the table `_keys`, whose first shard determines the hub. If the table is replaced, earlier leases
        /// do not apply to the new hub.
        public let table: TableID

        public init(node: NodeID, seat: HubSeat, table: TableID) {
            (self.node, self.seat, self.table) = (node, seat, table)
        }
    }

    /// The requests of clients for one batch.
    public struct Work: Sendable {
        let requests: [HubRequest]
        let hasCommittedMessages: Bool

        /// `hasCommittedMessages` is true if the publisher of any of the messages has already been told of its success,
        /// as happens when a script publishes.
        public init(_ requests: [HubRequest], hasCommittedMessages: Bool) {
            (self.requests, self.hasCommittedMessages) = (requests, hasCommittedMessages)
        }
    }

    public enum Effect: Sendable {
        case send(HubInput, to: NodeID)
        case deliver(Publication)
        /// The results of the first requests of the `Work` in flight. The other requests had no effect, and must be
        /// sent again.
        case complete([HubResult])
        /// The `Work` in flight will get no response. Its publications may have been delivered; its other requests must
        /// be sent again.
        case abandon
        /// Closes these clients if they have subscriptions, because they may have missed a message.
        case close([UInt32])
        /// Closes the clients that would receive these messages, because they may have missed a message on the same
        /// channel.
        case closeReceivers([Publication])
        case closeAll
        case refreshMap
    }

    private enum Phase {
        case detached
        /// The member is registering its subscriptions at the hub. The value holds the requests that remain, and is nil
        /// until the subscriptions have been listed.
        case restoring(ArraySlice<HubRequest>?)
        /// The hub has received the member's `HandoverReport`, and has yet to send its `HubWelcome`.
        case resumed
        case joined
    }

    private struct Flight {
        let serial: UInt64
        let step: MemberStep
        let sentAt: Instant
        /// When the batch times out. A batch without client requests, such as a heartbeat, never does, since a router
        /// that was merely paused must not lose its stream of messages.
        let deadline: Instant
        let work: Work?
        /// The clients whose subscriptions the hub has dropped while this batch was in flight. A drop may undo a
        /// subscription that the batch's receipt confirms.
        var dropped: [UInt32] = []
    }

    /// The most names in one restoring request, and the approximate size after which a batch takes no more requests.
    private static let restoredNamesMax = 128
    private static let restoredBytesMax = 512 << 10

    private let id: MemberID
    /// How long a request may stay unanswered, and how long subscribers that may be missing messages stay connected.
    public var timeout: Nanoseconds

    private var target: Target?
    /// The node that gets the batches; nil while there is no connection.
    private var node: NodeID?
    private var phase = Phase.detached
    /// The id of the hub's tenure (one node's period as the hub) to which the member last attached; zero before the
    /// first.
    private var tenure: TenureID = 0
    private var isAdmitted = false
    private var flight: Flight?
    private var serial: UInt64 = 0
    private var retryAt = Instant.origin
    private var heartbeatAt = Instant.origin
    /// When to stop waiting for a former hub to send `HubEvent.sealed`; nil unless the member is waiting for that
    /// event.
    private var releaseDeadline: Instant?

    /// Whether `node` has sent this member every event since it joined, and may send more.
    private var isStreaming = false
    private var report = HandoverReport()
    private var rosterNumber: UInt64 = 0
    private var leaseEnd = Instant.origin
    /// When to close the subscribers if no hub has welcomed the member by then.
    private var patienceEnd: Instant?

    /// The clients that may have subscriptions at the hub, and those whose departure has yet to be sent to it.
    private var registered: Set<UInt32> = []
    private var departures: [UInt32] = []
    /// The clients that have left since the subscriptions were listed for restoring. Their numbers may be reused.
    private var departed: Set<UInt32> = []

    public init(id: MemberID, timeout: Nanoseconds, now: Instant) {
        (self.id, self.timeout, patienceEnd) = (id, timeout, now + timeout)
    }

    /// Returns when the next timer expires or the next batch is due, unless an event or new work comes first. `hasWork`
    /// is true if client requests are waiting to be sent.
    public func nextWake(hasWork: Bool) -> Instant {
        let timers = min(
            patienceEnd ?? .distantFuture, releaseDeadline ?? .distantFuture,
            flight?.deadline ?? .distantFuture)
        guard maySend else { return timers }
        return min(timers, isSettled && !hasWork ? max(retryAt, heartbeatAt) : retryAt)
    }

    private var maySend: Bool { flight == nil && node != nil && node == target?.node }

    private var isSettled: Bool { if case .joined = phase { isAdmitted } else { false } }

    // MARK: The router's actions

    /// Ends the client's subscriptions at the hub, before any later request of this router.
    public mutating func depart(_ client: UInt32) {
        guard registered.remove(client) != nil else { return }
        departures.append(client)
        if case .restoring = phase { departed.insert(client) }
    }

    /// Gives up the lease, so that no hub waits for this router. The member must not be used afterwards.
    public func leave(into effects: inout [Effect]) {
        if let node { effects.append(.send(.leave, to: node)) }
    }

    /// Follows the hub to `target`, which is nil while it is unknown or has no open connection, and runs the timers.
    public mutating func advance(to target: Target?, now: Instant, into effects: inout [Effect]) {
        if let target {
            if let table = self.target?.table, table != target.table {
                detach(hasFinished: false, now: now, into: &effects)
                (report, leaseEnd) = (HandoverReport(), .origin)
                effects.append(.closeAll)
            }
            if target != self.target { (retryAt, heartbeatAt) = (.origin, .origin) }
            self.target = target
        }
        if let flight, flight.deadline <= now {
            // The stream may be merely slow, so it lasts until the hub responds to the next attachment.
            endFlight(hasFinished: false, into: &effects)
            restart(now: now)
        }
        if let target, node != target.node { move(to: target.node, now: now, into: &effects) }
        if let releaseDeadline, releaseDeadline <= now {
            detach(hasFinished: false, now: now, into: &effects)
            node = target?.node
        }
        if let patienceEnd, patienceEnd <= now {
            self.patienceEnd = nil
            effects.append(.closeAll)
        }
    }

    private mutating func move(to next: NodeID, now: Instant, into effects: inout [Effect]) {
        guard isStreaming, let node else {
            detach(hasFinished: false, now: now, into: &effects)
            self.node = next
            return
        }
        guard releaseDeadline == nil else { return }
        releaseDeadline = now + HubTiming.formerHubTimeout
        effects.append(.send(.release(report.tenure), to: node))
    }

    /// Tells the hub which clients have left, and sends the next batch if one is due. `takeWork` is called only if its
    /// result will be sent.
    public mutating func flush(
        now: Instant, subscriptions: () -> SubscriptionIndex, user: (UInt32) -> String,
        takeWork: () -> Work?, into effects: inout [Effect]
    ) {
        if !departures.isEmpty {
            if let node { effects.append(.send(.departures(departures), to: node)) }
            departures = []
        }
        guard maySend, retryAt <= now, let target else { return }
        var (step, requests, work) = (MemberStep.work, [HubRequest](), Work?.none)
        switch phase {
        case .detached: step = .attach
        case .restoring(let listed):
            requests = restoringBatch(of: listed ?? list(subscriptions()))
            report.hasLease = now < leaseEnd
            step = requests.isEmpty ? .resume(report) : .restore
        case .resumed: break
        case .joined:
            guard isAdmitted else { break }
            work = takeWork()
            guard work != nil || heartbeatAt <= now else { return }
            requests = work?.requests ?? []
        }
        var users: [UInt32: String] = [:]
        for case .subscribe(let client, _, let names) in requests where !names.isEmpty {
            registered.insert(client)
            users[client] = user(client)
        }
        serial += 1
        heartbeatAt = now + HubTiming.heartbeatInterval
        flight = Flight(
            serial: serial, step: step, sentAt: now,
            deadline: work == nil ? .distantFuture : now + timeout, work: work)
        let header = MemberHeader(
            member: id, tenure: tenure, rosterNumber: rosterNumber, step: step, users: users)
        let batch = HubBatch(
            serial: serial, term: target.seat.term, shard: target.seat.shard,
            epoch: target.seat.epoch, requests: requests)
        effects.append(.send(.memberBatch(header, batch), to: target.node))
    }

    // MARK: Restoring

    private mutating func list(_ index: SubscriptionIndex) -> ArraySlice<HubRequest> {
        var requests: [HubRequest] = []
        for subscriber in index.subscribers {
            for kind in SubscriptionKind.allCases {
                let names = index.names(of: subscriber, kind)
                for start in stride(from: 0, to: names.count, by: Self.restoredNamesMax) {
                    let some = Array(names[start...].prefix(Self.restoredNamesMax))
                    requests.append(.subscribe(client: UInt32(subscriber), kind, some))
                }
            }
        }
        (registered, departed) = (Set(index.subscribers.map { UInt32($0) }), [])
        phase = .restoring(requests[...])
        return requests[...]
    }

    private func restoringBatch(of remaining: ArraySlice<HubRequest>) -> [HubRequest] {
        var (batch, byteCount) = ([HubRequest](), 0)
        for case .subscribe(let client, let kind, let names) in remaining {
            guard byteCount < Self.restoredBytesMax else { break }
            // The request of a client that has left keeps its place, so that the results match the list.
            batch.append(.subscribe(client: client, kind, departed.contains(client) ? [] : names))
            byteCount += batch.last!.byteCount + 64
        }
        return batch
    }

    private mutating func didRestore(_ results: [HubResult], into effects: inout [Effect]) {
        guard case .restoring(let remaining?) = phase else { return }
        var refused: [UInt32] = []
        for case (.subscribe(let client, _, _), .failure) in zip(remaining, results) {
            refused.append(client)
        }
        phase = .restoring(remaining.dropFirst(results.count))
        if !refused.isEmpty { effects.append(.close(refused)) }
    }

    // MARK: Events

    public mutating func receive(
        _ event: HubEvent, from sender: NodeID, now: Instant, into effects: inout [Effect]
    ) throws(DatabaseError) {
        guard sender == node else { return }
        switch event {
        case .message(let publication):
            guard isStreaming else { return }
            report.position &+= 1
            effects.append(.deliver(publication))
        case .dropped(let clients):
            guard isStreaming else { return }
            report.position &+= 1
            flight?.dropped += clients
            effects.append(.close(clients))
        case .roster(let roster): if isStreaming { adopt(roster) }
        case .joined(let welcome): join(welcome, into: &effects)
        case .sealed(let sealed, let finalSeat):
            guard isStreaming, sealed == report.tenure else { return }
            (report.isSealed, report.finalSeat) = (true, finalSeat)
            // The seal follows the tenure's last receipt.
            detach(hasFinished: true, now: now, into: &effects)
            patienceEnd = now + HubTiming.absenceMax
        case .refused(let serial, let isMapStale):
            guard flight?.serial == serial else { return }
            endFlight(hasFinished: true, into: &effects)
            // This router may be cut off with a former hub, while the others have a new one.
            if case .joined = phase, leaseEnd <= now, patienceEnd == nil {
                patienceEnd = now + timeout
            }
            pause(now: now)
            if isMapStale { effects.append(.refreshMap) }
        case .receipt(let receipt): try receive(receipt, now: now, into: &effects)
        }
    }

    /// Detaches from the hub if the connection to its node, `closed`, was lost. `hasFinished` means that the node has
    /// responded to every request that it executed.
    public mutating func nodeDidClose(
        _ closed: NodeID, hasFinished: Bool, now: Instant, into effects: inout [Effect]
    ) {
        guard closed == node else { return }
        detach(hasFinished: hasFinished, now: now, into: &effects)
        node = nil
    }

    private mutating func receive(_ receipt: HubReceipt, now: Instant, into effects: inout [Effect])
        throws(DatabaseError)
    {
        guard let flight, flight.serial == receipt.serial else { return }
        guard receipt.standing != .detached else {
            detach(hasFinished: true, now: now, into: &effects)
            return pause(now: now)
        }
        if let work = flight.work, receipt.results.count > work.requests.count {
            throw DatabaseError(.malformed, "protocol error: more results than requests")
        }
        self.flight = nil
        if receipt.standing != .waiting { leaseEnd = flight.sentAt + HubTiming.trustedLease }
        isAdmitted = receipt.standing == .admitted
        if case .joined = phase { patienceEnd = nil }
        switch flight.step {
        case .attach:
            (tenure, phase, isStreaming, rosterNumber) = (receipt.tenure, .restoring(nil), false, 0)
            releaseDeadline = nil
        case .restore: didRestore(receipt.results, into: &effects)
        case .resume: if case .restoring = phase { phase = .resumed }
        case .work:
            report.positions.merge(receipt.positions, uniquingKeysWith: max)
            if flight.work != nil {
                effects.append(.complete(receipt.results))
                if !flight.dropped.isEmpty { effects.append(.close(flight.dropped)) }
            }
            if !isAdmitted { pause(now: now) }
        }
    }

    private mutating func join(_ welcome: HubWelcome, into effects: inout [Effect]) {
        // The welcome may precede the receipt of the report. In any other phase, it belongs to an earlier attachment.
        switch (phase, flight?.step) {
        case (.resumed, _), (.restoring, .resume): guard welcome.tenure == tenure else { return }
        default: return
        }
        if report.tenure != tenure { report = HandoverReport() }
        (report.tenure, report.position, report.hasDoubt) = (tenure, welcome.position, false)
        (phase, isStreaming, patienceEnd) = (.joined, true, nil)
        adopt(welcome.roster)
        effects.append(welcome.missed.map(Effect.closeReceivers) ?? .closeAll)
    }

    private mutating func adopt(_ roster: HubRoster) {
        (report.roster, rosterNumber) = (roster.members, roster.number)
        report.positions = report.positions.filter { roster.members.contains($0.key) }
        // Another router may be waiting for the acknowledgement.
        (retryAt, heartbeatAt) = (.origin, .origin)
    }

    // MARK: Endings

    /// Delays the next batch. The delay is longer if the member has no lease, no stream of messages and no deadline for
    /// closing subscribers, since it then loses nothing by asking less often.
    private mutating func pause(now: Instant) {
        let isUrgent = now < leaseEnd || patienceEnd != nil || isStreaming
        retryAt = now + (isUrgent ? HubTiming.retryDelay : HubTiming.heartbeatInterval)
    }

    private mutating func detach(hasFinished: Bool, now: Instant, into effects: inout [Effect]) {
        endFlight(hasFinished: hasFinished, into: &effects)
        restart(now: now)
        (isStreaming, releaseDeadline) = (false, nil)
    }

    private mutating func restart(now: Instant) {
        if case .joined = phase { patienceEnd = now + timeout }
        (phase, isAdmitted, retryAt) = (.detached, false, .origin)
    }

    private mutating func endFlight(hasFinished: Bool, into effects: inout [Effect]) {
        guard let work = flight.take()?.work else { return }
        if !hasFinished, work.hasCommittedMessages { report.hasDoubt = true }
        effects.append(hasFinished ? .complete([]) : .abandon)
    }
}
