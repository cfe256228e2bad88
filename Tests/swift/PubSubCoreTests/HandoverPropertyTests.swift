// The production `Hub` and `HubMember` on a simulated network, with seeded changes of the hub and faults.

import KVBase
import Testing

@testable import PubSubCore

private func encoded<Value>(
    _ encode: (inout ByteWriter) -> Void,
    _ decode: (inout ByteReader) throws(DatabaseError) -> Value
) throws -> Value {
    var writer = ByteWriter()
    encode(&writer)
    return try ByteReader.decode(writer.take(), decode)
}

private final class Model {
    /// An ordered connection between a router and a node. Frames are delivered at random times.
    final class Link {
        let id: Hub.RouterID
        var toNode: [HubInput] = []
        var toRouter: [HubEvent] = []
        var stalledUntil = Instant.origin

        init(id: Hub.RouterID) { self.id = id }
    }

    /// A confirmed subscription, which is owed the messages from `owedFrom` on.
    struct Subscription {
        let channel: UInt8
        let owedFrom: Int
        var received: Set<Int> = []
        var lastByPublisher: [MemberID: Int] = [:]
    }

    final class Router {
        let id: MemberID
        var member: HubMember
        var links: [Link?] = [nil, nil, nil]
        var map: HubMember.Target?
        var pausedUntil = Instant.origin
        var queue: [HubRequest] = []
        var inFlight: [HubRequest] = []
        var index = SubscriptionIndex()
        var subscriptions: [UInt32: Subscription] = [:]
        var nextClient: UInt32 = 0

        init(id: MemberID, now: Instant) {
            self.id = id
            member = HubMember(id: id, timeout: .seconds(5), now: now)
        }
    }

    private static let step = Nanoseconds.milliseconds(10)

    private let hasFaults: Bool
    private var random: SeededRandom
    private var now = Instant.origin + .seconds(1)
    private var hubs: [Hub]
    private var routers: [Router] = []
    private var current: HubMember.Target
    /// No node is the hub before this time.
    private var electedAt = Instant.origin
    /// The hub stays until this time, and then changes.
    private var quietUntil: Instant?
    private var crashAt: Instant?
    private var lastID: UInt32 = 0
    private var messages: [(channel: UInt8, publisher: MemberID, isAcknowledged: Bool)] = []
    private(set) var closedCount = 0
    /// The subscriptions that existed at a crash of the hub, and are still open at the end.
    private var crashed: Set<[UInt64]> = []
    private(set) var violations: [String] = []

    init(seed: UInt64, hasFaults: Bool) {
        (self.hasFaults, random) = (hasFaults, SeededRandom(seed: seed))
        hubs = (0..<3).map { Hub(seed: seed << 2 | $0) }
        current = Self.target(node: 0, term: 1, epoch: 1)
        routers = (0..<3).map { _ in makeRouter() }
    }

    var acknowledgedCount: Int { messages.count(where: \.isAcknowledged) }

    var crashSurvivorCount: Int {
        routers.reduce(0) { count, router in
            count + router.subscriptions.keys.count { crashed.contains([router.id, UInt64($0)]) }
        }
    }

    func run() throws {
        let load = [2, 10, 60][Int(random.below(3))] as UInt64
        for _ in 0..<1_200 {
            disturb()
            for router in routers where random.chance(1, in: load) { submit(at: router) }
            try turn()
        }
        for _ in 0..<800 { try turn() }
        for router in routers {
            if !router.queue.isEmpty || !router.inFlight.isEmpty {
                violations.append("a request is stuck")
            }
            for subscription in router.subscriptions.values {
                checkGap(subscription, before: messages.count, of: nil)
            }
        }
    }

    // MARK: Disturbances

    private static func target(node: UInt32, term: UInt64, epoch: UInt32) -> HubMember.Target {
        let seat = HubSeat(
            term: HubTerm(group: GroupID(1), term: Term(term)), shard: ShardID(1),
            epoch: Epoch(epoch))
        return HubMember.Target(node: NodeID(node + 1), seat: seat, table: TableID(1))
    }

    private func makeRouter() -> Router {
        lastID += 1
        return Router(id: MemberID(lastID), now: now)
    }

    private func duration(_ millisecondsMax: UInt64) -> Nanoseconds {
        .milliseconds(random.below(millisecondsMax))
    }

    private func changeHub() {
        let (term, epoch) = (current.seat.term.term.rawValue, current.seat.epoch.rawValue)
        current =
            random.chance(1, in: 4)
            ? Self.target(node: current.node.rawValue - 1, term: term, epoch: epoch + 1)
            : Self.target(
                node: UInt32(random.below(3)), term: term + 1 + random.below(2), epoch: epoch)
        electedAt = now + duration(hasFaults ? 600 : 50)
    }

    private func crashHub() {
        crashAt = nil
        let hub = Int(current.node.rawValue) - 1
        for router in routers {
            for client in router.subscriptions.keys {
                crashed.insert([router.id, UInt64(client)])
            }
            disconnect(router, from: hub)
        }
        hubs[hub] = Hub(seed: random.next())
        let (term, epoch) = (current.seat.term.term.rawValue, current.seat.epoch.rawValue)
        current = Self.target(node: UInt32(random.below(3)), term: term + 1, epoch: epoch)
    }

    private func disturb() {
        // The routers of a run without faults first need their leases.
        guard hasFaults || now > Instant.origin + .seconds(4) else { return }
        if let end = quietUntil {
            guard end <= now else { return }
            quietUntil = nil
            changeHub()
        }
        if let time = crashAt, time <= now { crashHub() }
        // A change is often followed by another at once.
        if random.chance(1, in: now < electedAt + .milliseconds(60) ? 20 : 150) { changeHub() }
        guard hasFaults, random.chance(1, in: 60) else { return }
        let number = Int(random.below(3))
        let (router, hub) = (routers[number], Int(current.node.rawValue) - 1)
        switch random.below(8) {
        case 0: crashHub()
        case 1: disconnect(router, from: hub)
        case 2: router.pausedUntil = now + duration(4_000)
        case 3, 4:
            router.links[random.chance(1, in: 2) ? hub : Int(random.below(3))]?.stalledUntil =
                now + duration(4_000)
        case 5:
            // The router sleeps through a whole tenure, and wakes up as the next one begins.
            changeHub()
            router.pausedUntil = now + HubTiming.lease + duration(1_500)
            quietUntil = router.pausedUntil
        case 6:
            // The other routers get ahead of this one just before the next fault.
            router.links[hub]?.stalledUntil = now + duration(1_500)
            crashAt = now + duration(800)
        default:
            for node in hubs.indices { disconnect(router, from: node) }
            routers[number] = makeRouter()
        }
    }

    private func disconnect(_ router: Router, from node: Int) {
        guard let link = router.links[node].take() else { return }
        hubs[node].remove(router: link.id, now: now)
        act(router) {
            $0.nodeDidClose(NodeID(UInt32(node + 1)), hasFinished: false, now: now, into: &$1)
        }
    }

    private func submit(at router: Router) {
        let channel = UInt8(random.below(3))
        if router.subscriptions.count < 4, random.chance(1, in: 3) {
            router.nextClient += 1
            return router.queue.append(.subscribe(client: router.nextClient, .channel, [[channel]]))
        }
        let text = Bytes("\(messages.count)".utf8)
        messages.append((channel, router.id, false))
        router.queue.append(
            .publish(Publication(channel: [channel], message: text, isSharded: false)))
    }

    // MARK: Turns

    private func turn() throws {
        now = now + Self.step
        for router in routers where router.pausedUntil <= now {
            if random.chance(1, in: 3) { router.map = current }
            for node in hubs.indices {
                if router.links[node] == nil, random.chance(1, in: hasFaults ? 20 : 1) {
                    lastID += 1
                    router.links[node] = Link(id: lastID)
                }
                guard let link = router.links[node], link.stalledUntil <= now else { continue }
                while !link.toRouter.isEmpty, random.chance(7, in: 8) {
                    let event = try encoded(
                        link.toRouter.removeFirst().encode(into:), HubEvent.init(from:))
                    try act(router) {
                        try $0.receive(event, from: NodeID(UInt32(node + 1)), now: now, into: &$1)
                    }
                }
            }
            let target = router.map.flatMap {
                router.links[Int($0.node.rawValue) - 1] == nil ? nil : $0
            }
            act(router) { $0.advance(to: target, now: now, into: &$1) }
            act(router) { member, effects in
                member.flush(
                    now: now, subscriptions: { router.index }, user: { _ in "user" },
                    takeWork: {
                        router.inFlight = exchange(&router.queue, with: [])
                        return router.inFlight.isEmpty
                            ? nil : .init(router.inFlight, hasCommittedMessages: false)
                    }, into: &effects)
            }
        }
        for node in hubs.indices { try serve(node) }
    }

    private func serve(_ node: Int) throws {
        var output = Hub.Output()
        let isHub = current.node.rawValue == node + 1
        if let seat = hubs[node].seat, seat.term != current.seat.term, random.chance(1, in: 25) {
            hubs[node].resign(isFinal: true, into: &output)
        }
        let links = routers.compactMap { $0.links[node] }
        for link in links where link.stalledUntil <= now {
            while !link.toNode.isEmpty, random.chance(7, in: 8) {
                let input = try encoded(
                    link.toNode.removeFirst().encode(into:), HubInput.init(from:))
                let (seat, isElected, now) = (current.seat, electedAt <= now, now)
                hubs[node].receive(
                    input, from: link.id, now: now,
                    standing: {
                        guard isHub, isElected, $0.term == seat.term else { return .notLeader }
                        return $0.epoch == seat.epoch
                            ? .serving(epoch: seat.epoch, soleSince: now) : .staleEpoch
                    }, backlog: { _ in 0 }, into: &output)
            }
        }
        for (id, event) in output { links.first { $0.id == id }?.toRouter.append(event) }
    }

    private func act(
        _ router: Router, _ body: (inout HubMember, inout [HubMember.Effect]) throws -> Void
    ) rethrows {
        var effects: [HubMember.Effect] = []
        try body(&router.member, &effects)
        for effect in effects {
            switch effect {
            case .send(let input, let node):
                router.links[Int(node.rawValue) - 1]?.toNode.append(input)
            case .deliver(let publication): deliver(publication, at: router)
            case .complete(let results): complete(results, at: router)
            case .abandon:
                if !hasFaults { violations.append("a publisher got an error") }
                router.queue.insert(
                    contentsOf: router.inFlight.filter { $0.publication == nil }, at: 0)
                router.inFlight = []
            case .close(let clients): close(clients, at: router)
            case .closeReceivers(let publications):
                close(publications.flatMap { receivers(of: $0, at: router) }, at: router)
            case .closeAll: close(router.subscriptions.keys.sorted(), at: router)
            case .refreshMap: break
            }
        }
    }

    // MARK: Clients

    private func receivers(of publication: Publication, at router: Router) -> [UInt32] {
        router.index.receivers(of: publication).flatMap(\.subscribers).map { UInt32($0) }
    }

    private func number(of publication: Publication) -> Int {
        Int(String(decoding: publication.message, as: UTF8.self))!
    }

    private func complete(_ results: [HubResult], at router: Router) {
        let requests = exchange(&router.inFlight, with: [])
        router.queue.insert(contentsOf: requests[results.count...], at: 0)
        for request in requests[..<results.count] {
            if let publication = request.publication {
                messages[number(of: publication)].isAcknowledged = true
            } else if case .subscribe(let client, _, let names) = request {
                router.index.insert(names[0], .channel, for: UInt64(client))
                router.subscriptions[client] = Subscription(
                    channel: names[0][0], owedFrom: messages.count)
            }
        }
    }

    private func deliver(_ publication: Publication, at router: Router) {
        let number = number(of: publication)
        let publisher = messages[number].publisher
        for client in receivers(of: publication, at: router) {
            checkGap(router.subscriptions[client]!, before: number, of: publisher)
            router.subscriptions[client]!.received.insert(number)
            let last = router.subscriptions[client]!.lastByPublisher.updateValue(
                number, forKey: publisher)
            if last ?? -1 >= number { violations.append("message \(number) came again or late") }
        }
    }

    private func checkGap(_ subscription: Subscription, before end: Int, of publisher: MemberID?) {
        let last = publisher.flatMap { subscription.lastByPublisher[$0] } ?? 0
        for number in stride(from: max(last, subscription.owedFrom), to: end, by: 1)
        where messages[number].isAcknowledged && messages[number].channel == subscription.channel
            && publisher ?? messages[number].publisher == messages[number].publisher
            && !subscription.received.contains(number)
        {
            violations.append("an open subscription missed message \(number)")
        }
    }

    private func close(_ clients: [UInt32], at router: Router) {
        for client in clients where router.subscriptions.removeValue(forKey: client) != nil {
            closedCount += 1
            router.index.removeAll(of: UInt64(client))
            router.member.depart(client)
        }
    }
}

@Suite struct HandoverPropertyTests {
    @Test func plannedChangesCloseNobody() throws {
        for seed in 1...UInt64(20) {
            let model = Model(seed: seed, hasFaults: false)
            try model.run()
            #expect(model.violations.first == nil && model.closedCount == 0, "seed \(seed)")
            #expect(model.acknowledgedCount > 0, "seed \(seed)")
        }
    }

    @Test func faultsLeaveNoGapInAnOpenSubscription() throws {
        var (closedCount, survivorCount) = (0, 0)
        for seed in 1...UInt64(200) {
            let model = Model(seed: seed, hasFaults: true)
            try model.run()
            #expect(model.violations.first == nil, "seed \(seed)")
            closedCount += model.closedCount
            survivorCount += model.crashSurvivorCount
        }
        #expect(closedCount > 0 && survivorCount > 0)
    }
}
