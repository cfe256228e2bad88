// What a replica's store says of itself is what its engine holds, also when the engine takes nothing.

import KVBase
import NodeCore
import ReplicationCore
import ShardCore
import StorageAPI
import Testing
import ValueCore

@testable import NodeRuntime

@Suite struct ReplicaStoreTests {
    @Test func aReadSeesTheWritesBeforeItInTheBatch() throws {
        let fixture = try StoreFixture()
        func apply(_ code: OperationCode, _ value: String = "") throws {
            try fixture.with(fixture.bytes(code, "k", Bytes(value.utf8))) {
                try fixture.store.apply($0, fixture.at(2), nil)
            }
        }
        try fixture.apply { _ in
            #expect(try fixture.value(of: "k") == nil)
            try apply(.put, "one")
            #expect(try fixture.value(of: "k") == "one")
            try apply(.delete)
            #expect(try fixture.value(of: "k") == nil)
            try apply(.put, "two")
            #expect(try fixture.value(of: "k") == "two")
        }
        fixture.store.begin()
        #expect(try fixture.value(of: "k") == "two")
    }

    /// An update builds on those before it in the batch, with their deadline, and judges by its own time.
    @Test func anUpdateSeesTheUpdatesBeforeItInTheBatch() throws {
        let fixture = try StoreFixture()
        func update(_ change: ValueUpdate.Change, _ lifetime: Lifetime? = nil, at time: UInt64)
            throws
        {
            var writer = ByteWriter()
            ValueUpdate(change, lifetime).encode(into: &writer)
            try fixture.with(fixture.bytes(.update, "k", writer.take())) {
                try fixture.store.apply($0, fixture.at(time), nil)
            }
        }
        try fixture.apply { _ in
            try update(.add(5), .lasting(10), at: 100)
            try update(.add(5), at: 100)
            #expect(try fixture.value(of: "k", at: 110) == "10")
            #expect(try fixture.value(of: "k", at: 111) == nil)
        }
        try fixture.apply { _ in
            try update(.add(1), at: 110)
            #expect(try fixture.value(of: "k", at: 110) == "11")
            try update(.add(1), at: 111)
            #expect(try fixture.value(of: "k", at: 1_000) == "1")
        }
    }

    /// HSET, HSETNX and `IF` find nothing there, and a put has no deadline.
    @Test func whatIsOverIsAbsent() throws {
        let fixture = try StoreFixture()
        var expiring = ByteWriter()
        ValueUpdate(.add(5), .lasting(10)).encode(into: &expiring)
        let put = fixture.bytes(.put, "k", [65], flags: .wantsPrevious)
        try fixture.write(fixture.bytes(.update, "k", expiring.bytes), at: 100)
        #expect(try fixture.write(put, at: 110)?.found == true)
        try fixture.write(fixture.bytes(.delete, "k", []), at: 120)
        try fixture.write(fixture.bytes(.update, "k", expiring.bytes), at: 200)
        #expect(try fixture.write(put, at: 211)?.found == false)
        fixture.store.begin()
        #expect(try fixture.value(of: "k", at: 1_000_000) == "A")
    }

    /// Here and perhaps nowhere else: the replica stops, and nobody is told anything of the record.
    @Test func aDamagedRecordEndsTheBatch() throws {
        let fixture = try StoreFixture()
        var batch = EngineBatch()
        batch.put(StorageLayout.key(StoreID(1), TableID(1), Bytes("k".utf8)), [1, 2, 3])
        try fixture.engine.apply(batch)
        var update = ByteWriter()
        ValueUpdate(.add(1)).encode(into: &update)
        let error = #expect(throws: DatabaseError.self) {
            try fixture.write(fixture.bytes(.update, "k", update.bytes), at: 5)
        }
        #expect(error?.code == .malformed && error?.fault == nil)
    }

    @Test func whatTheEngineDoesNotTakeHasNotHappened() throws {
        let fixture = try StoreFixture()
        let store = fixture.store
        let drop = { (store: ReplicaStore) in
            store.apply(.dropShard(fixture.shard), fixture.at(2), nil)
        }
        let before = store.state.applied
        fixture.engine.isFull = true
        #expect(throws: DatabaseError.self) { try fixture.apply(drop) }
        #expect(store.state.applied == before)
        #expect(store.state.shards.count == 1 && store.garbage.isEmpty)
        fixture.engine.isFull = false
        try fixture.apply(drop)
        #expect(store.state.applied.index > before.index)
        #expect(store.state.shards.count == 0 && store.garbage.count == 1)
    }

    @Test func aSnapshotTakesTheStoresPlaceOrNothingChanges() throws {
        let fixture = try StoreFixture()
        let store = fixture.store
        var state = store.state
        state.applied = LogPosition(index: LogIndex(9), term: Term(2))
        let snapshot = StoreContents(id: StoreID(2), state: state)
        fixture.engine.isFull = true
        #expect(throws: DatabaseError.self) { try store.install(snapshot) }
        #expect(store.id == StoreID(1) && store.garbage.isEmpty)
        fixture.engine.isFull = false
        try store.install(snapshot)
        #expect(store.id == StoreID(2))
        #expect(store.garbage == [StorageLayout.range(StoreID(1))])
        let again = try #require(try fixture.recovered(StoreID(2)))
        #expect(again.state.applied == state.applied && again.garbage == store.garbage)
        #expect(try again.snapshotPosition() == state.applied)
    }

    @Test(arguments: [EngineKind.lsm, .btree])
    func garbageGoesWhenThereIsRoom(_ kind: EngineKind) throws {
        let fixture = try StoreFixture(kind)
        let store = fixture.store
        try fixture.write(fixture.bytes(.put, "k", [1]), at: 2)
        try fixture.apply { $0.apply(.dropShard(fixture.shard), fixture.at(3), nil) }
        let records = StorageLayout.range(store.id, fixture.shard.table, fixture.shard.range)
        fixture.engine.isFull = true
        #expect(throws: DatabaseError.self) { try store.collectGarbage() }
        #expect(store.garbage == [records])
        fixture.engine.isFull = false
        #expect(try store.collectGarbage() == [records])
        let again = try #require(try fixture.recovered())
        #expect(store.garbage.isEmpty && again.garbage.isEmpty)
        var left = 0
        try fixture.engine.scan(records) { _, _ in
            left += 1
            return true
        }
        #expect(left == 0)
    }
}
