// What the log of decisions tells beside decisions, when, and how seldom.

import KVBase
import ShardCore
import TestKit
import Testing

@testable import ControllerCore
@testable import ControllerKit

@Suite struct EventDebouncerTests {
    typealias Bench = ControllerBench

    private static func bench() throws -> Bench {
        let bench = try Bench.threeNodes()
        bench.step(.clock(1_000_000))
        return bench
    }

    /// Heartbeats of nodes 2 and 3, of which the first leads in term 2.
    private static func beat(_ bench: Bench, for duration: Nanoseconds) {
        let end = bench.now + duration
        while bench.now < end {
            bench.pass(.milliseconds(100))
            bench.beat(2, node: 2, [Bench.report(replica: 2, leads: true, term: 2, last: (2, 11))])
            bench.beat(3, node: 3, [Bench.report(replica: 3, term: 2, last: (2, 11))])
        }
    }

    private static func told(_ bench: Bench, _ kind: Decision.Kind) -> [Decision] {
        bench.store.durable.decisions.filter { $0.kind == kind }
    }

    // MARK: Leaders

    @Test func aChangeOfLeadersSaysWhyAndForHowLongNobodyServed() throws {
        let bench = try Self.bench()
        bench.now = bench.now + .milliseconds(40)
        bench.step(.connectionClosed(ConnectionID(1)))
        Self.beat(bench, for: .milliseconds(900))
        #expect(Self.told(bench, .leaders) == [], "more may follow")
        Self.beat(bench, for: .milliseconds(400))
        let told = try #require(Self.told(bench, .leaders).first)
        #expect(
            told.event == .leadersChanged(from: "node-1", reason: "its connection broke"))
        #expect(Golden.mismatch(told.text, "failover") == nil)
        #expect(told.group == GroupID(1) && told.groups == [GroupID(1)])
        #expect(told.nodes == [NodeID(1), NodeID(2)])
        // When it happened, not when it was told.
        #expect(told.at < bench.controller.records.wallClock(bench.now) - 900)
        Self.beat(bench, for: .seconds(3))
        #expect(Self.told(bench, .leaders).count == 1)
        // What befell the node is told of its groups too.
        let suspect = bench.store.durable.decisions.first {
            $0.event == .nodeSuspect(node: "node-1", reason: "its connection broke")
        }
        #expect(suspect?.groups == [GroupID(1)] && suspect?.kind == .daemon)
    }

    @Test func theNextControllerTellsOfTheReturnOfALostNodeOnly() throws {
        var bench = try Self.bench()
        Self.beat(bench, for: .seconds(6))
        for wanted in [[[NodeID(1)]], []] {
            let known = bench.store.durable.decisions.count
            bench = try Bench(store: bench.store)
            for node: UInt32 in 1...3 {
                bench.register(
                    UInt64(node),
                    Bench.registration("node-\(node)", node: NodeID(node), cluster: 0xC1))
            }
            let told = bench.store.durable.decisions.dropFirst(known)
            #expect(told.filter { $0.text.hasPrefix("admitted") }.map(\.nodes) == wanted)
        }
    }

    @Test func aLeaderThatComesBackIsToldOfAsTheSame() throws {
        let bench = try Self.bench()
        bench.pass(.milliseconds(700))
        #expect(bench.controller.nodes[NodeID(1)]?.health == .suspect)
        for _ in 0..<13 {
            bench.beat(1, node: 1, [Bench.report(replica: 1, leads: true, term: 5, last: (1, 10))])
            for node: UInt32 in 2...3 {
                bench.beat(
                    UInt64(node), node: node, [Bench.report(replica: node, term: 5, last: (1, 10))])
            }
            bench.pass(.milliseconds(100))
        }
        let told = Self.told(bench, .leaders).map(\.text)
        #expect(told.count == 1)
        #expect(Golden.mismatch(told, "same leader") == nil)
        let heard = bench.store.texts { $0.event == .nodeUp(node: "node-1") }
        #expect(Golden.mismatch(heard, "node up") == nil)
    }

    @Test func whatBelongsTogetherIsToldOnce() {
        func change(_ group: UInt32, _ from: UInt32, _ to: UInt32, _ reason: String = "")
            -> LeaderChange
        {
            LeaderChange(
                group: GroupID(group), from: NodeID(from), to: NodeID(to), reason: reason,
                gap: .milliseconds(UInt64(group)))
        }
        var changes = LeaderChanges()
        let start = Instant(nanoseconds: 1_000_000_000)
        changes.record(change(1, 1, 2, "gone"), now: start)
        changes.record(change(2, 1, 3, "gone"), now: start + .milliseconds(400))
        changes.record(change(3, 1, 3), now: start + .milliseconds(500))
        // It changed hands once more before anybody was told.
        changes.record(change(1, 2, 3, "later"), now: start + .milliseconds(600))
        #expect(changes.takeSettled(now: start + .milliseconds(1_500)).isEmpty)
        let lists = changes.takeSettled(now: start + .milliseconds(1_600))
        #expect(lists.map { $0[0].at } == [start, start + .milliseconds(500)])
        #expect(lists.map { $0.map(\.group) } == [[GroupID(1), GroupID(2)], [GroupID(3)]])
        #expect(lists[0][0].from == NodeID(1) && lists[0][0].to == NodeID(3))
    }

    @Test func aLaterFailureKeepsItsOwnTimeAndReason() {
        var changes = LeaderChanges()
        func record(
            _ group: UInt32, _ from: UInt32, _ to: UInt32, _ reason: String, at time: UInt64
        ) {
            let change = LeaderChange(
                group: GroupID(group), from: NodeID(from), to: NodeID(to), reason: reason,
                gap: .zero)
            changes.record(change, now: .origin + .seconds(time))
        }
        record(1, 3, 2, "gone", at: 1)
        record(3, 2, 1, "", at: 2)
        record(3, 1, 2, "gone", at: 9)
        record(2, 3, 2, "gone", at: 19)
        let lists = changes.takeSettled(now: .origin + .seconds(30))
        #expect(lists.map { $0[0].at } == [1, 2, 9, 19].map { Instant.origin + .seconds($0) })
        #expect(lists.map { $0[0].from.rawValue } == [3, 2, 1, 3])
    }

    // MARK: How often

    @Test func whatKeepsChangingIsToldEverMoreSeldom() {
        var pace = LogThrottle(longest: .seconds(60))
        var told: [UInt64] = []
        for second: UInt64 in 0..<600
        where pace.allows(Instant(nanoseconds: second * 1_000_000_000)) {
            pace.recordEntry(Instant(nanoseconds: second * 1_000_000_000))
            told.append(second)
        }
        #expect(told.prefix(8) == [0, 1, 3, 7, 15, 31, 63, 123])
        #expect(zip(told.dropFirst(7), told.dropFirst(8)).allSatisfy { $1 - $0 == 60 })
        // After a rest it is news again.
        let later = Instant(nanoseconds: 800_000_000_000)
        pace.recordEntry(later)
        #expect(pace.allows(later + .seconds(1)))
    }

    // MARK: Daemons

    @Test func daemonsComeAndGo() {
        func router(_ name: String, _ version: String, isUp: Bool = true) -> FormatUpgrade.Daemon {
            FormatUpgrade.Daemon(
                kind: .router, name: name, version: version, formatVersions: .supported(),
                isUp: isUp,
                marked: nil
            )
        }
        var changes = DaemonChanges()
        func news(_ seconds: UInt64, _ daemons: [FormatUpgrade.Daemon], isSettling: Bool = false)
            -> [String]
        {
            changes.changesToLog(
                of: daemons, isSettling: isSettling,
                now: Instant(nanoseconds: seconds * 1_000_000_000))
        }
        #expect(news(0, [router("router-1", "1")], isSettling: true) == [])
        #expect(
            Golden.mismatch(news(10, [router("router-1", "1"), router("shop", "1")]), "new router")
                == nil)
        // Two of one name: as long as one is there, it is.
        let two = [
            router("router-1", "1", isUp: false), router("router-1", "1"), router("shop", "1"),
        ]
        #expect(news(20, two) == [])
        #expect(
            news(30, [router("router-1", "1", isUp: false), router("shop", "1")]) == [
                "router-1 disconnected"
            ])
        #expect(
            Golden.mismatch(
                news(40, [router("router-1", "2"), router("shop", "2")]), "upgraded routers") == nil
        )
    }

    // MARK: Findings and alerts

    private static func about(_ name: String) -> EventLinks {
        EventLinks(primary: [.init("node", name)])
    }

    @Test func theNextControllerDoesNotLogAnOpenFindingAgain() throws {
        let bench = try Self.bench()
        let links = EventLinks(
            primary: [.init("node", "x")], related: [.init("table", "a"), .init("table", "b")])
        var finding = ObservedFinding(code: "RK020", text: "x is down for 5 s", links: links)
        bench.step(.findings([finding]))
        bench.now = bench.now + .seconds(10)
        bench.step(.findings([finding]))
        let logged = try #require(Self.told(bench, .finding).first)
        #expect(logged.links == links)
        var next = FindingChanges(bench.store.durable.decisions)
        finding.text = "reworded"
        for seconds: UInt64 in [0, 20, 40] {
            #expect(
                next.changesToLog(of: [finding], next: 9, now: .origin + .seconds(seconds)) == [])
            (finding.text, finding.links) = ("reworded again", Self.about("x"))
        }
    }

    @Test func aFindingThatWasStoredWithoutLinksIsLoggedAgain() {
        let event = ClusterEvent.finding(code: "RK020", message: "x is down")
        var stored = Decision(
            number: 1, at: 2, nodes: [], group: .none, operation: .none, text: event.text)
        (stored.kind, stored.storedEvent) = (.finding, event)
        var changes = FindingChanges([stored])
        let finding = ObservedFinding(code: "RK020", text: "x is down", links: Self.about("x"))
        #expect(changes.changesToLog(of: [finding], next: 2, now: .origin) == [])
        #expect(
            changes.changesToLog(of: [finding], next: 2, now: .origin + .seconds(10))
                == [.found(event, finding.links)])
    }

    @Test func findingsAreToldOnceTheyHaveLasted() throws {
        let bench = try Self.bench()
        func find(_ seconds: UInt64, _ silence: Int?) {
            bench.now = Instant(nanoseconds: (100 + seconds) * 1_000_000_000)
            bench.step(
                .findings(
                    silence.map {
                        [
                            ObservedFinding(
                                code: "RK020", text: "x is down, no heartbeat for \($0) s",
                                links: Self.about("x"))
                        ]
                    }
                        ?? []))
        }
        find(0, 5)
        find(5, 10)
        find(9, nil)
        #expect(Self.told(bench, .finding) == [], "over in a moment")
        find(20, 5)
        find(25, 10)
        find(30, 15)
        find(35, 20)
        let found = try #require(Self.told(bench, .finding).first)
        #expect(found.event == .finding(code: "RK020", message: "x is down, no heartbeat for 15 s"))
        #expect(Self.told(bench, .finding).count == 1, "figures are no news")
        // The next controller knows what was told.
        var next = FindingChanges(bench.store.durable.decisions)
        let later = Instant(nanoseconds: 1)
        #expect(next.changesToLog(of: [], next: 9, now: later) == [])
        #expect(
            next.changesToLog(of: [], next: 9, now: later + .seconds(10)) == [
                .resolved(found.event, Self.about("x"), loggedAs: found.number)
            ])
        find(40, nil)
        find(51, nil)
        let over = try #require(Self.told(bench, .relief).first)
        #expect(over.cause == found.number && over.event == .plain(.resolved))
        #expect(over.text.hasSuffix(found.text))
        var third = FindingChanges(bench.store.durable.decisions)
        #expect(third.changesToLog(of: [], next: 9, now: later + .seconds(60)) == [])
    }

    @Test func thousandsOfFindingsAreNotToldOneByOne() {
        var changes = FindingChanges([])
        let all = (0..<1_000).map {
            ObservedFinding(code: "RK011", text: "lacks a replica", links: Self.about("\($0)"))
        }
        #expect(changes.changesToLog(of: all, next: 1, now: .origin) == [])
        #expect(changes.changesToLog(of: all, next: 1, now: .origin + .seconds(10)).count == 8)
    }

    /// Nodes are restarted one after the other, some in a moment; then one fails.
    @Test(arguments: [5, 15] as [UInt64])
    func whatIsOverKeepsNothingFromBeingTold(seconds: UInt64) {
        var changes = FindingChanges([])
        var now = Instant.origin
        func find(_ node: String?, for seconds: UInt64) -> [FindingChanges.News] {
            (0..<seconds / 5).flatMap { _ in
                now = now + .seconds(5)
                let findings =
                    node.map {
                        [ObservedFinding(code: "RK020", text: "down", links: Self.about($0))]
                    } ?? []
                return changes.changesToLog(of: findings, next: 1, now: now)
            }
        }
        for node in 1...12 {
            _ = find("node-\(node)", for: seconds) + find(nil, for: 15)
        }
        for node in ["node-13", "node-1"] {
            #expect(
                find(node, for: 15) == [
                    .found(.finding(code: "RK020", message: "down"), Self.about(node))
                ])
            _ = find(nil, for: 15)
        }
    }

    @Test func theNextControllerKnowsAlertsWhateverTheirLabelsAre() throws {
        let bench = try Self.bench()
        var alert = Alert(name: "Odd (reason disk: full)", summary: "a: b", isFiring: true)
        bench.step(.alerts([alert]))
        var next = AlertChanges(bench.store.durable.decisions)
        #expect(next.changesToLog(of: [alert], next: 9) == [])
        alert.isFiring = false
        #expect(next.changesToLog(of: [alert], next: 9).count == 1)
    }

    @Test func anAlertIsToldWhenItBeginsAndWhenItIsOver() throws {
        let bench = try Self.bench()
        func send(_ isFiring: Bool) {
            bench.step(
                .alerts([
                    Alert(
                        name: "KVNodeDown (instance a:1)", summary: "a is down", isFiring: isFiring)
                ]))
        }
        send(false)
        send(true)
        send(true)
        let told = try #require(Self.told(bench, .alert).first)
        #expect(Self.told(bench, .alert).count == 1)
        #expect(told.event == .alert(name: "KVNodeDown (instance a:1)", summary: "a is down"))
        // Another controller goes on.
        let again = Alert(name: "KVNodeDown (instance a:1)", summary: "a is down", isFiring: true)
        var next = AlertChanges(bench.store.durable.decisions)
        #expect(next.changesToLog(of: [again], next: 9) == [])
        send(false)
        #expect(Self.told(bench, .relief).map(\.cause) == [told.number])
        next = AlertChanges(bench.store.durable.decisions)
        #expect(next.changesToLog(of: [again], next: 9) == [.found(told.event, again.links)])
    }

    // MARK: Records

    @Test func decisionsNameTheCommandThatAskedForThem() throws {
        let bench = try Self.bench()
        bench.step(.commanded(7))
        bench.step(.operationRequest(RequestID(1), .configure(name: "split.rate", value: "700")))
        bench.step(.commanded(0))
        bench.step(.operationRequest(RequestID(2), .configure(name: "split.rate", value: "800")))
        let causes = bench.store.durable.decisions.filter { $0.text.contains("split.rate") }.map(
            \.cause)
        #expect(causes == [7, 0])
    }

    /// What says no more than before is as it always was, byte for byte.
    @Test func decisionsAreReadAsTheyWereWritten() throws {
        var decision = Decision(
            number: 3, at: 5, nodes: [NodeID(1)], group: GroupID(2), operation: .none,
            shard: ShardID(4), text: "why")
        func written() -> Bytes {
            var writer = ByteWriter()
            decision.encode(into: &writer)
            return writer.take()
        }
        var former = ByteWriter()
        former.write(UInt64(3))
        former.write(UInt64(5))
        former.write(UInt32(1))
        for id: UInt32 in [1, 2, 0, 4] { former.write(id) }
        former.write("why")
        #expect(written() == former.take())
        for isLong in [false, true] {
            if isLong {
                decision.kind = .relief
                decision.groups = [GroupID(7), GroupID(8)]
                decision.table = "orders"
                decision.cause = 12
            }
            let read = try ByteReader.decode(written()) { (reader) throws(DatabaseError) in
                try Decision(from: &reader)
            }
            #expect(read == decision)
        }
    }
}
