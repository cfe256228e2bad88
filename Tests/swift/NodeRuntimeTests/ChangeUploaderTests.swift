// Changes from a batch that an engine took to the place for backups, over the end of a process.

import BackupCore
import DataBackup
import Glibc
import KVBase
import Metrics
import NodeCore
import ObjectStore
import ReplicationCore
import ShardCore
import Synchronization
import SystemdSupport
import TestKit
import Testing
import Threads
import WireProtocol

@testable import NodeRuntime

/// Objects in memory; tells of each that comes.
private final class AwaitedStore: ObjectStore {
    let description = "memory"
    let came = Semaphore()
    private let objects = Mutex<[String: Bytes]>([:])

    func put(_ name: String, _ bytes: Bytes, progress: (Int) -> Void) throws(DatabaseError) {
        objects.withLock { $0[name] = bytes }
        came.signal()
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

@Suite struct ChangeUploaderTests {
    private let directory = TemporaryDirectory()
    private let store = AwaitedStore()
    private let start = Instant(nanoseconds: 1 << 50)
    private let volume: DirectoryVolume

    init() throws { volume = try DirectoryVolume(path: directory.path) }

    private func keeper() throws -> ChangeUploader {
        let log = Log(program: "test", descriptor: open("/dev/null", O_WRONLY))
        return try ChangeUploader(
            DataArchive(store, keys: .none, cluster: 7) { 5 },
            spool: ChangeSpool(in: directory.path, on: volume, bytesMax: 1 << 30),
            memoryBytes: 8 << 30, metrics: NodeMetrics(MetricsRegistry()),
            log: log.component("node"), now: start)
    }

    /// A node that has no duty keeps changes over its end, and stores them once it gets it.
    @Test func whatIsNotStoredOutlivesTheProcess() throws {
        let fixture = try StoreFixture()
        let run = GroupRun(
            group: GroupID(1), before: LogPosition(),
            terms: [LogPosition(index: LogIndex(1), term: Term(1))], through: LogIndex(2),
            mark: fixture.at(6))
        let applied = try fixture.noting(run, at: 6) { store in
            for (key, time) in [("a", 5), ("b", 6)] as [(String, UInt64)] {
                try fixture.with(fixture.bytes(.put, key, [1])) {
                    try store.apply($0, fixture.at(time), nil)
                }
            }
        }
        let first = try keeper()
        first.receive(applied)
        first.close()
        #expect(try store.list().isEmpty)
        let spool = DirectoryStore(path: "\(directory.path)/data-backup")
        #expect(try spool.list().count == 1)

        let second = try keeper()
        let source = SpanSource(
            group: run.group, store: fixture.store.id, applied: run.end,
            shards: fixture.store.state.shards, before: run.end, entries: [])
        second.recover([
            ChangeUploader.Recovered(source: source, view: try fixture.engine.snapshot())
        ])
        second.follow([
            UploadAssignment(group: GroupID(1), number: 1, stored: .none, storedTerm: .none)
        ])
        second.tick(at: start + .seconds(1))
        store.came.wait()
        second.close()
        #expect(try spool.list().isEmpty)
        let names = try store.list()
        #expect(names.count == 1)
        let archive = DataArchive(store, keys: .none, cluster: 7) { 5 }
        let set = try archive.changeSet(names[0], in: store).set
        #expect(set.runs == [run])
        #expect(set.parts.map(\.changes) == [2])
        // The next process knows what is stored, and that nothing is missing since.
        let noted = ChangeSpool(in: directory.path, on: volume, bytesMax: 0).savedProgress()
        #expect(noted.map(\.stored) == [run.end])
    }

    /// After a crash of all nodes, none would otherwise know that it has all changes since the last upload.
    @Test func theFirstUploadIsRecordedOnDiskBeforeItIsReported() throws {
        let fixture = try StoreFixture()
        let first = LogPosition(index: LogIndex(1), term: Term(1))
        let run = GroupRun(
            group: GroupID(1), before: first, terms: [], through: LogIndex(2), mark: fixture.at(6))
        let uploader = try keeper()
        defer { uploader.close() }
        // The regular save of the progress is due at the first tick, and then not for ten seconds.
        uploader.tick(at: start)
        uploader.beginFirstCapture(run.group, at: first)
        uploader.receive(
            try fixture.noting(run, at: 6) { store in
                try fixture.with(fixture.bytes(.put, "a", [1])) {
                    try store.apply($0, fixture.at(6), nil)
                }
            })
        uploader.follow([
            UploadAssignment(group: run.group, number: 1, stored: .none, storedTerm: .none)
        ])
        for _ in 0..<6_000 where uploader.current.progress.isEmpty {
            uploader.tick(at: start + .seconds(1))
            usleep(10_000)
        }
        let noted = ChangeSpool(in: directory.path, on: volume, bytesMax: 0).savedProgress()
        #expect(noted.map(\.stored) == [run.end])
    }
}
