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
            return EnclosingTransaction(operation, try Transaction(from: &reader), at: .highest)
        }
        var holds = ShardHolds()
        holds.begin(ShardID(1))
        holds.begin(ShardID(3))
        #expect(!transaction.waits(for: holds))
        holds.begin(ShardID(2))
        #expect(transaction.waits(for: holds))
    }
}
