// One round of the controller over the backup of the data.

import BackupCore
import ClusterReports
import DataBackup
import EventLoop
import KVBase
import ObjectStore
import ReplicationCore
import ShardCore
import Synchronization
import Testing

@testable import ControllerRuntime

/// Objects in memory, up to a point.
private final class SmallStore: ObjectStore {
    let description = "memory"
    private let objects = Mutex<[String: Bytes]>([:])
    let isFull = Mutex(false)

    func put(_ name: String, _ bytes: Bytes, progress: (Int) -> Void) throws(DatabaseError) {
        if isFull.withLock({ $0 }) { throw DatabaseError(.storageFailed, "no space left") }
        objects.withLock { $0[name] = bytes }
    }

    func get(_ name: String, progress: (Int) -> Void) throws(DatabaseError) -> Bytes {
        guard let bytes = objects.withLock({ $0[name] }) else {
            throw DatabaseError(.storageFailed, "no \(name)")
        }
        return bytes
    }

    func list() throws(DatabaseError) -> [String] { objects.withLock { $0.keys.sorted() } }
    func delete(_ name: String) throws(DatabaseError) { objects.withLock { $0[name] = nil } }
}

@Suite struct DataBackupRoundTests {
    private static let hour: UInt64 = 3_600_000_000_000
    private static let group = GroupID(1)

    private let store = SmallStore()
    private let archive: DataArchive

    init() {
        archive = DataArchive(store, keys: .none, cluster: 9) {
            EventLoop.wallClockNanoseconds() / 1_000_000
        }
    }

    private static func at(_ index: UInt64) -> Sequencer {
        Sequencer(time: index, counter: 0, node: NodeID(1))
    }

    /// So many objects of a group, an entry and a change each.
    private func storeChanges(_ count: UInt64) throws {
        for index in 1...count {
            let run = GroupRun(
                group: Self.group, before: LogPosition(index: LogIndex(index - 1), term: Term(1)),
                through: LogIndex(index), mark: Self.at(index))
            let change = RecordChange(
                table: TableID(3), key: Bytes("k\(index)".utf8), sequencer: Self.at(index),
                record: [0, 1])
            let object = try archive.encodeChanges([(run, ChangeList([change]))])
            try store.put(object.name, object.bytes)
        }
    }

    private func keep(
        _ time: UInt64, inUse: Sequencer? = nil, stored: [GroupID: LogIndex] = [:], folds: Int = 1
    ) throws -> DataBackupSummary {
        try DataBackupManager.runRound(
            archive, [],
            RetentionClocks(controller: Self.hour, nodes: [], store: nil, newestObject: 0),
            keep: time, inUse: inUse, stored: stored, folds: folds)
    }

    private func objects(_ kind: String) throws -> Int {
        try store.list().count { $0.contains("-\(kind)-") }
    }

    /// Nodes store more in five minutes than one round puts together.
    @Test func whatIsLeftToFoldIsTold() throws {
        try storeChanges(110)
        #expect(try keep(Self.hour).hasMore)
        #expect(try objects("f") == 1)
        #expect(try !keep(Self.hour).hasMore)
        #expect(try objects("f") == 2)
        #expect(try !keep(Self.hour).hasMore)
    }

    /// Else it would stay full for ever.
    @Test func aFullPlaceGetsRid() throws {
        try storeChanges(40)
        store.isFull.withLock { $0 = true }
        let error = #expect(throws: DatabaseError.self) { try keep(0) }
        #expect(error?.message.contains("no space left") == true)
        #expect(try objects("c") == 0)
    }

    /// One that is paused may have been forgotten.
    @Test func aRestoreThatHoldsOldObjectsIsNamed() throws {
        try storeChanges(40)
        #expect(try keep(Self.hour, inUse: Self.at(5)).retentionProblem == nil)
        let found = try keep(0, inUse: Self.at(5))
        #expect(found.retentionProblem?.contains("planned or running restore") == true)
        #expect(try objects("f") == 1)
        #expect(try keep(0).retentionProblem == nil)
        #expect(try objects("f") == 0)
    }

    /// A mount that is not there leaves a directory, to which a node can write as well.
    @Test func whatWasStoredElsewhereIsNoticed() throws {
        try storeChanges(3)
        #expect(try keep(Self.hour, stored: [Self.group: LogIndex(3)]).destinationProblem == nil)
        let found = try keep(Self.hour, stored: [Self.group: LogIndex(4)])
        #expect(found.destinationProblem?.contains("same shared destination") == true)
    }
}
