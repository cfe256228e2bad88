// The router's side of tables without a leader: order, nodes that are gone, owners that change.

import KVBase
import QuorumCore
import RedisCommands
import ShardCore
import Testing

@testable import RouterCore

@Suite struct QuorumRouterTests {
    private func value(_ text: String) -> QuorumOperation.Goal { .write(Bytes(text.utf8)) }

    private func code(_ result: QuorumEffects.Result?) -> ErrorCode? {
        if case .failed(let error) = result { error.code } else { nil }
    }

    @Test func aWriteIsReadAndSaysWhatWasThere() {
        var fixture = QuorumFixture()
        #expect(fixture.read("a") == nil)
        guard case .written(let first, hadValue: false) = fixture.write("a", "1") else {
            Issue.record("a new key")
            return
        }
        guard case .written(let second, hadValue: true) = fixture.write("a", "2") else {
            Issue.record("a key with a value")
            return
        }
        #expect(second > first)
        #expect(fixture.read("a") == "2")
        guard case .written(_, hadValue: true) = fixture.write("a", nil) else {
            Issue.record("a delete")
            return
        }
        #expect(fixture.read("a") == nil)
        guard case .written(_, hadValue: false) = fixture.write("a", nil) else {
            Issue.record("a second delete")
            return
        }
    }

    @Test func eachReplicaIsAskedOnce() {
        var fixture = QuorumFixture()
        _ = fixture.write("a", "1")
        // Two owners are asked, three store; nobody else has anything to do with it.
        #expect(fixture.seen.count == 5)
        #expect(fixture.holders(of: "a") == [1, 2, 3].map { ReplicaID($0) })
        #expect(fixture.router.pendingOperations == 0)
    }

    @Test func aNodeThatIsGoneCostsNoTime() {
        for node in 1...3 as ClosedRange<UInt32> {
            var fixture = QuorumFixture()
            fixture.close(node)
            for key in ["a", "b", "c", "d"] {
                guard case .written = fixture.write(key, key) else {
                    Issue.record("no answer without node \(node)")
                    return
                }
                #expect(fixture.read(key) == key)
                // The substitute keeps it for the owner.
                #expect(fixture.holders(of: key).contains(ReplicaID(4)))
            }
        }
    }

    @Test func whoHeldAnOperationUpIsAskedLast() {
        var fixture = QuorumFixture()
        fixture.frozen = [NodeID(1)]
        // All take turns at being first.
        let slots = (0..<6).map { fixture.submit(.read, "key \($0)") }
        fixture.settle()
        #expect(slots.contains { fixture.answers[$0] == nil })
        fixture.wait(.milliseconds(100))
        #expect(slots.allSatisfy { fixture.answers[$0] != nil })
        for key in 0..<6 { #expect(fixture.read("\(key)") == nil) }
    }

    /// Its disk hung, say, and then failed: what it was asked before does not count against it for ever.
    @Test func aNodeThatDidNotAnswerIsAskedAgain() {
        var fixture = QuorumFixture()
        fixture.frozen = [NodeID(3)]
        let large = QuorumOperation.Goal.write(Bytes(repeating: 1, count: 1 << 20))
        for key in 0..<80 { fixture.submit(large, "key \(key)") }
        fixture.settle()
        fixture.frozen = []
        fixture.submit(large, "a")
        fixture.settle()
        #expect(!fixture.holders(of: "a").contains(ReplicaID(3)), "it has too much to do")
        for _ in 0..<120 { fixture.wait(.milliseconds(100)) }
        fixture.submit(large, "b")
        fixture.settle()
        #expect(fixture.holders(of: "b").contains(ReplicaID(3)))
    }

    @Test func aBrokenConnectionIsNotWaitedFor() {
        var fixture = QuorumFixture()
        fixture.frozen = [NodeID(1), NodeID(2)]
        let slot = fixture.submit(.read, "a")
        fixture.settle()
        #expect(fixture.answers[slot] == nil)
        fixture.close(1)
        #expect(fixture.answers[slot] == nil, "one of three is not enough")
        fixture.frozen = []
        fixture.close(2)
        #expect(fixture.answers[slot] == nil)
        fixture.router.nodeDidOpen(NodeID(2))
        fixture.wait(.milliseconds(100))
        #expect(fixture.answers[slot] != nil)
    }

    @Test func operationsOfAClientForAKeyFollowEachOther() {
        var fixture = QuorumFixture()
        var slots = (1...4).map { fixture.submit(value("\($0)"), "a") }
        slots.append(fixture.submit(.read, "a"))
        let other = fixture.submit(value("5"), "a", client: 1)
        // Only the first one of each client has begun.
        #expect(Set(fixture.effects.requests.map(\.request.number)).count == 4)
        fixture.settle()
        var last = Sequencer.zero
        for slot in slots.dropLast() {
            guard case .written(let sequencer, _) = fixture.answers[slot] else {
                Issue.record("slot \(slot)")
                return
            }
            #expect(sequencer > last)
            last = sequencer
        }
        guard case .found(let record?) = fixture.answers[slots.last!] else {
            Issue.record("the read")
            return
        }
        #expect(record.newest >= last)
        #expect(fixture.answers[other] != nil)
    }

    /// What waits for the first one is carried out at once, and each is told what it would have found.
    @Test func manyOperationsOnOneKeyAreJoined() {
        var fixture = QuorumFixture()
        let first = fixture.submit(value("0"), "a")
        let goals =
            (1...1_000).flatMap { [value("\($0)"), .read] } + [.write(nil), .read, value("x")]
        let slots = goals.map { fixture.submit($0, "a") }
        fixture.settle()
        #expect(fixture.seen.count == 10)
        guard case .written(var last, hadValue: false) = fixture.answers[first] else {
            Issue.record("the first one")
            return
        }
        for (number, slot) in slots.prefix(2_000).enumerated() {
            switch fixture.answers[slot] {
            case .written(let sequencer, hadValue: true) where number % 2 == 0:
                #expect(sequencer > last)
                last = sequencer
            case .found(let record?) where number % 2 == 1:
                #expect(record.values.map(\.bytes) == [Bytes("\(number / 2 + 1)".utf8)])
                #expect(record.newest == last)
            default:
                Issue.record("\(number): \(String(describing: fixture.answers[slot]))")
                return
            }
        }
        guard case .written(_, hadValue: true) = fixture.answers[slots[2_000]],
            case .found(nil) = fixture.answers[slots[2_001]],
            case .written(let newest, hadValue: false) = fixture.answers[slots[2_002]]
        else {
            Issue.record("the delete and what follows it")
            return
        }
        #expect(newest > last && fixture.read("a") == "x")
        #expect(fixture.router.pendingOperations == 0 && fixture.router.pendingBytes == 0)
    }

    @Test func joinedOperationsFailTogether() {
        var fixture = QuorumFixture()
        fixture.frozen = [NodeID(1), NodeID(2)]
        fixture.submit(.read, "a")
        let slots = [fixture.submit(value("1"), "a"), fixture.submit(.read, "a")]
        // The write begins when the read before it has failed.
        for _ in 0..<60 { fixture.wait(.milliseconds(100)) }
        #expect(slots.map { code(fixture.answers[$0]) } == [.unavailable, .unavailable])
        #expect(fixture.router.pendingOperations == 0)
    }

    @Test func aWriteWaitsForTheNumber() {
        var fixture = QuorumFixture(hasNumber: false)
        #expect(fixture.read("a") == nil)
        let slots = [fixture.submit(value("1"), "a"), fixture.submit(value("2"), "a")]
        fixture.settle()
        #expect(fixture.effects.wantsNumber)
        #expect(fixture.answers[slots[0]] == nil)
        fixture.router.setNumber(NodeID(7), now: fixture.now, fixture.map, into: &fixture.effects)
        fixture.settle()
        guard case .written(let sequencer, _) = fixture.answers[slots[1]] else {
            Issue.record("no answer")
            return
        }
        #expect(sequencer.node == NodeID(7))
        #expect(fixture.read("a") == "2")
    }

    @Test func withoutANumberAWriteFailsInTime() {
        var fixture = QuorumFixture(hasNumber: false)
        let slots = [fixture.submit(value("1"), "a"), fixture.submit(value("2"), "a")]
        for _ in 0..<52 { fixture.wait(.milliseconds(100)) }
        #expect(slots.map { code(fixture.answers[$0]) } == [.unavailable, .unavailable])
        #expect(fixture.router.pendingOperations == 0)
    }

    @Test func withTooFewOwnersNothingIsWrittenOrNobodyKnows() {
        var fixture = QuorumFixture()
        fixture.close(1)
        fixture.close(2)
        let lone = fixture.submit(value("1"), "a")
        let read = fixture.submit(.read, "b")
        for _ in 0..<52 { fixture.wait(.milliseconds(100)) }
        #expect(code(fixture.answers[lone]) == .unavailable)
        #expect(code(fixture.answers[read]) == .unavailable)

        // The owners answer that they have nothing, and freeze before they store.
        var other = QuorumFixture()
        let slot = other.submit(value("1"), "a")
        let asked = other.effects.requests
        other.effects.requests = []
        for (node, request) in asked {
            let response = QuorumReply(
                number: request.number, epoch: Epoch(1),
                content: .key(
                    .holding(KeyState(record: nil, floor: .zero), sealed: .zero, isBare: true)))
            other.router.receive(
                response, from: node, wallClock: 1, now: other.now, other.map, into: &other.effects)
        }
        other.frozen = Set((1...4).map { NodeID($0) })
        for _ in 0..<52 { other.wait(.milliseconds(100)) }
        #expect(code(other.answers[slot]) == .unknownOutcome)
    }

    @Test func aNewPlacementIsFollowed() {
        var fixture = QuorumFixture()
        _ = fixture.write("a", "1")
        fixture.place(fixture.placement.filling(ReplicaID(5), for: ReplicaID(1)))
        let slot = fixture.submit(value("2"), "a")
        fixture.settle()
        #expect(fixture.answers[slot] == nil)
        #expect(fixture.effects.wantsMapRefresh)
        fixture.follow()
        #expect(fixture.answers[slot] != nil)
        #expect(fixture.holders(of: "a").contains(ReplicaID(5)))
        #expect(fixture.read("a") == "2")
    }

    @Test func aDroppedTableEndsWhatIsUnderWay() {
        var fixture = QuorumFixture()
        fixture.frozen = Set((1...4).map { NodeID($0) })
        let slots = [
            fixture.submit(.read, "a"), fixture.submit(value("1"), "a"), fixture.submit(.read, "b"),
        ]
        fixture.settle()
        fixture.drop()
        #expect(slots.allSatisfy { code(fixture.answers[$0]) == .tableNotFound })
        #expect(fixture.router.pendingOperations == 0)
    }

    @Test func aClientThatLeftHearsNothing() {
        var fixture = QuorumFixture()
        let slots = [fixture.submit(value("1"), "a"), fixture.submit(value("2"), "a")]
        fixture.router.closeClient(0)
        fixture.settle()
        #expect(fixture.answers.isEmpty)
        #expect(fixture.router.pendingOperations == 0)
        // What had begun went on; what had not did not.
        #expect(fixture.read("a") == "1", "\(slots)")
    }

    @Test func anAnsweredWriteIsGivenUpSomeTime() {
        var fixture = QuorumFixture()
        fixture.frozen = [NodeID(3), NodeID(4)]
        let slot = fixture.submit(value("1"), "a")
        fixture.settle()
        fixture.wait(.milliseconds(100))
        #expect(fixture.answers[slot] != nil)
        #expect(fixture.router.counters.unfinished == 0)
        for _ in 0..<3 { fixture.wait(.milliseconds(100)) }
        #expect(fixture.router.counters.unfinished == 1)
        #expect(fixture.router.nextWake == nil)
    }

    @Test func listsAreMergedOverRangesAndOwners() {
        var fixture = QuorumFixture()
        let keys = (0..<200).map { "key \(1_000 + $0)" }
        for (index, key) in keys.enumerated() {
            // Each is on two or three owners.
            let away = UInt32(index % 3 + 1)
            fixture.close(away)
            _ = fixture.write(key, key)
            fixture.router.nodeDidOpen(NodeID(away))
        }
        for key in keys.prefix(100) { _ = fixture.write(key, nil) }
        var query = ListWalk.Query(table: Bytes("t".utf8))
        query.limit = 1_000
        let walk = fixture.list(query)
        #expect(walk.records.map { String(decoding: $0.key, as: UTF8.self) } == Array(keys[100...]))
        #expect(walk.records.allSatisfy { $0.key == $0.value })
        #expect(!walk.hasMore)

        query.isCountOnly = true
        query.limit = .max
        query.bytesMax = .max
        #expect(fixture.list(query).count == 100)

        var first = ListWalk.Query(table: Bytes("t".utf8))
        first.limit = 1
        first.isKeyOnly = true
        #expect(fixture.list(first).records.first?.key == Bytes(keys[100].utf8))

        var page = ListWalk.Query(table: Bytes("t".utf8))
        page.from = Bytes(keys[150].utf8)
        page.isFromExclusive = true
        page.to = Bytes(keys[160].utf8)
        page.limit = 5
        let part = fixture.list(page)
        #expect(
            part.records.map { String(decoding: $0.key, as: UTF8.self) } == Array(keys[151..<156]))
        #expect(part.hasMore)
    }
}
