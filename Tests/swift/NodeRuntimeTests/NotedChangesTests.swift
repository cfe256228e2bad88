// What a backup gets to know of what is applied: all that changed for clients, and nothing else.

import BackupCore
import KVBase
import NodeCore
import ReplicationCore
import ShardCore
import StorageAPI
import Testing
import ValueCore

@testable import NodeRuntime

extension StoreFixture {
    /// Applies one entry and hands out what was noted of it.
    func noting(
        _ run: GroupRun, at time: UInt64, _ body: (ReplicaStore) throws -> Void
    ) throws -> AppliedChanges {
        try apply(last: at(time)) { store in
            store.changes.recordsChanges = true
            try body(store)
        }
        let changes = store.changes
        let start = changes.batch.retainOperations()
        return AppliedChanges(
            batches: changes.batch.removeRetained(), noted: changes.recorded,
            parts: [
                AppliedChanges.Part(run: run, start: start, noted: 0..<changes.recorded.count)
            ], time: .origin)
    }
}

extension ChangeList {
    var changes: [RecordChange] {
        var found: [RecordChange] = []
        func add(_ change: Change) {
            found.append(
                RecordChange(
                    table: change.table, key: Bytes(change.key), sequencer: change.sequencer,
                    record: change.record.map { Bytes($0) }))
        }
        forEach(add)
        return found
    }
}

@Suite struct NotedChangesTests {
    private let fixture: StoreFixture
    private let run = GroupRun(
        group: GroupID(1), before: LogPosition(), through: LogIndex(1), mark: .zero)

    init() throws { fixture = try StoreFixture() }

    private func changes(
        at time: UInt64, _ body: (ReplicaStore) throws -> Void
    ) throws -> [RecordChange] {
        let applied = try fixture.noting(run, at: time, body)
        var list = ChangeList()
        applied.add(applied.parts[0], to: &list)
        return list.changes
    }

    private func change(_ key: String, _ time: UInt64, _ record: Bytes?) -> RecordChange {
        RecordChange(
            table: TableID(1), key: Bytes(key.utf8), sequencer: fixture.at(time), record: record)
    }

    private func write(
        _ code: OperationCode, _ key: String, _ value: Bytes = [], shard: UInt32 = 1,
        at time: UInt64
    ) throws {
        try fixture.with(fixture.bytes(code, key, value, shard: shard)) {
            try fixture.store.apply($0, fixture.at(time), nil)
        }
    }

    @Test func writesAreNotedInTheirOrder() throws {
        let found = try changes(at: 9) { _ in
            try write(.put, "a", [1], at: 5)
            try write(.put, "b", [2], at: 6)
            try write(.delete, "a", at: 7)
            // No such shard: it changes nothing.
            try write(.put, "c", [3], shard: 4, at: 8)
        }
        #expect(found == [change("a", 5, [0, 1]), change("b", 6, [0, 2]), change("a", 7, nil)])
    }

    @Test func whatIsTakenBackIsNoChange() throws {
        let found = try changes(at: 9) { store in
            try write(.put, "a", [1], at: 5)
            let error = try store.changes.together { () throws(DatabaseError) in
                store.changes.remove(store.changes.key.bytes, hash: 1, fixture.at(6))
                return DatabaseError(.tooLarge, "taken back")
            }
            #expect(error != nil)
            try write(.put, "b", [2], at: 7)
        }
        #expect(found == [change("a", 5, [0, 1]), change("b", 7, [0, 2])])
    }

    @Test func copiesAreNoChangesAndTombstonesAreDeletions() throws {
        let moving = Shard(
            id: ShardID(2), table: TableID(2), range: .all, group: GroupID(1), epoch: Epoch(1),
            state: .active)
        let found = try changes(at: 9) { store in
            store.apply(
                .shard(.activate(moving, .range, from: GroupID(2), floor: fixture.at(3))),
                fixture.at(4), nil)
            try Bytes("k".utf8).withRawBytes { (key) throws(DatabaseError) in
                try Bytes([7]).withRawBytes { (value) throws(DatabaseError) in
                    try store.apply(
                        ImportedRecord(
                            shard: ShardID(2), epoch: Epoch(1), key: key, sequencer: fixture.at(2),
                            flags: 0, value: value))
                }
            }
            try write(.put, "k", [8], shard: 2, at: 5)
            try write(.delete, "k", shard: 2, at: 6)
            #expect(
                store.changes.events == [
                    RangeEvent(
                        index: LogIndex(2), sequencer: fixture.at(4), table: TableID(2),
                        range: .all, kind: .activated(from: GroupID(2), floor: fixture.at(3)))
                ])
        }
        #expect(found.map(\.record) == [[0, 8], nil])
        #expect(found.map(\.table) == [TableID(2), TableID(2)])
        #expect(found.map(\.sequencer) == [fixture.at(5), fixture.at(6)])
    }
}
