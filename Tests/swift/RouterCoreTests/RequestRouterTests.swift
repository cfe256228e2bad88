// The router's rules, one by one: routing, retries, deadlines, order, bounds.

import Foundation
import KVBase
import ShardCore
import Testing

@testable import RouterCore

@Suite struct RequestRouterTests {
    @Test func operationsOfATurnTravelInOneFramePerLeader() {
        var fixture = RouterFixture()
        for key in ["a", "z", "b", "y", "c"] { fixture.submit(.put, key, "v") }
        let seen = fixture.flush()
        #expect(seen.filter { $0.node == NodeID(1) }.map(\.key) == ["a", "b", "c"])
        #expect(seen.filter { $0.node == NodeID(2) }.map(\.key) == ["z", "y"])
        #expect(fixture.router.counters.frames == 2)
        #expect(fixture.flush().isEmpty)
    }

    @Test func anAnswerEndsItsOperationOnce() {
        var fixture = RouterFixture()
        let slot = fixture.submit(.put, "a", "v")
        let seen = fixture.flush()
        #expect(fixture.answer(seen[0]).slot == slot)
        #expect(fixture.answer(seen[0]) == .dropped)
        #expect(fixture.router.pendingOperations == 0)
        #expect(fixture.router.pendingBytes == 0)
        #expect(fixture.router.isIdle(fixture.client))
    }

    @Test func anotherNodesAnswerIsIgnored() {
        var fixture = RouterFixture()
        fixture.submit(.get, "a")
        var stolen = fixture.flush()[0]
        stolen.node = NodeID(2)
        #expect(fixture.answer(stolen) == .dropped)
    }

    @Test func notLeaderWithAHintGoesThereAtOnce() {
        var fixture = RouterFixture()
        let slot = fixture.submit(.put, "a", "v")
        let first = fixture.flush()[0]
        #expect(fixture.answer(first, .notLeader, hint: (Term(2), NodeID(3))) == .held)
        let second = fixture.flush()
        #expect(second.map(\.node) == [NodeID(3)])
        #expect(second[0].key == "a" && second[0].value == "v")
        #expect(fixture.answer(second[0]).slot == slot)
    }

    @Test func aHintOfAnOlderTermChangesNothing() {
        var fixture = RouterFixture()
        fixture.setLeader(of: 1, node: 2, term: 5)
        fixture.submit(.put, "a", "v")
        let first = fixture.flush()[0]
        #expect(first.node == NodeID(2))
        fixture.answer(first, .notLeader, hint: (Term(4), NodeID(3)))
        #expect(fixture.flush().isEmpty)
        fixture.wait(.milliseconds(5))
        #expect(fixture.flush().map(\.node) == [NodeID(2)])
    }

    @Test func unavailableWaitsLongerEachTime() {
        var fixture = RouterFixture()
        fixture.submit(.get, "a")
        for milliseconds in [5, 10, 20, 40, 50, 50] as [UInt64] {
            fixture.answer(fixture.flush()[0], .unavailable)
            #expect(fixture.router.nextWake == fixture.now + .milliseconds(milliseconds))
            fixture.wait(.milliseconds(milliseconds - 1))
            #expect(fixture.flush().isEmpty)
            fixture.wait(.milliseconds(1))
        }
        #expect(fixture.flush().count == 1)
    }

    @Test func aStaleEpochAsksForTheMapAndGoesOnWithIt() {
        var fixture = RouterFixture()
        let slot = fixture.submit(.put, "a", "v")
        #expect(fixture.answer(fixture.flush()[0], .staleEpoch) == .held)
        #expect(fixture.effects.wantsMapRefresh)
        let isTaken = fixture.router.apply(
            RouterFixture.fullMap(revision: 2, epoch: 7), now: fixture.now,
            into: &fixture.effects)
        #expect(isTaken)
        let seen = fixture.flush()
        #expect(seen.map(\.epoch) == [Epoch(7)])
        #expect(fixture.answer(seen[0]).slot == slot)
    }

    @Test(arguments: [OperationCode.list, .transact])
    func whatNamesItsShardsIsPlannedAnewByItsOwner(code: OperationCode) {
        var fixture = RouterFixture()
        let slot = fixture.submit(code, "a")
        fixture.answer(fixture.flush()[0], .staleEpoch)
        #expect(fixture.takeFailures().isEmpty)
        fixture.wait(.milliseconds(50))
        #expect(fixture.takeFailures() == [slot: .staleEpoch])
        #expect(fixture.flush().isEmpty)
    }

    @Test func withoutALeaderOperationsWaitUntilThereIsOne() {
        var fixture = RouterFixture()
        fixture.setLeader(of: 1, node: 0, term: 2)
        let slot = fixture.submit(.put, "a", "v")
        fixture.wait(.seconds(1))
        #expect(fixture.flush().isEmpty)
        fixture.setLeader(of: 1, node: 3, term: 3)
        let seen = fixture.flush()
        #expect(seen.map(\.node) == [NodeID(3)])
        #expect(fixture.answer(seen[0]).slot == slot)
    }

    @Test func whatWasNeverSentEndsAsNotApplied() {
        var fixture = RouterFixture(connected: [2])
        let slot = fixture.submit(.put, "a", "v")
        fixture.wait(.seconds(4))
        #expect(fixture.takeFailures().isEmpty)
        fixture.wait(.seconds(1))
        #expect(fixture.takeFailures() == [slot: .deadlineExceeded])
        #expect(fixture.router.pendingOperations == 0)
    }

    @Test func atTheDeadlineASentWriteIsUnknownAndASentReadIsNot() {
        var fixture = RouterFixture()
        let write = fixture.submit(.put, "a", "v")
        let read = fixture.submit(.get, "b")
        let seen = fixture.flush()
        fixture.wait(.seconds(5))
        #expect(fixture.takeFailures() == [write: .unknownOutcome, read: .deadlineExceeded])
        // The places stay taken: the late answers meet nobody.
        let later = fixture.submit(.put, "c", "v")
        let fresh = fixture.flush()[0]
        #expect(!seen.map(\.token).contains(fresh.token))
        #expect(fixture.answer(seen[0]) == .dropped)
        #expect(fixture.answer(seen[1]) == .dropped)
        #expect(fixture.router.counters.lateResponses == 2)
        #expect(fixture.answer(fresh).slot == later)
        #expect(fixture.router.pendingOperations == 0)
    }

    @Test func aRefusedWriteThatRunsOutOfTimeIsNotUnknown() {
        var fixture = RouterFixture()
        let slot = fixture.submit(.put, "a", "v")
        fixture.answer(fixture.flush()[0], .notLeader)
        fixture.setLeader(of: 1, node: 0, term: 2)
        fixture.wait(.seconds(5))
        #expect(fixture.takeFailures() == [slot: .deadlineExceeded])
    }

    @Test func aBrokenConnectionMakesWritesUnknownAndRepeatsReads() {
        var fixture = RouterFixture()
        let other = fixture.router.openClient()
        let write = fixture.submit(.put, "a", "v")
        let read = fixture.submit(.get, "b", client: other)
        _ = fixture.flush()
        let unsent = fixture.submit(.put, "c", "v", client: other)
        fixture.router.nodeDidClose(NodeID(1), now: fixture.now, into: &fixture.effects)
        #expect(fixture.takeFailures() == [write: .unknownOutcome])
        #expect(fixture.effects.unreachable == [NodeID(1)])
        #expect(fixture.flush().isEmpty)
        fixture.setLeader(of: 1, node: 2, term: 2)
        let seen = fixture.flush()
        #expect(seen.map(\.key) == ["b", "c"])
        #expect(fixture.answer(seen[0]).slot == read)
        #expect(fixture.answer(seen[1]).slot == unsent)
    }

    @Test func whatANodeLeftUndoneWhenItFinishedGoesToTheNextLeader() {
        var fixture = RouterFixture()
        let write = fixture.submit(.put, "a", "v")
        let answered = fixture.submit(.put, "b", "v")
        let seen = fixture.flush()
        #expect(fixture.answer(seen[1]).slot == answered)
        fixture.router.nodeDidClose(
            NodeID(1), hasFinished: true, now: fixture.now, into: &fixture.effects)
        fixture.router.nodeDidClose(NodeID(1), now: fixture.now, into: &fixture.effects)
        #expect(fixture.takeFailures().isEmpty)
        fixture.setLeader(of: 1, node: 2, term: 2)
        let again = fixture.flush()
        #expect(again.map(\.key) == ["a"])
        #expect(fixture.answer(again[0]).slot == write)
    }

    @Test func aShorterDeadlineIsForLaterOperationsAndKeepsTheirOrder() {
        var fixture = RouterFixture()
        let first = fixture.submit(.put, "a", "v")
        fixture.router.tuning.requestDeadline = .seconds(1)
        fixture.submit(.put, "b", "v")
        let seen = fixture.flush()
        fixture.wait(.milliseconds(4_500))
        #expect(fixture.takeFailures().isEmpty)
        let third = fixture.submit(.put, "c", "v")
        let verdict = fixture.router.receive(
            from: NodeID(1), token: seen[1].token, error: nil, hint: nil, now: fixture.now,
            into: &fixture.effects)
        guard case .deliver(_, _, let submitted) = verdict else {
            Issue.record("not delivered: \(verdict)")
            return
        }
        #expect(fixture.now - submitted == .milliseconds(4_500))
        _ = fixture.flush()
        fixture.wait(.milliseconds(500))
        #expect(fixture.takeFailures() == [first: .unknownOutcome])
        fixture.wait(.milliseconds(500))
        #expect(fixture.takeFailures() == [third: .unknownOutcome])
    }

    @Test func anAnswerOfAnOldConnectionIsIgnored() {
        var fixture = RouterFixture()
        fixture.submit(.get, "a")
        let old = fixture.flush()[0]
        fixture.router.nodeDidClose(NodeID(1), now: fixture.now, into: &fixture.effects)
        #expect(fixture.answer(old) == .dropped)
        fixture.router.nodeDidOpen(NodeID(1), now: fixture.now, into: &fixture.effects)
        #expect(fixture.flush().count == 1)
    }

    @Test func laterOperationsOfAClientStayBehindAHeldOne() {
        var fixture = RouterFixture()
        fixture.setLeader(of: 1, node: 0, term: 2)
        fixture.submit(.put, "a", "1")
        fixture.submit(.put, "z", "2")
        fixture.submit(.put, "a", "3")
        let other = fixture.router.openClient()
        fixture.submit(.put, "z", "4", client: other)
        #expect(fixture.flush().map(\.value) == ["4"])
        fixture.setLeader(of: 1, node: 1, term: 3)
        // To one leader they go together.
        let seen = fixture.flush()
        #expect(seen.filter { $0.node == NodeID(1) }.map(\.value) == ["1", "3"])
        #expect(seen.filter { $0.node == NodeID(2) }.map(\.value) == ["2"])
        fixture.answer(seen[0], .unavailable)
        fixture.setLeader(of: 1, node: 2, term: 4)
        // "1" stays until "3" is answered: the two might meet different leaders.
        #expect(fixture.flush().isEmpty)
        fixture.answer(seen.first { $0.value == "3" }!, .notLeader, hint: (Term(4), NodeID(2)))
        fixture.wait(.zero)
        #expect(fixture.flush().map(\.value) == ["1", "3"])
    }

    @Test(
        arguments: [nil, .conditionFailed, .wrongKind, .invalidRequest, .tooLarge] as [ErrorCode?])
    func aRefusedWriteThatWasOvertakenIsNotApplied(by response: ErrorCode?) {
        var fixture = RouterFixture()
        let first = fixture.submit(.put, "a", "1")
        let second = fixture.submit(.put, "a", "2")
        let seen = fixture.flush()
        fixture.answer(seen[0], .unavailable)
        #expect(fixture.answer(seen[1], response).slot == second)
        #expect(fixture.takeFailures() == [first: .unavailable])
        fixture.wait(.seconds(1))
        #expect(fixture.flush().isEmpty)
    }

    @Test func aLargeWriteThatIsRefusedComesAgainLessOften() {
        func attempts(bytes: Int) -> Int {
            var fixture = RouterFixture()
            fixture.submit(.put, "a", String(repeating: "x", count: bytes))
            return (0..<400).count { _ in
                let seen = fixture.flush()
                for one in seen { fixture.answer(one, .unavailable) }
                fixture.wait(.milliseconds(10))
                return !seen.isEmpty
            }
        }
        #expect(attempts(bytes: 100) > 70)
        #expect((10...20).contains(attempts(bytes: 500_000)))
    }

    /// A leader that hands over refuses the write and serves the read behind it.
    @Test func aReadThatOvertookARefusedWriteIsAskedAgainBehindIt() {
        var fixture = RouterFixture()
        let write = fixture.submit(.put, "a", "1")
        let read = fixture.submit(.get, "a")
        let other = fixture.submit(.get, "b")
        let seen = fixture.flush()
        fixture.answer(seen[0], .unavailable)
        #expect(fixture.answer(seen[1]) == .held)
        #expect(fixture.answer(seen[2]).slot == other)
        fixture.setLeader(of: 1, node: 2, term: 2)
        let again = fixture.flush()
        #expect(again.map(\.code) == [.put, .get])
        #expect(again.allSatisfy { $0.node == NodeID(2) })
        #expect(fixture.answer(again[0]).slot == write)
        #expect(fixture.answer(again[1]).slot == read)
        #expect(fixture.takeFailures() == [:])
    }

    /// Or the first, when it is repeated, may see something newer than the second.
    @Test func aReadThatOvertookARefusedReadIsAskedAgainBehindIt() {
        var fixture = RouterFixture()
        let reads = [fixture.submit(.get, "a"), fixture.submit(.get, "a")]
        let seen = fixture.flush()
        fixture.answer(seen[0], .unavailable)
        #expect(fixture.answer(seen[1]) == .held)
        fixture.wait(.seconds(1))
        #expect(fixture.flush().map { fixture.answer($0).slot } == reads)
    }

    @Test func aMultiKeyReadIsNotResentBehindALaterOneThatWasAnswered() {
        var fixture = RouterFixture()
        let reads = [fixture.submit(.readRecords, ""), fixture.submit(.readRecords, "")]
        let seen = fixture.flush()
        #expect(fixture.answer(seen[1]).slot == reads[1])
        fixture.answer(seen[0], .unavailable)
        fixture.wait(.seconds(1))
        #expect(fixture.flush().isEmpty)
        #expect(fixture.effects.failures.map(\.error.code) == [.staleEpoch])
    }

    /// The timer finds the first write's twin still out; then the twin is refused too.
    @Test func aRefusedTwinWakesWhoWaitsForIt() {
        var fixture = RouterFixture()
        fixture.submit(.put, "a", "1")
        let first = fixture.flush()[0]
        fixture.submit(.put, "a", "2")
        let second = fixture.flush()[0]
        fixture.answer(first, .unavailable)
        fixture.wait(.milliseconds(5))
        #expect(fixture.flush().isEmpty)
        fixture.answer(second, .unavailable)
        #expect(fixture.router.nextWake! <= fixture.now)
        fixture.wait(.zero)
        #expect(fixture.flush().map(\.value) == ["1"])
        #expect(fixture.router.nextWake! <= fixture.now + .milliseconds(50))
    }

    /// The leader freezes with a read and a write on their way to it, another one is elected, and the old
    /// one refuses both when it goes on.
    @Test func aReadAndTheWriteBehindItMoveToTheNewLeaderTogether() {
        var fixture = RouterFixture()
        let read = fixture.submit(.get, "a")
        let write = fixture.submit(.put, "a", "1")
        let other = fixture.submit(.get, "b")
        let seen = fixture.flush()
        fixture.setLeader(of: 1, node: 2, term: 2)
        // The write may still take effect, and the read has to come before it.
        let moved = fixture.flush()
        #expect(moved.map(\.key) == ["b"] && moved.map(\.node) == [NodeID(2)])
        #expect(fixture.answer(moved[0]).slot == other)
        fixture.answer(seen[0], .notLeader, hint: (Term(2), NodeID(2)))
        fixture.answer(seen[1], .notLeader, hint: (Term(2), NodeID(2)))
        fixture.wait(.zero)
        let again = fixture.flush()
        #expect(again.map(\.code) == [.get, .put])
        #expect(again.allSatisfy { $0.node == NodeID(2) })
        #expect(fixture.answer(again[0]).slot == read)
        #expect(fixture.answer(again[1]).slot == write)
        #expect(fixture.takeFailures() == [:])
    }

    /// Thousands of commands that a leader refuses must not keep the router from its other clients: each is
    /// looked at a few times, not once for every other.
    @Test func aLongPipelineMovesToTheNewLeaderInLittleTime() {
        func move(pairs: Int) -> Duration {
            var fixture = RouterFixture()
            for number in 0..<pairs {
                _ = fixture.trySubmit(.put, "a\(number)", "1")
                _ = fixture.trySubmit(.get, "a\(number)", "")
            }
            let seen = fixture.flush()
            let took = processorTime {
                for operation in seen {
                    fixture.answer(operation, operation.code == .put ? .unavailable : nil)
                }
                fixture.setLeader(of: 1, node: 2, term: 2)
            }
            let again = fixture.flush()
            #expect(again.count == 2 * pairs)
            let ended = again.filter { fixture.answer($0).slot != nil }
            #expect(ended.count == again.count)
            #expect(fixture.takeFailures() == [:])
            return took
        }
        expectLittleTime(move)
    }

    private func expectLittleTime(_ run: (_ pairs: Int) -> Duration) {
        // The processor's caches may be busy with others now and then.
        let short = (0..<3).map { _ in run(100) }.min()!
        let long = (0..<3).map { _ in run(800) }.min()!
        #expect(long < short * 24, "\(short) for 100 pairs, \(long) for 800")
    }

    /// One group refuses its part of a long command, and another one answers the rest.
    @Test(arguments: [false, true])
    func answersPassManyHeldOperationsInLittleTime(isSorted: Bool) {
        expectLittleTime { pairs in
            var fixture = RouterFixture()
            for number in 0..<pairs {
                _ = fixture.trySubmit(.put, "z\(number)", "1")
                if !isSorted { _ = fixture.trySubmit(.put, "a\(number)", "1") }
            }
            for number in 0..<pairs where isSorted {
                _ = fixture.trySubmit(.put, "a\(number)", "1")
            }
            let seen = fixture.flush()
            let took = processorTime {
                for operation in seen where operation.group == GroupID(1) {
                    fixture.answer(operation, .unavailable)
                }
                for operation in seen where operation.group == GroupID(2) {
                    fixture.answer(operation)
                }
            }
            fixture.setLeader(of: 1, node: 2, term: 2)
            #expect(fixture.flush().count == pairs)
            #expect(fixture.takeFailures() == [:])
            return took
        }
    }

    /// An answer is still awaited from before a group, whichever, got another leader.
    @Test func manyOperationsAreTakenInLittleTimeAfterAChangeOfRoutes() {
        expectLittleTime { pairs in
            var fixture = RouterFixture()
            fixture.submit(.put, "a", "1")
            fixture.setLeader(of: 2, node: 3, term: 2)
            let took = processorTime {
                for number in 0..<pairs { _ = fixture.trySubmit(.put, "b\(number)", "1") }
            }
            #expect(fixture.flush().count == pairs + 1)
            return took
        }
    }

    /// The first may still take effect at the old leader.
    @Test func anOperationWaitsForTheOneBeforeAChangeOfRoutes() {
        var fixture = RouterFixture()
        fixture.submit(.put, "a", "1")
        let first = fixture.flush()[0]
        fixture.setLeader(of: 1, node: 2, term: 2)
        fixture.submit(.put, "b", "2")
        fixture.submit(.put, "b", "3")
        fixture.submit(.put, "a", "4")
        #expect(fixture.flush().map(\.value) == ["2", "3"])
        fixture.answer(first)
        #expect(fixture.flush().map(\.value) == ["4"])
    }

    /// As before, but the old leader had taken both, and answers them when it goes on.
    @Test func whatAFrozenLeaderHadTakenIsAnsweredByIt() {
        var fixture = RouterFixture()
        let read = fixture.submit(.get, "a")
        let write = fixture.submit(.put, "a", "1")
        let seen = fixture.flush()
        fixture.setLeader(of: 1, node: 2, term: 2)
        #expect(fixture.flush().isEmpty)
        #expect(fixture.answer(seen[1]).slot == write)
        #expect(fixture.answer(seen[0]).slot == read)
        #expect(fixture.takeFailures() == [:])
    }

    @Test func aHungNodesReadsMoveToTheNewLeader() {
        var fixture = RouterFixture()
        let slot = fixture.submit(.get, "a")
        let old = fixture.flush()[0]
        fixture.setLeader(of: 1, node: 3, term: 2)
        let seen = fixture.flush()
        #expect(seen.map(\.node) == [NodeID(3)])
        #expect(fixture.answer(old) == .dropped)
        #expect(fixture.answer(seen[0]).slot == slot)
        #expect(fixture.router.pendingOperations == 0 && fixture.router.pendingBytes == 0)
    }

    @Test func aClientThatLeavesLeavesNothingBehind() {
        var fixture = RouterFixture()
        let leaving = fixture.router.openClient()
        fixture.submit(.put, "a", "v", client: leaving)
        let seen = fixture.flush()
        fixture.setLeader(of: 2, node: 0, term: 2)
        fixture.submit(.put, "z", "v", client: leaving)
        fixture.router.closeClient(leaving)
        #expect(fixture.router.pendingOperations == 1)
        let successor = fixture.router.openClient()
        #expect(successor == leaving)
        #expect(fixture.answer(seen[0]) == .dropped)
        #expect(fixture.router.pendingOperations == 0)
        fixture.setLeader(of: 2, node: 2, term: 3)
        #expect(fixture.flush().isEmpty)
    }

    @Test func overTheBoundsTheAnswerIsOverloaded() {
        var tuning = RouterTuning()
        tuning.nodePendingBytesMax = 200
        tuning.pendingBytesMax = 300
        var fixture = RouterFixture(tuning: tuning)
        let value = String(repeating: "v", count: 100)
        fixture.submit(.put, "a", value)
        #expect(fixture.trySubmit(.put, "b", value)?.code == .overloaded)
        fixture.submit(.put, "y", value)
        #expect(fixture.trySubmit(.get, "z", value)?.code == .overloaded)
        for operation in fixture.flush() { fixture.answer(operation) }
        fixture.submit(.put, "b", value)
    }

    @Test func aLargeTurnIsCutIntoFrames() {
        var tuning = RouterTuning()
        tuning.frameBytesTarget = 1_000
        var fixture = RouterFixture(tuning: tuning)
        let value = String(repeating: "v", count: 400)
        for number in 0..<10 { fixture.submit(.put, "a\(number)", value) }
        #expect(fixture.flush().map(\.key) == (0..<10).map { "a\($0)" })
        #expect(fixture.router.counters.frames == 4)
    }

    /// Nodes that answer anything, break and change their leaders: every operation ends exactly
    /// once, a write is never sent again after it may have been applied, and the writes of one
    /// client to one key take effect in order.
    @Test(arguments: 1...40 as ClosedRange<UInt64>)
    func anyOrderOfEventsEndsEveryOperationOnce(seed: UInt64) {
        var random = SeededRandom(seed: seed)
        var fixture = RouterFixture()
        var open: Set<UInt32> = []
        var ended: Set<UInt32> = []
        var atNodes: [SeenOperation] = []
        var values: [UInt32: (key: String, value: String)] = [:]
        var applied: [String: [UInt32]] = [:]
        var appliedSlots: Set<UInt32> = []
        var failed: Set<UInt32> = []
        var isUp = [true, true, true]
        var term: UInt64 = 1
        func end(_ slot: UInt32) {
            #expect(open.remove(slot) != nil && ended.insert(slot).inserted, "slot \(slot)")
        }
        for _ in 0..<2_000 {
            switch random.below(10) {
            case 0...3:
                let key = ["a", "b", "y", "z"][Int(random.below(4))]
                let value = "\(random.next())"
                let codes: [OperationCode] =
                    random.chance(1, in: 3) ? [.get, .readRecord] : [.put, .updateKey]
                let slot = fixture.submit(codes[Int(random.below(2))], key, value)
                open.insert(slot)
                values[slot] = (key, value)
            case 4...6 where !atNodes.isEmpty:
                // In order per node, as a connection delivers them.
                let node = atNodes[Int(random.below(UInt64(atNodes.count)))].node
                let index = atNodes.firstIndex { $0.node == node }!
                let operation = atNodes.remove(at: index)
                if random.chance(1, in: 4) {
                    let next = NodeID(UInt32(1 + random.below(3)))
                    fixture.answer(operation, .notLeader, hint: (Term(term), next))
                } else {
                    if operation.code.isWrite {
                        let slot = values.first { $0.value.value == operation.value }!.key
                        #expect(appliedSlots.insert(slot).inserted, "slot \(slot) applied twice")
                        applied[operation.key, default: []].append(slot)
                    }
                    if let slot = fixture.answer(operation).slot { end(slot) }
                }
            case 7 where random.chance(1, in: 4):
                let node = Int(random.below(3))
                let id = NodeID(UInt32(node + 1))
                if isUp[node] {
                    atNodes.removeAll { $0.node == id }
                    fixture.router.nodeDidClose(id, now: fixture.now, into: &fixture.effects)
                } else {
                    fixture.router.nodeDidOpen(id, now: fixture.now, into: &fixture.effects)
                }
                isUp[node].toggle()
            case 8 where random.chance(1, in: 4):
                term += 1
                fixture.setLeader(
                    of: UInt32(1 + random.below(2)), node: UInt32(random.below(4)), term: term)
            default:
                fixture.wait(.milliseconds(random.below(20)))
            }
            atNodes += fixture.flush()
            for slot in fixture.takeFailures().keys {
                end(slot)
                failed.insert(slot)
            }
        }
        fixture.wait(.seconds(6))
        for slot in fixture.takeFailures().keys { end(slot) }
        #expect(open.isEmpty, "seed \(seed)")
        for (key, all) in applied {
            // A write of unknown outcome may take effect late.
            let slots = all.filter { !failed.contains($0) }
            #expect(slots == slots.sorted(), "order of \(key) with seed \(seed)")
        }
    }
}

/// How long a processor was at work on `body`, whatever else the machine does.
private func processorTime(_ body: () -> Void) -> Duration {
    func now() -> Duration {
        var time = timespec()
        clock_gettime(CLOCK_THREAD_CPUTIME_ID, &time)
        return .seconds(time.tv_sec) + .nanoseconds(time.tv_nsec)
    }
    let began = now()
    body()
    return now() - began
}
