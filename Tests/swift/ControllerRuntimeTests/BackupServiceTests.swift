// The backup's thread and the loop that feeds it: what is held while the destination does not take it,
// and what is dropped.

import EventLoop
import Glibc
import KVBase
import MetadataBackup
import Metrics
import ObjectStore
import Synchronization
import SystemdSupport
import Testing
import Threads

@testable import ControllerRuntime

/// Objects in memory. The first listing waits until it is let go, where it is held.
private final class HeldStore: ObjectStore {
    let description = "memory"
    private let objects = Mutex<[String: Bytes]>([:])
    private let isHeld: Mutex<Bool>
    /// As with object lock, or keys without that right; nil: everything may be deleted.
    private let refusals: Mutex<Int?>
    /// The first listing has begun; it may end.
    let asked = Semaphore()
    let letGo = Semaphore()

    init(isHeld: Bool, mayDelete: Bool = true) {
        self.isHeld = Mutex(isHeld)
        refusals = Mutex(mayDelete ? nil : 0)
    }

    /// Deletions that were refused.
    var refused: Int { refusals.withLock { $0 ?? 0 } }

    func put(
        _ name: String, _ bytes: Bytes, progress: (Int) -> Void
    ) throws(DatabaseError) { objects.withLock { $0[name] = bytes } }

    func get(_ name: String, progress: (Int) -> Void) throws(DatabaseError) -> Bytes {
        guard let bytes = objects.withLock({ $0[name] }) else {
            throw DatabaseError(.storageFailed, "no \(name)")
        }
        return bytes
    }

    func list() throws(DatabaseError) -> [String] {
        let isFirst = isHeld.withLock { held in
            defer { held = false }
            return held
        }
        if isFirst {
            asked.signal()
            letGo.wait()
        }
        return objects.withLock { $0.keys.sorted() }
    }

    func delete(_ name: String) throws(DatabaseError) {
        let isRefused = refusals.withLock { count in
            count? += 1
            return count != nil
        }
        guard !isRefused else { throw DatabaseError(.refused, "delete \(name): AccessDenied") }
        objects.withLock { $0[name] = nil }
    }
}

@Suite struct BackupServiceTests {
    private static let cluster: UInt64 = 7
    /// What a snapshot is stored of when one is asked for.
    private static let newest = Revision(4)

    private static func event(
        _ revision: UInt64, at: UInt64? = nil, changes: Int = 1
    ) -> BackupEvent {
        BackupEvent(
            revision: Revision(revision), at: at ?? revision * 1_000,
            changes: Array(repeating: .delete(key: Bytes("k".utf8)), count: changes))
    }

    /// Begins behind a snapshot of revision 1; gives the service what comes while the destination hangs, then
    /// lets it go and runs until `last` is stored. Answers what is in the backup then.
    private func run(
        _ events: [BackupEvent], then later: BackupEvent? = nil, until last: Revision
    ) throws -> BackupVerification {
        let store = HeldStore(isHeld: true)
        let archive = BackupArchive(store)
        try archive.store(
            BackupObject(
                name: BackupName(
                    snapshotAt: Revision(1), at: EventLoop.wallClockNanoseconds() / 1_000_000),
                cluster: Self.cluster, contents: .snapshot([])))
        let loop = try EventLoop()
        let log = Log(program: "test", descriptor: open("/dev/null", O_WRONLY))
        var service: BackupService?
        var asked: [Revision?] = []
        let made = try BackupService(
            to: store, settings: BackupSettings(), loop: loop,
            log: log.component("backup"),
            metrics: BackupMetrics(MetricsRegistry())
        ) { wish in
            switch wish {
            case .watch(_, let from):
                asked.append(from)
                if let later { service?.append(later) }
            case .snapshot:
                service?.supply { MetadataSnapshot(revision: Self.newest, records: []) }
            case .forced: break
            }
        }
        service = made
        _ = made.begin(cluster: Self.cluster)
        store.asked.wait()
        for event in events { made.append(event) }
        store.letGo.signal()
        loop.schedule(after: .milliseconds(5), repeating: .milliseconds(5)) {
            if made.status.writer.revision == last { loop.stop() }
        }
        loop.stopInTime()
        loop.run()
        made.close()
        #expect(made.status.writer.revision == last)
        #expect(asked == [Revision(2)], "the events that follow the backup")
        return try archive.verify()
    }

    @Test func whatComesWhileTheDestinationHangsIsStored() throws {
        let found = try run(
            [Self.event(2, changes: 60_000), Self.event(3, changes: 40_000)], until: Revision(3))
        #expect(found.findings.isEmpty && found.gaps.isEmpty)
        #expect(found.spans == [Revision(1)...Revision(3)])
    }

    @Test func aClockThatWasSetBackHoldsNothingUp() throws {
        let anHourAhead = EventLoop.wallClockNanoseconds() / 1_000_000 + 3_600_000
        let found = try run([Self.event(2, at: anHourAhead)], until: Revision(2))
        #expect(found.spans == [Revision(1)...Revision(2)])
    }

    @Test func beyondTheBoundASnapshotTakesThePlaceOfWhatWasDropped() throws {
        let found = try run(
            [Self.event(2, changes: 60_000), Self.event(3, changes: 40_001), Self.event(4)],
            then: Self.event(5), until: Revision(5))
        #expect(found.findings.isEmpty)
        #expect(found.gaps == [Revision(2)...Revision(3)], "named, and no others")
        #expect(found.spans == [Revision(1)...Revision(1), Revision(4)...Revision(5)])
    }

    /// Feeds a service while metadata changes every 20 ms, until `isEnough`. `isForeign`: the
    /// backup is one of another history.
    private func keep(
        _ store: HeldStore, _ settings: BackupSettings = BackupSettings(), isForeign: Bool = false,
        until isEnough: @escaping (BackupService.Status, _ revision: UInt64) -> Bool
    ) throws {
        let loop = try EventLoop()
        let log = Log(program: "test", descriptor: open("/dev/null", O_WRONLY))
        var service: BackupService?
        var revision: UInt64 = 1
        let made = try BackupService(
            to: store, settings: settings, loop: loop, log: log.component("backup"),
            metrics: BackupMetrics(MetricsRegistry())
        ) { wish in
            switch wish {
            case .watch where isForeign:
                service?.refuse(DatabaseError(.refused, "another history"))
            case .watch(_, let from):
                if from == nil { service?.loseEvents(before: Revision(revision + 1)) }
            case .snapshot:
                let now = Revision(revision)
                service?.supply { MetadataSnapshot(revision: now, records: []) }
            case .forced: break
            }
        }
        service = made
        _ = made.begin(cluster: Self.cluster)
        var isOver = false
        loop.schedule(after: .milliseconds(20), repeating: .milliseconds(20)) {
            revision += 1
            if !isForeign {
                made.append(
                    BackupEvent(
                        revision: Revision(revision),
                        at: EventLoop.wallClockNanoseconds() / 1_000_000,
                        changes: [.delete(key: Bytes("k".utf8))]))
            }
            if isEnough(made.status, revision) {
                isOver = true
                loop.stop()
            }
        }
        loop.schedule(after: .seconds(8)) { loop.stop() }
        loop.run()
        made.close()
        #expect(isOver, "\(made.status), the metadata is at \(revision)")
    }

    @Test func storingGoesOnWhereNothingMayBeDeleted() throws {
        let store = HeldStore(isHeld: false, mayDelete: false)
        var settings = BackupSettings()
        settings.snapshotEvery = 300
        settings.retention = 0
        var refusedAt: UInt64?
        try keep(store, settings) { status, revision in
            if store.refused > 0, refusedAt == nil { refusedAt = revision }
            guard let refusedAt else { return false }
            return status.writer.revision.rawValue > refusedAt + 50 && status.problem == nil
        }
        #expect(try BackupArchive(store).verify().findings.isEmpty)
    }

    @Test func aRefusedBackupIsBehindSinceTheRefusal() throws {
        let store = HeldStore(isHeld: false)
        try BackupArchive(store).store(
            BackupObject(
                name: BackupName(
                    snapshotAt: Revision(1_000), at: EventLoop.wallClockNanoseconds() / 1_000_000),
                cluster: Self.cluster, contents: .snapshot([])))
        var since: Instant?
        try keep(store, isForeign: true) { status, _ in
            guard status.problem == "another history", let behind = status.behindSince else {
                return false
            }
            since = since ?? behind
            #expect(behind == since, "the lag grows")
            return EventLoop.monotonicNow() > behind + .seconds(1)
        }
    }
}
