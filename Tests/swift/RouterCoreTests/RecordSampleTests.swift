import KVBase
import RedisCommands
import ShardCore
import Testing

@testable import RouterCore

@Suite struct RecordSampleTests {
    private let records = (0..<20).map {
        ListedRecord(key: [UInt8($0)], value: [], sequencer: .zero)
    }
    private let estimates = [ShardPoll.Estimate(shard: ShardID(1), records: 1_000)]

    private func draw(_ count: Int, seed: UInt64) throws -> [Bytes] {
        var reservoir = RecordReservoir(count, seed: seed)
        try reservoir.add(Array(records[..<7]))
        try reservoir.add(Array(records[7...]))
        return try reservoir.drawn().map(\.key)
    }

    @Test(arguments: [3, -3]) func everyRecordHasTheSameChanceInEveryPosition(count: Int) throws {
        let samples = try (0..<4_000).map { try draw(count, seed: $0) }
        for position in 0..<3 {
            for record in records {
                // The mean is 200, and the standard deviation 14.
                #expect((140...260).contains(samples.count { $0[position] == record.key }))
            }
        }
        // Three independent draws from 20 have a repeat in 14.5 % of the cases.
        let repeats = samples.count { Set($0).count < 3 }
        #expect(count > 0 ? repeats == 0 : (490...670).contains(repeats))
    }

    @Test func aCountMayExceedTheRecords() throws {
        #expect(try Set(draw(50, seed: 1)).count == 20)
        #expect(try draw(50, seed: 1).count == 20)
        #expect(try draw(-50, seed: 1).count == 50)
        var none = RecordReservoir(-5, seed: 1)
        #expect(try none.drawn() == [])
    }

    @Test func duplicatesAreDrawnAgain() throws {
        var sample = RecordSample(2, of: [], hasValues: true, leadersDraw: true, seed: 1)
        var found: [ListedRecord]?
        for drawn in [[records[0], records[0]], [records[0]], [records[1]]] {
            #expect(found == nil)
            _ = try sample.receive(.init(table: TableID(1), estimates: estimates))
            found = try sample.receive(.init(table: TableID(1), records: drawn))
        }
        #expect(Set(found ?? []) == Set(records[..<2]))
    }

    @Test func failingDrawsEndInAListingOfThePrefix() throws {
        var sample = RecordSample(
            1, of: [], hasValues: true, within: [5], leadersDraw: true, seed: 1)
        for _ in 0..<100 where sample.query.sampling != nil {
            #expect(try sample.receive(.init(table: TableID(1), estimates: estimates)) == nil)
        }
        #expect(sample.query.sampling == nil && sample.query.from == [5] && sample.query.to == [6])
        #expect(try sample.receive(.init(table: TableID(1), lastKey: [5, 1])) == nil)
        #expect(sample.query.from == [5, 1] && sample.query.isFromExclusive)
        #expect(try sample.receive(.init(table: TableID(1), records: [records[5]])) == [records[5]])
    }

    @Test func aReplacedTableIsNotMixedIn() throws {
        var sample = RecordSample(50, of: [], hasValues: true, leadersDraw: false, seed: 1)
        _ = try sample.receive(.init(table: TableID(1), records: [records[0]], lastKey: [0]))
        #expect(try sample.receive(.init(table: TableID(2), records: [records[2]])) == nil)
        #expect(sample.query.from == [])
        #expect(try sample.receive(.init(table: TableID(2), records: [records[1]])) == [records[1]])
    }
}
