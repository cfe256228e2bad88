import KVBase
import PubSubCore

/// A router's side of the protocol with the pub/sub hub (the node that relays messages) below format version 7, in
/// which subscriptions end with the hub's Raft term. One batch is in flight at a time, so a refused request can be
/// resent in order.
struct TermBoundSession {
    typealias Effect = HubMember.Effect

    /// The pause after the hub has refused a batch.
    static let retryDelay = Nanoseconds.milliseconds(20)
    /// How long publications wait for subscribers to reconnect to a new hub.
    static let resubscribeTime = Nanoseconds.milliseconds(200)

    private struct Address: Equatable {
        let node: NodeID
        let term: HubTerm
    }

    private struct Flight {
        let serial: UInt64
        let node: NodeID
        let requestCount: Int
        var deadline: Instant
    }

    private var flight: Flight?
    /// Whether the router lost the pub/sub hub while the last batch was in flight. The loss undoes that batch's
    /// subscription changes.
    private(set) var isOrphaned = false
    private var serial: UInt64 = 0
    /// The node and term of the last known pub/sub hub. It is kept during an election, until the cluster map names
    /// another hub.
    private var address: Address?
    /// The IDs of the clients that may have subscriptions at the hub. `departures` lists the clients whose departure
    /// the hub has not been told of yet.
    private var registered: Set<UInt32> = []
    private var departures: [UInt32] = []
    private var retryAt = Instant.origin
    /// The earliest time to send publications, so that subscribers can first reconnect to a new hub. Nil from the loss
    /// of a hub until the next is connected.
    private var publishAt: Instant? = .origin

    var node: NodeID? { address?.node }
    var hasFlight: Bool { flight != nil }

    func nextWake(hasWork: Bool, now: Instant) -> Instant {
        var wake = flight?.deadline ?? .distantFuture
        guard hasWork else { return wake }
        if retryAt > now { wake = min(wake, retryAt) }
        if let publishAt, publishAt > now { wake = min(wake, publishAt) }
        return wake
    }

    mutating func depart(_ client: UInt32) {
        if registered.remove(client) != nil { departures.append(client) }
    }

    /// Switches to the hub that the cluster map names, if any, and gives up a batch that has timed out.
    mutating func advance(
        to target: HubMember.Target?, isOpen: (NodeID) -> Bool, now: Instant,
        into effects: inout [Effect]
    ) {
        if let flight, flight.deadline <= now {
            if !isOrphaned { loseHub(now: now, into: &effects) }
            self.flight = nil
            effects.append(.abandon)
        }
        if let target, case let found = Address(node: target.node, term: target.seat.term),
            found != address
        {
            if address != nil { loseHub(now: now, into: &effects) }
            (address, retryAt) = (found, .origin)
        }
        if publishAt == nil, let address, isOpen(address.node) {
            publishAt = now + Self.resubscribeTime
        }
    }

    /// Tells the hub which clients have left, and sends it the next batch from `takeRequests`, unless a batch is in
    /// flight or a retry is not yet due. `location` is the hub's shard; it is nil unless the connection to `node` is
    /// open.
    mutating func flush(
        to location: (group: GroupID, shard: ShardID, epoch: Epoch)?, deadline: Instant,
        now: Instant, takeRequests: (_ withPublications: Bool) -> [HubRequest],
        into effects: inout [Effect]
    ) {
        sendDepartures(into: &effects)
        guard flight == nil, retryAt <= now, let address, let location,
            address.term.group == location.group
        else { return }
        let requests = takeRequests(publishAt.map { $0 <= now } ?? false)
        guard !requests.isEmpty else { return }
        for case .subscribe(let client, _, _) in requests { registered.insert(client) }
        serial += 1
        flight = Flight(
            serial: serial, node: address.node, requestCount: requests.count, deadline: deadline)
        isOrphaned = false
        let batch = HubBatch(
            serial: serial, term: address.term, shard: location.shard, epoch: location.epoch,
            requests: requests)
        effects.append(.send(.batch(batch), to: address.node))
    }

    private mutating func sendDepartures(into effects: inout [Effect]) {
        guard !departures.isEmpty else { return }
        if let node { effects.append(.send(.departures(departures), to: node)) }
        departures = []
    }

    mutating func receive(
        _ event: HubEvent, from node: NodeID, now: Instant, into effects: inout [Effect]
    ) throws(DatabaseError) {
        switch event {
        case .message(let publication):
            if node == address?.node { effects.append(.deliver(publication)) }
        case .ended(let term):
            if address == Address(node: node, term: term) { loseHub(now: now, into: &effects) }
        case .refused(let serial, let isMapStale):
            guard flight?.serial == serial else { return }
            flight = nil
            effects.append(.complete([]))
            if !isOrphaned { retryAt = now + Self.retryDelay }
            if isMapStale { effects.append(.refreshMap) }
        case .results(let serial, let results):
            guard let flight, flight.serial == serial else { return }
            guard results.count <= flight.requestCount else {
                throw DatabaseError(.malformed, "protocol error: more results than requests")
            }
            self.flight = nil
            effects.append(.complete(results))
        case .receipt, .joined, .roster, .dropped, .sealed: break
        }
    }

    /// Handles the closing of the connection to `node`: ends all subscriptions if the node is the hub, and ends any
    /// batch in flight to it. `hasFinished` means that the node has responded to everything that it executed, so an
    /// unanswered batch can be resent.
    mutating func nodeDidClose(
        _ node: NodeID, hasFinished: Bool, now: Instant, into effects: inout [Effect]
    ) {
        if node == address?.node { loseHub(now: now, into: &effects) }
        guard node == flight?.node else { return }
        flight = nil
        effects.append(hasFinished ? .complete([]) : .abandon)
    }

    /// Ends all subscriptions, since messages may be missed from now on. The former hub is asked to drop them too.
    private mutating func loseHub(now: Instant, into effects: inout [Effect]) {
        departures += registered.sorted()
        registered = []
        sendDepartures(into: &effects)
        publishAt = nil
        if let deadline = flight?.deadline {
            isOrphaned = true
            flight?.deadline = min(deadline, now + HubTiming.formerHubTimeout)
        }
        effects.append(.closeAll)
    }
}
