import KVBase

/// The pub/sub hub, which relays messages among all routers. Every node has one, but it is empty unless the node leads
/// the first shard of `_keys`. `Tenure` decides when a router's requests may run, and `Broker` executes them.
public struct Hub: Sendable {
    /// Identifies one connection of a router. A later connection has a higher number.
    public typealias RouterID = UInt32
    /// The events to send to routers, which must be sent in this order.
    public typealias Output = [(router: RouterID, event: HubEvent)]

    /// Whether the node is the hub that a batch is meant for.
    public enum Standing: Sendable {
        /// The node owns the shard at `epoch` and has a leader lease in the batch's term, so no other node is the hub.
        /// No other node has been the hub since `soleSince`, which is nil if none ever has.
        case serving(epoch: Epoch, soleSince: Instant?)
        case notLeader
        case staleEpoch
    }

    /// The Raft term, shard and epoch under which this node is the hub and the current subscriptions were made; nil
    /// while it is not the hub.
    public var seat: HubSeat? { tenure?.seat }
    private var broker = Broker()
    private var tenure: Tenure?
    /// The latest term of each group in which this node has begun a `Tenure` as the hub.
    private var tenureTerms: [GroupID: Term] = [:]
    private var generator: SeededRandom

    /// Creates an empty hub. `seed` generates the tenure IDs, and must differ between nodes and between their runs.
    public init(seed: UInt64) { generator = SeededRandom(seed: seed) }

    public var subscriptionCount: Int { broker.subscriptionCount }
    /// How often subscriptions were dropped because their router's connection had too many unsent bytes.
    public var cutOffCount: UInt64 { broker.cutOffCount }

    // MARK: Events

    /// Handles a frame from `router`, and appends the events to send to `output`. `standing` returns whether this node
    /// is the hub for a batch, and `backlog` returns the unsent bytes of a router's connection.
    public mutating func receive(
        _ input: HubInput, from router: RouterID, now: Instant, standing: (HubBatch) -> Standing,
        backlog: (RouterID) -> Int, into output: inout Output
    ) {
        switch input {
        case .departures(let clients): broker.remove(clients: clients, of: router)
        case .release(let id): if tenure?.id == id { resign(isFinal: false, into: &output) }
        case .leave:
            broker.remove(router: router)
            tenure?.remove(link: router, into: &output)
        case .memberBatch(let header, let batch):
            guard takeSeat(for: batch, standing(batch), router, now, &output) else { return }
            let receipt = serve(header, batch, router, now, backlog, &output)
            output.append((router, .receipt(receipt)))
        }
    }

    /// Removes all subscriptions of a router whose connection has ended.
    public mutating func remove(router: RouterID, now: Instant) {
        broker.remove(router: router)
        tenure?.linkDidClose(router, now: now)
    }

    /// Stops being the hub: drops all subscriptions and tells their routers. `isFinal` promises that the node will not
    /// serve in the seat's term again.
    public mutating func resign(isFinal: Bool, into output: inout Output) {
        guard let tenure = tenure.take() else { return }
        broker.removeAll()
        for router in tenure.streamingLinks {
            output.append((router, .sealed(tenure.id, finalSeat: isFinal ? tenure.seat : nil)))
        }
    }

    // MARK: Batches

    /// Returns whether this node is the hub for `batch`, and refuses the batch if it is not. If the node's `HubSeat`
    /// has changed, it drops the old subscriptions and begins a new tenure.
    private mutating func takeSeat(
        for batch: HubBatch, _ standing: Standing, _ router: RouterID, _ now: Instant,
        _ output: inout Output
    ) -> Bool {
        guard case .serving(let epoch, let soleSince) = standing else {
            let isMapStale = if case .staleEpoch = standing { true } else { false }
            output.append((router, .refused(serial: batch.serial, isMapStale: isMapStale)))
            return false
        }
        let current = HubSeat(term: batch.term, shard: batch.shard, epoch: epoch)
        // Within a term, the shard may have been in another group between two of its epochs.
        if seat != current {
            resign(isFinal: false, into: &output)
            let (group, term) = (batch.term.group, batch.term.term)
            let isFirst = tenureTerms.updateValue(term, forKey: group) != term
            let leasedUntil = isFirst ? soleSince : now
            tenure = Tenure(
                id: max(1, generator.next()), seat: current,
                opensAt: leasedUntil.map { $0 + HubTiming.lease } ?? now, isFirstInTerm: isFirst)
        }
        advanceTenure(now, &output)
        return true
    }

    private mutating func advanceTenure(_ now: Instant, _ output: inout Output) {
        let start = output.count
        tenure?.advance(now: now, into: &output)
        startStreams(announcedIn: output[start...])
    }

    private mutating func startStreams(announcedIn events: Output.SubSequence) {
        for case (let router, .joined) in events { broker.startStream(to: router) }
    }

    private mutating func serve(
        _ header: MemberHeader, _ batch: HubBatch, _ router: RouterID, _ now: Instant,
        _ backlog: (RouterID) -> Int, _ output: inout Output
    ) -> HubReceipt {
        var receipt = HubReceipt(serial: batch.serial, tenure: tenure!.id, standing: .detached)
        let link = tenure!.link(of: header.member)
        // A frame from a connection that the router has replaced must not displace the new one.
        if header.step == .attach, link ?? router <= router {
            if let link, link != router { broker.remove(router: link) }
            tenure!.attach(header.member, on: router, now: now)
            broker.attach(router)
            receipt.standing = .waiting
            return receipt
        }
        guard header.tenure == tenure!.id, link == router else { return receipt }
        if case .resume(let report) = header.step {
            let start = output.count
            tenure!.resume(header.member, report, now: now, into: &output)
            startStreams(announcedIn: output[start...])
            advanceTenure(now, &output)
        }
        receipt.standing = tenure!.hear(header, now: now, into: &output)
        if header.step == .restore, tenure!.isRestoring(header.member) {
            receipt.results = broker.restore(batch.requests, from: router, users: header.users)
        } else if header.step == .work, receipt.standing == .admitted {
            receipt.results = execute(batch, from: router, users: header.users, backlog, &output)
            if batch.requests.contains(where: \.isPublication) {
                receipt.positions = tenure!.takePositions(for: header.member)
            }
        }
        return receipt
    }

    private mutating func execute(
        _ batch: HubBatch, from router: RouterID, users: [UInt32: String],
        _ backlog: (RouterID) -> Int, _ output: inout Output
    ) -> [HubResult] {
        let start = output.count
        let results = broker.execute(
            batch.requests, from: router, users: users, backlog: backlog,
            into: &output)
        var published: [Publication?] = []
        for case (let request, .counts) in zip(batch.requests, results) {
            if let publication = request.publication { published.append(publication) }
            if case .reportLoss(let publication) = request { published.append(publication) }
        }
        guard !published.isEmpty else { return results }
        var sent: [RouterID: UInt64] = [:]
        for (receiver, _) in output[start...] { sent[receiver, default: 0] += 1 }
        tenure!.didPublish(published, sent: sent)
        return results
    }
}
