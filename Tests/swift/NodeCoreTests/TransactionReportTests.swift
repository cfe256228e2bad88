// Which tables a node reports as serving transactions.

import KVBase
import NodeCore
import ShardCore
import Testing

@Suite struct TransactionReportTests {
    /// The report `seconds` after a transaction on these records. Each shard belongs to the table with its number.
    private func reported(
        _ records: [(shard: UInt32, key: String)], watching: UInt32? = nil, seconds: UInt64 = 1
    ) throws -> [UInt32] {
        let empty = UnsafeRawBufferPointer(start: nil, count: 0)
        let watched = watching.map {
            Transaction.Watched(shard: ShardID($0), epoch: Epoch(1), key: empty, sequencer: .zero)
        }
        var writer = ByteWriter()
        writer.writeTransaction(watched: watched.map { [$0] } ?? [], operations: records.count)
        for record in records {
            Bytes(record.key.utf8).withUnsafeBytes {
                writer.writeOperation(
                    group: GroupID(1), shard: ShardID(record.shard), epoch: Epoch(1), code: .put,
                    key: $0, value: empty)
            }
        }
        var tables = TransactionalTables()
        try writer.bytes.withUnsafeBytes {
            var reader = ByteReader($0)
            tables.recordTables(of: try Transaction(from: &reader), now: .origin) {
                TableID($0.rawValue)
            }
        }
        return tables.report(now: .origin + .seconds(seconds)).map(\.rawValue)
    }

    @Test func onlyTransactionsOverSeveralRecordsCount() throws {
        #expect(try reported([]) == [])
        #expect(try reported([(1, "a"), (1, "a")]) == [])
        #expect(try reported([(1, "a"), (1, "b")]) == [1])
        #expect(try reported([(1, "a"), (2, "a")]) == [1, 2])
        #expect(try reported([(1, "a")], watching: 3) == [1, 3])
    }

    @Test func aTableIsReportedForTenMinutes() throws {
        #expect(try reported([(1, "a"), (1, "b")], seconds: 599) == [1])
        #expect(try reported([(1, "a"), (1, "b")], seconds: 600) == [])
    }

    @Test func oldTablesExpireAndTheLatestComeFirst() {
        var tables = RecentTables(retention: .seconds(3))
        var now = Instant.origin
        for id: UInt32 in 1...5 {
            now = now + .seconds(1)
            tables.insert(TableID(id), now: now)
        }
        #expect(!tables.contains(TableID(2), now: now) && tables.contains(TableID(3), now: now))
        #expect(tables.latest(2, now: now) == [TableID(5), TableID(4)])
    }
}
