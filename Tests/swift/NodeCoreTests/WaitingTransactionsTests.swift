// Transactions that wait for the former owner of a shard.

import KVBase
import NodeCore
import ShardCore
import Testing

private final class Leader {
    var waiting = WaitingTransactions(valueBytesMax: 20)
    private var token: UInt64 = 0

    @discardableResult
    func add(_ name: UInt64, _ needs: [(Int, WaitingTransactions.Need)], user: UserTag = .untagged)
        -> Bool
    {
        let needs = needs.map { number, need in
            let key = WaitingTransactions.Key(
                shard: ShardID(1), epoch: Epoch(1), source: GroupID(2),
                routedKey: Bytes(String(number).utf8))
            return (key: key, need: need)
        }
        return waiting.add(
            [], Waiter(slot: 0, generation: 0, token: name, user: user), needs: needs,
            deadline: .origin + .seconds(3))
    }

    /// As much as there is room for.
    func ask() -> (tokens: [UInt64], keys: [Int?]) {
        var (tokens, keys): ([UInt64], [Int?]) = ([], [])
        while let key = waiting.ask(token: token, at: .origin) {
            tokens.append(token)
            keys.append(Int(String(decoding: key.routedKey, as: UTF8.self)))
            token += 1
        }
        return (tokens, keys)
    }

    func tick(_ milliseconds: UInt64) -> [UInt64] {
        waiting.tick(at: .origin + .milliseconds(milliseconds), silence: .milliseconds(500))
            .map(\.0)
    }

    func outcomes() -> [String] {
        var all: [String] = []
        while let outcome = waiting.takeOutcome() {
            switch outcome {
            case .ready(_, let waiter, _): all.append("\(waiter.token) ready")
            case .tooLarge(let waiter): all.append("\(waiter.token) too large")
            case .failed(let error, let waiter):
                all.append("\(waiter.token) \(error.code == .unavailable ? "late" : "failed")")
            }
        }
        return all
    }
}

struct WaitingTransactionsTests {
    private let leader = Leader()

    /// Values of 10 bytes; nil: the record here is newer.
    @Test(
        arguments: [
            ([10, nil], "1 ready"), ([10, 10, nil], "1 ready"), ([10, 10, 10], "1 too large"),
        ] as [([Int?], String)])
    func outdatedRecordsDoNotMakeATransactionTooLarge(sizes: [Int?], outcome: String) {
        leader.add(1, sizes.indices.map { ($0, .value) })
        for (token, size) in zip(leader.ask().tokens, sizes) {
            #expect(leader.outcomes().isEmpty)
            if let size {
                leader.waiting.didLog(token, bytes: size, in: LogIndex(1))
            } else {
                leader.waiting.pass(token)
            }
        }
        #expect(leader.outcomes() == [outcome])
        #expect(leader.waiting.isEmpty)
    }

    @Test func whatIsOverwrittenFirstIsAskedForOnlyIfItIsWatched() {
        leader.add(
            1,
            [
                (1, .nothing), (1, .value), (2, .value), (2, .nothing), (3, .nothing),
                (2, .version), (3, .version),
            ])
        leader.add(2, [(4, .nothing)])
        #expect(leader.ask().keys == [2, 3])
        #expect(leader.outcomes() == ["2 ready"])
    }

    @Test func largeRecordsComeAsFastAsTheyAreApplied() {
        leader.add(1, (0..<64).map { ($0, .version) })
        for entry in (1...4).map({ LogIndex($0) }) {
            let tokens = leader.ask().tokens
            #expect(tokens.count == 16)
            for token in tokens { leader.waiting.didLog(token, bytes: 1 << 20, in: entry) }
            leader.waiting.didApply(through: entry.previous())
            #expect(leader.ask().tokens.isEmpty)
            leader.waiting.didApply(through: entry)
        }
        #expect(leader.outcomes() == ["1 ready"])
    }

    @Test func smallRecordsTakeFewRoundTrips() {
        leader.add(1, (0..<4_096).map { ($0, .value) })
        for _ in 0..<18 {
            let tokens = leader.ask().tokens
            #expect(tokens.count <= 256)
            for token in tokens { leader.waiting.pass(token) }
        }
        #expect(leader.outcomes() == ["1 ready"])
    }

    @Test func answersThatAreLargerThanExpectedAreAskedForAgain() {
        leader.add(1, (0..<200).map { ($0, .version) })
        for _ in 0..<2 { for token in leader.ask().tokens { leader.waiting.pass(token) } }
        let asked = leader.ask()
        for token in asked.tokens {
            if leader.waiting.canLogMore {
                leader.waiting.didLog(token, bytes: 1 << 20, in: LogIndex(1))
            } else {
                leader.waiting.putBack(token)
            }
        }
        #expect(leader.outcomes().isEmpty && leader.ask().tokens.isEmpty)
        leader.waiting.didApply(through: LogIndex(1))
        #expect(leader.ask().keys == Array(asked.keys[32..<48]))
    }

    @Test(arguments: [(10, "1 ready"), (3_000, "1 late")] as [(UInt64, String)])
    func oneThatFoundNoPlaceAsksForNothingAgain(milliseconds: UInt64, outcome: String) {
        leader.waiting.keepReady(
            [], Waiter(slot: 0, generation: 0, token: 1), deadline: .origin + .seconds(3))
        #expect(leader.outcomes().isEmpty && leader.ask().tokens.isEmpty)
        #expect(leader.tick(milliseconds).isEmpty)
        #expect(leader.outcomes() == [outcome])
    }

    @Test func shortTransactionsGoFirstAndEqualOnesInTheirOrder() {
        leader.add(1, [(1, .value), (2, .value)])
        leader.add(2, [(3, .value)])
        leader.add(3, [(4, .value)])
        #expect(leader.ask().keys == [3, 4, 1, 2])
    }

    @Test func anAnswerCountsOnceAndSilenceIsAskedAgainUntilTheDeadline() {
        leader.add(1, [(1, .value), (2, .value)])
        let tokens = leader.ask().tokens
        for _ in 0..<2 { leader.waiting.pass(tokens[0]) }
        #expect([499, 500, 999, 1_000].map(leader.tick) == [[], [tokens[1]], [], [tokens[1]]])
        #expect(leader.outcomes().isEmpty)
        #expect(leader.tick(3_000).isEmpty)
        #expect(leader.outcomes() == ["1 late"])
        #expect(leader.waiting.isEmpty)
    }

    @Test func aFailureEndsItsTransactionOnce() {
        leader.add(1, (0..<100).map { ($0, .value) })
        for token in leader.ask().tokens {
            leader.waiting.fail(token, DatabaseError(.staleEpoch, "moved on"))
        }
        #expect(leader.outcomes() == ["1 failed"])
        #expect(leader.ask().tokens.isEmpty)
    }

    @Test func theirNumberIsBoundedAndNobodyIsForgotten() {
        leader.add(0, [])
        let taken = (1...5_000).filter { leader.add($0, [(1, .value)]) }
        #expect(taken.count == 4_096)
        let removed = leader.waiting.removeAll().map(\.token)
        #expect(removed == [0] + taken)
        #expect(leader.waiting.isEmpty)
    }

    @Test func onlyTheUserThatFilledTheQueueIsRefused() {
        let (first, second) = (UserTag(position: 1), UserTag(position: 2))
        #expect((1...5_000).count { leader.add($0, [(1, .value)], user: first) } == 4_096)
        #expect(leader.add(5_001, [(1, .value)], user: second))
        #expect(!leader.add(5_002, [(1, .value)], user: first))
        _ = leader.tick(3_000)
        #expect(leader.add(5_003, [(1, .value)], user: first))
    }
}
