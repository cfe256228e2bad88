// The parts that keep long programs from delaying commands, transactions and the event loop.

import KVBase
import NodeCore
import ShardCore
import Testing

@testable import LeaderCommands
@testable import NodeRuntime

@Suite struct CommandTurnsTests {
    private let shard = Shard(
        id: ShardID(1), table: TableID(1), range: .all, group: GroupID(1), epoch: Epoch(1),
        state: .active)
    private let start = Instant.origin + .seconds(10)

    @Test func aTurnLastsUntilItsCommandOrItsTimeEnds() {
        var turns = CommandTurns()
        turns.keep(on: shard, at: start)
        turns.didApply(.shard(.advance(shard.id, Epoch(1), from: [], to: nil)))
        turns.didApply(.shard(.fence(ShardID(2), Epoch(1), to: GroupID(2))))
        #expect(turns.isKept(on: shard.id, at: start + .seconds(2)))
        #expect(!turns.isKept(on: ShardID(2), at: start))
        #expect(!turns.isKept(on: shard.id, at: start + CommandTurns.patience))
        turns.didApply(.shard(.fence(shard.id, Epoch(1), to: GroupID(2))))
        #expect(!turns.isKept(on: shard.id, at: start))
    }

    @Test func aMarkHasItsTurnOnAllShards() {
        var turns = CommandTurns()
        turns.keepForMark(at: start)
        #expect(turns.isKept(on: ShardID(2), at: start))
        #expect(!turns.isKept(on: ShardID(2), at: start + CommandTurns.patience))
        turns.didLogMark()
        #expect(!turns.isKept(on: ShardID(2), at: start))
    }
}

@Suite struct ProgramSummaryTests {
    private func output(_ count: Int, name: (Int) -> String) -> ProgramRunner.Output {
        var output = ProgramRunner.Output()
        for index in 0..<count {
            output.keys.append([UInt8(index % 2)])
            output.result.replies.append([1, 2, 3])
            output.runs.append(
                CommandRun(
                    name: name(index), outcome: .succeeded, duration: .microseconds(1),
                    isScript: name(index).hasPrefix("script")))
        }
        return output
    }

    @Test func aSummaryIsSmallAndKeepsTheTotals() throws {
        #expect(ProgramSummary(output(10) { _ in "get" }, sentBytes: 0) == nil)
        let large = output(5_120) { $0 % 2 == 0 ? "get" : "script \($0)" }
        let summary = try #require(ProgramSummary(large, sentBytes: 0))
        #expect(summary.result == large.result.encode())
        #expect(summary.replyBytes == 15_360 && summary.duration == .microseconds(5_120))
        #expect(summary.keys.count == ProgramSummary.detailsMax)
        #expect(summary.keys.map(\.commandCount).reduce(0, +) == 5_120)
        #expect(Set(summary.keys.map(\.key)).count == 2)
        #expect(summary.lines.count == ProgramSummary.detailsMax + 1)
        #expect(summary.lines.map(\.calls).reduce(0, +) == 5_120)

        var costs = CommandCosts()
        for _ in 0..<2 { costs.add(summary.lines[0]) }
        #expect(costs.costliest(5).map(\.calls) == [5_120])
    }
}

@Suite struct HoldOrderTests {
    private let one = ShardID(1)
    private let two = ShardID(2)

    @Test func aWaitingLongProgramCountsUntilTheRoundEnds() {
        var order = HoldOrder()
        order.longProgramDidWait(for: [one])
        #expect(order.isAwaited(one) && !order.isAwaited(two))
        let isDue = order.endRound()
        #expect(!isDue && !order.isAwaited(one))
    }

    @Test func delayedProgramsCountInTheNextRound() {
        var order = HoldOrder()
        order.shortProgramWasDelayed(on: [one, two])
        var areDue = [order.endRound()]
        #expect(order.hasDelayedPrograms(one) && order.hasDelayedPrograms(two))
        order.shortProgramWasDelayed(on: [two])
        areDue.append(order.endRound())
        #expect(!order.hasDelayedPrograms(one) && order.hasDelayedPrograms(two))
        #expect(areDue == [false, true])
    }
}

@Suite struct ProgramShardsTests {
    private func shard(_ id: UInt32, from start: Bytes, to end: Bytes?, table: UInt32 = 1)
        -> OwnedShard
    {
        OwnedShard(
            shard: Shard(
                id: ShardID(id), table: TableID(table), range: KeyRange(start: start, end: end),
                group: GroupID(1), epoch: Epoch(1), state: .active),
            partitioning: .range, phase: .owned)
    }

    @Test func aKeyBelongsToTheShardThatHoldsItOrElseToTheMainOne() throws {
        let shards = try ProgramShards(
            main: shard(1, from: [2], to: [4]),
            others: [shard(2, from: [6], to: nil), shard(3, from: [], to: [2])])
        let keys: [Bytes] = [[], [1], [2], [5], [6], [9]]
        #expect(keys.map { shards.shard(of: $0).shard.id.rawValue } == [3, 3, 1, 1, 2, 2])
    }

    @Test func shardsOfAnotherTableAreRefused() {
        #expect(throws: DatabaseError.self) {
            try ProgramShards(
                main: shard(1, from: [], to: [2]), others: [shard(2, from: [2], to: nil, table: 2)])
        }
    }
}

@Suite struct EnclosingTransactionTests {
    private func write(
        _ code: OperationCode, shard: UInt32, value: Bytes, to writer: inout ByteWriter
    ) {
        Bytes([1]).withUnsafeBytes { key in
            value.withUnsafeBytes {
                writer.writeOperation(
                    group: GroupID(1), shard: ShardID(shard), epoch: Epoch(1), code: code,
                    key: code == .put ? key : UnsafeRawBufferPointer(rebasing: key[..<0]), value: $0
                )
            }
        }
    }

    @Test func itWaitsForTheHoldsOfItsOtherShards() throws {
        var (value, whole) = (ByteWriter(), ByteWriter())
        value.writeTransaction(watched: [], operations: 2)
        write(.put, shard: 2, value: [1], to: &value)
        write(.execute, shard: 1, value: [1], to: &value)
        write(.transact, shard: 2, value: value.take(), to: &whole)
        let transaction = try whole.take().withOperation { (operation) throws(DatabaseError) in
            var reader = ByteReader(operation.value)
            return EnclosingTransaction(operation, try Transaction(from: &reader))
        }
        var holds = ShardHolds()
        holds.begin(ShardID(1))
        holds.begin(ShardID(3))
        #expect(!transaction.waits(for: holds))
        holds.begin(ShardID(2))
        #expect(transaction.waits(for: holds))
    }
}
