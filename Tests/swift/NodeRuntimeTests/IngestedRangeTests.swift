import KVBase
import NodeCore
import ShardCore
import StorageAPI
import Testing

@testable import NodeRuntime

/// Shard 2 of table 2 is being imported.
struct IngestedRangeTests {
    private let fixture: StoreFixture
    private let key = Bytes("k".utf8)
    private let advance = LogCommand.ingested(
        IngestedRange(
            shard: ShardID(2), epoch: Epoch(1), from: [], to: .end, witness: Bytes("k".utf8),
            basis: LogIndex(2)))

    init() throws {
        fixture = try StoreFixture()
        var shard = fixture.shard
        (shard.id, shard.table) = (ShardID(2), TableID(2))
        try apply(.shard(.activate(shard, .range, from: GroupID(2), floor: fixture.at(5))))
    }

    private func apply(_ command: LogCommand) throws {
        try fixture.apply { store in
            try store.checkIngested(command)
            store.apply(command, fixture.at(6), nil)
        }
    }

    /// Returns whether the batch writes it.
    @discardableResult
    private func importRecord(at time: UInt64 = 3) throws -> Bool {
        var isWritten = false
        try fixture.apply { store in
            try key.withUnsafeBytes { bytes in
                try store.apply(
                    ImportedRecord(
                        shard: ShardID(2), epoch: Epoch(1), key: bytes, sequencer: fixture.at(time),
                        flags: 0, value: bytes))
            }
            isWritten = !store.changes.batch.isEmpty
        }
        return isWritten
    }

    @Test func anAdvanceWithoutItsRecordsIsNotApplied() throws {
        #expect(throws: DatabaseError.self) { try apply(advance) }
        try importRecord()
        try apply(advance)
        #expect(
            fixture.store.changes.ingested == [StorageLayout.range(StoreID(1), TableID(2), .all)])
    }

    @Test func aFetchedRecordIsInTheBatchEvenIfTheEngineHasIt() throws {
        try importRecord()
        #expect(try importRecord())
        #expect(try !importRecord(at: 2))
    }

    @Test(arguments: [false, true]) func tombstonesAreSweptOnlyAfterADelete(deletes: Bool) throws {
        try importRecord()
        if deletes { try fixture.write(fixture.bytes(.delete, "k", [], shard: 2), at: 7) }
        try apply(advance)
        try apply(.shard(.finish(ShardID(2), Epoch(1))))
        #expect(fixture.store.sweeps.isEmpty != deletes)
    }
}
