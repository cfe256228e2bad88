// The hub's forwarding, limits and messages.

import KVBase
import Testing

@testable import PubSubCore

private func names(_ texts: String...) -> [Bytes] { texts.map { Bytes($0.utf8) } }

private func publication(_ channel: String, isSharded: Bool = false) -> Publication {
    Publication(channel: Bytes(channel.utf8), message: [1], isSharded: isSharded)
}

private func term(_ number: UInt64) -> HubTerm { HubTerm(group: GroupID(1), term: Term(number)) }

private func batch(_ requests: [HubRequest], term number: UInt64 = 1) -> HubBatch {
    HubBatch(serial: 7, term: term(number), shard: ShardID(1), epoch: Epoch(1), requests: requests)
}

private final class Driver {
    var hub = Hub(seed: 1)
    var backlogs: [Hub.RouterID: Int] = [:]
    /// The events of the last batch, without those by which a router joins.
    private(set) var output = Hub.Output()
    private var tenures: [Hub.RouterID: TenureID] = [:]

    /// Sends a batch from a router, which joins the hub first if it must.
    @discardableResult
    func send(
        _ requests: [HubRequest], from router: Hub.RouterID = 1, term: UInt64 = 1,
        standing: Hub.Standing = .serving(epoch: Epoch(1), soleSince: nil)
    ) -> [HubResult] {
        output = []
        func receipt(for step: MemberStep, _ requests: [HubRequest] = []) -> HubReceipt? {
            // The router acknowledges every roster in advance.
            let header = MemberHeader(
                member: MemberID(router), tenure: tenures[router] ?? 0, rosterNumber: .max,
                step: step, users: [:])
            var events = Hub.Output()
            hub.receive(
                .memberBatch(header, batch(requests, term: term)), from: router, now: .origin,
                standing: { _ in standing }, backlog: { backlogs[$0] ?? 0 }, into: &events)
            for entry in events {
                switch entry.event {
                case .receipt(let receipt): return receipt
                case .joined, .roster: break
                default: output.append(entry)
                }
            }
            return nil
        }
        guard let first = receipt(for: .work, requests) else { return [] }
        guard first.standing == .detached else { return first.results }
        tenures[router] = first.tenure
        #expect(receipt(for: .attach)?.standing == .waiting)
        #expect(receipt(for: .resume(HandoverReport()))?.standing == .admitted)
        return receipt(for: .work, requests)?.results ?? []
    }

    func tenure(of router: Hub.RouterID) -> TenureID { tenures[router] ?? 0 }

    func errorCode(_ request: HubRequest) -> ErrorCode? {
        if case .failure(let error) = send([request])[0] { error.code } else { nil }
    }
}

@Suite struct HubTests {
    private let driver = Driver()

    @Test func eachRouterGetsAMessageOnce() {
        for router in [9, 2, 5] as [Hub.RouterID] {
            driver.send(
                [
                    .subscribe(client: 0, .channel, names("a", "a")),
                    .subscribe(client: 1, .pattern, names("*", "b*")),
                ], from: router)
        }
        #expect(driver.send([.publish(publication("a"))]) == [.counts([6])])
        #expect(driver.output.map(\.router) == [2, 5, 9])
        #expect(driver.send([.publish(publication("a", isSharded: true))]) == [.counts([0])])
        #expect(driver.send([.countPatterns]) == [.counts([2])])
    }

    @Test func subscriptionsEndWithTheirClientOrRouter() {
        for router in 1...Hub.RouterID(2) {
            driver.send(
                [0, 1].map { .subscribe(client: $0, .pattern, names("a", "b")) }, from: router)
        }
        driver.hub.remove(router: 2, now: .origin)
        var output = Hub.Output()
        driver.hub.receive(
            .departures([0, 0, 8]), from: 1, now: .origin, standing: { _ in .notLeader },
            backlog: { _ in 0 }, into: &output)
        #expect(driver.hub.subscriptionCount == 2)
        driver.send([.unsubscribe(client: 1, .pattern, [])])
        #expect(driver.send([.countPatterns]) == [.counts([0])])
        #expect(driver.hub.subscriptionCount == 0)
    }

    @Test func aNodeThatIsNotTheHubDoesNothing() {
        driver.send([.subscribe(client: 0, .channel, names("a"))], standing: .staleEpoch)
        #expect(driver.output.map(\.event) == [.refused(serial: 7, isMapStale: true)])
        #expect(driver.hub.subscriptionCount == 0)
    }

    @Test func subscriptionsEndWithTheirTerm() {
        driver.send([.subscribe(client: 0, .channel, names("a"))], from: 2)
        #expect(driver.send([.publish(publication("a"))], term: 2) == [.counts([0])])
        #expect(driver.output.map(\.event) == [.sealed(driver.tenure(of: 2), finalSeat: nil)])
        #expect(driver.output.map(\.router) == [2])
    }

    @Test func onlyTheSlowRouterIsCutOff() {
        for router in 1...Hub.RouterID(2) {
            driver.send([.subscribe(client: 0, .channel, names("a"))], from: router)
        }
        driver.backlogs[1] = 2 * PubSubLimits.routerBacklogBytesMax
        #expect(driver.send([.publish(publication("a"))]) == [.counts([1])])
        #expect(driver.output.map(\.event) == [.dropped([0]), .message(publication("a"))])
        #expect(driver.hub.subscriptionCount == 1)
    }

    @Test func aRequestOverALimitSubscribesToNothing() {
        func numbered(_ count: Int, padding: Int = 0) -> [Bytes] {
            (0..<count).map { Bytes("\($0)".utf8) + Bytes(repeating: 0x61, count: padding) }
        }
        let long = Bytes(repeating: 0x3F, count: PubSubLimits.nameBytesMax)
        let cases: [(SubscriptionKind, [Bytes], ErrorCode)] = [
            (.channel, [[1], long + [1]], .tooLarge), (.pattern, [[1], long], .tooLarge),
            (.channel, numbered(PubSubLimits.namesMax + 1), .tooLarge),
            (.pattern, numbered(PubSubLimits.patternsMax + 1), .overloaded),
        ]
        for (kind, names, code) in cases {
            #expect(driver.errorCode(.subscribe(client: 0, kind, names)) == code)
            #expect(driver.hub.subscriptionCount == 0)
        }
        let large = numbered(1_000, padding: 4_000)
        let codes = (0..<5).map { driver.errorCode(.subscribe(client: $0, .channel, large)) }
        #expect(codes == [nil, nil, nil, nil, .overloaded])
    }

    @Test(arguments: [0, 100])
    func aUserWithAllSubscriptionsLeavesRoomForAnother(padding: Int) {
        var budget = SubscriptionBudget()
        let names = (1_000..<2_000).map {
            Bytes("\($0)".utf8) + Bytes(repeating: 0, count: padding)
        }
        func subscribe(_ subscriber: UInt64, as user: String) -> Bool {
            (try? budget.insert(names, .channel, for: subscriber, user: user, isRestored: false))
                != nil
        }
        let expected =
            min(PubSubLimits.subscriptionsMax, PubSubLimits.subscribedBytesMax / (4 + padding))
            / 1_000
        #expect((0..<300).first { !subscribe(UInt64($0), as: "greedy") } == expected)
        #expect(subscribe(300, as: "shop") && !subscribe(301, as: "greedy"))
        for subscriber in 0..<UInt64(2) { budget.removeAll(of: subscriber) }
        #expect(subscribe(301, as: "greedy"))
    }

    @Test func aCostlyBatchIsCutShort() {
        driver.send([.subscribe(client: 0, .pattern, (0..<1_000).map { Bytes("\($0)*".utf8) })])
        let request = HubRequest.publish(publication(String(repeating: "x", count: 1_000)))
        #expect(driver.send(Array(repeating: request, count: 100)).count == 3)
    }

    @Test func messagesSurviveEncodingAndTruncationIsAnError() throws {
        func check<Value: Equatable>(
            _ value: Value, _ encode: (inout ByteWriter) -> Void,
            _ decode: (inout ByteReader) throws(DatabaseError) -> Value
        ) throws {
            var writer = ByteWriter()
            encode(&writer)
            let bytes = writer.take()
            let decoded = try ByteReader.decode(bytes, decode)
            #expect(decoded == value)
            for count in bytes.indices {
                let partial = try? ByteReader.decode(Bytes(bytes[..<count]), decode)
                #expect(partial == nil)
            }
            // Damage gives an error or another value, and never traps.
            for (index, byte) in bytes.indices.flatMap({ [($0, UInt8(0)), ($0, UInt8.max)] }) {
                var damaged = bytes
                damaged[index] = byte
                _ = try? ByteReader.decode(damaged, decode)
            }
        }
        let requests: [HubRequest] = [
            .publish(publication("a", isSharded: true)),
            .subscribe(client: 1, .pattern, [[2], []]),
            .unsubscribe(client: 2, .shardChannel, []), .listNames(.channel, pattern: [3]),
            .countSubscribers(.channel, [[4]]), .countPatterns,
        ]
        let seat = HubSeat(term: term(1), shard: ShardID(2), epoch: Epoch(3))
        let report = HandoverReport(
            tenure: 1, hasLease: true, finalSeat: seat, position: 2, roster: [3], positions: [4: 5],
            hasDoubt: true)
        let header = MemberHeader(
            member: 1, tenure: 2, rosterNumber: 3, step: .resume(report), users: [4: "u"])
        let inputs: [HubInput] = [
            .departures([1, 2]), .memberBatch(header, batch(requests)),
            .release(1), .leave,
        ]
        for input in inputs {
            try check(input, input.encode(into:), HubInput.init(from:))
        }
        let results: [HubResult] = [
            .counts([1, 2]), .names([[1]]), .failure(DatabaseError(.tooLarge, "large")),
        ]
        let roster = HubRoster(number: 1, members: [2, 3])
        let events: [HubEvent] = [
            .receipt(
                HubReceipt(
                    serial: 1, tenure: 2, standing: .admitted, results: results, positions: [3: 4])),
            .joined(HubWelcome(tenure: 1, roster: roster, position: 2, missed: [publication("a")])),
            .roster(roster), .dropped([1]), .sealed(1, finalSeat: seat),
            .message(publication("a")),
            .refused(serial: 2, isMapStale: true),
        ]
        for event in events { try check(event, event.encode(into:), HubEvent.init(from:)) }
    }
}
