// Backup maintenance on a store with the latency, concurrency and storage classes of a bucket.

import BackupCore
import ClusterReports
import DataBackup
import EventLoop
import Glibc
import KVBase
import ReplicationCore
import ShardCore
import Synchronization
import Testing

@testable import ControllerRuntime
@testable import ObjectStore

private final class Bucket: ObjectStore {
    struct State {
        var objects: [String: Bytes] = [:]
        var archived: Set<String> = []
        var undeletable: [String: ErrorCode] = [:]
        var latencyMicroseconds: UInt32 = 0
        var sequential = 0
        var concurrent = 0

        var roundTrips: Int { sequential + concurrent / S3Store.concurrency }
    }

    let description = "bucket"
    let state = Mutex(State())
    private let caller = pthread_self()
    private let requests = RequestPool(width: S3Store.concurrency)

    /// Each use is charged one more round trip, for a last wave that does not fill the pool.
    var pool: RequestPool {
        state.withLock { $0.sequential += 1 }
        return requests
    }

    private func request<Value: Sendable>(_ body: (inout State) -> Value) -> Value {
        let (value, latency) = state.withLock { state in
            if pthread_self() == caller { state.sequential += 1 } else { state.concurrent += 1 }
            return (body(&state), state.latencyMicroseconds)
        }
        if latency > 0 { usleep(latency) }
        return value
    }

    func put(_ name: String, _ bytes: Bytes, progress: (Int) -> Void) {
        request { $0.objects[name] = bytes }
    }

    func get(_ name: String, progress: (Int) -> Void) throws(DatabaseError) -> Bytes {
        guard let bytes = request({ $0.archived.contains(name) ? nil : $0.objects[name] }) else {
            throw DatabaseError(.refused, "cannot read \(name)")
        }
        return bytes
    }

    func list() -> [String] { list(prefix: "", after: "") }

    func list(prefix: String, after name: String) -> [String] {
        let names = request { $0.objects.keys.filter { $0.hasPrefix(prefix) && $0 > name } }
        for _ in 0..<names.count / 1_000 { request { _ in } }
        return names.sorted()
    }

    func inventory(prefix: String) -> ObjectInventory {
        ObjectInventory(
            names: list(prefix: prefix, after: ""), archived: state.withLock { $0.archived })
    }

    func delete(_ name: String) throws(DatabaseError) {
        if let code = state.withLock({ $0.undeletable[name] }) {
            throw DatabaseError(code, "cannot delete")
        }
        request { $0.objects[name] = nil }
    }
}

/// 100 nodes that each lead a group, and upload changes to one of ten tables every second.
private struct Fleet {
    private static let second: UInt64 = 1_000_000_000

    let bucket = Bucket()
    let archive: DataArchive

    init() {
        archive = DataArchive(bucket, keys: .none, cluster: 9) {
            EventLoop.wallClockNanoseconds() / 1_000_000
        }
    }

    var unfolded: [String] { bucket.list(prefix: "\(hex(9))-c-", after: "") }

    func upload(seconds: Range<UInt64>) throws {
        for index in seconds {
            for node in 1...100 {
                let mark = Sequencer(time: (index + 1) * Self.second, counter: 0, node: NodeID(1))
                let run = GroupRun(
                    group: GroupID(numericCast(node)),
                    before: LogPosition(index: LogIndex(index), term: Term(1)),
                    through: LogIndex(index + 1), mark: mark)
                let change = RecordChange(
                    table: TableID(numericCast(3 + node % 10)), key: Bytes("\(node)-\(index)".utf8),
                    sequencer: mark, record: [0, 1])
                let object = try archive.encodeChanges([(run, ChangeList([change]))])
                bucket.state.withLock { $0.objects[object.name] = object.bytes }
            }
        }
    }

    func round(at seconds: UInt64) throws -> DataBackupSummary {
        let clocks = RetentionClocks(
            controller: seconds * Self.second, nodes: [], store: nil, newestObject: 0)
        return try DataBackupManager.runRound(
            archive, [], clocks, keep: 86_400 * Self.second, inUse: nil)
    }
}

@Suite struct BackupMaintenanceTests {
    /// RANGEKEEPER_MEASURE=SECONDS, a multiple of 16, prints the time for that many seconds of uploads.
    /// Requests then really take 30 ms, and ten more minutes of objects are too new to fold.
    @Test func itKeepsUpWithAHundredNodes() throws {
        let measured = getenv("RANGEKEEPER_MEASURE").flatMap { UInt64(String(cString: $0)) }
        let isMeasured = measured != nil
        let (backlog, seconds): (UInt64, UInt64) = (isMeasured ? 600 : 0, measured ?? 16)
        let fleet = Fleet()
        try fleet.upload(seconds: 0..<backlog)
        _ = try fleet.round(at: 600)
        try fleet.upload(seconds: backlog..<backlog + seconds)
        fleet.bucket.state.withLock {
            $0 = Bucket.State(objects: $0.objects, latencyMicroseconds: isMeasured ? 30_000 : 0)
        }
        let (began, processor) = (time(nil), clock())
        while try fleet.round(at: 600 + seconds).hasMore {}
        let roundTrips = fleet.bucket.state.withLock { $0.roundTrips }
        if isMeasured {
            print(
                "\(seconds) s of uploads: \(time(nil) - began) s, \((clock() - processor) / 1_000_000) s of CPU, at most \(roundTrips) round trips"
            )
        }
        #expect(roundTrips * 30 < seconds * 1_000)
        #expect(fleet.unfolded.count == backlog * 100)
        let changes = try fleet.archive.load().sets.flatMap(\.parts).reduce(0) { $0 + $1.changes }
        #expect(changes == (backlog + seconds) * 100)
    }

    @Test(arguments: [false, true])
    func archivedObjectsAreUnusableAndReported(isCatalogued: Bool) throws {
        let fleet = Fleet()
        try fleet.upload(seconds: 0..<1)
        if isCatalogued { _ = try fleet.round(at: 1) }
        let name = fleet.unfolded[0]
        fleet.bucket.state.withLock { $0.archived = [name] }
        #expect(try fleet.round(at: 700).destinationProblem?.contains(name) == true)
        #expect(try fleet.archive.load().unusable == [name])
        fleet.bucket.state.withLock { $0.archived = [] }
        #expect(try fleet.round(at: 700).destinationProblem == nil)
        #expect(try fleet.archive.load().unusable == [])
        #expect(fleet.unfolded == [name])
    }

    @Test func aLockedFoldKeepsItsParts() throws {
        let fleet = Fleet()
        try fleet.upload(seconds: 0..<1)
        _ = try fleet.round(at: 700)
        var known = try fleet.archive.load()
        let fold = known.sets[0]
        fleet.bucket.state.withLock { $0.undeletable = [fold.name: .refused] }
        #expect(try fleet.archive.deleteSurplus(&known, before: .highest) == 1 + fold.parts.count)
        #expect(known.sets == [fold])
    }

    @Test func deletionsBesideAFailedOneAreRecorded() throws {
        let fleet = Fleet()
        try fleet.upload(seconds: 0..<1)
        _ = try fleet.round(at: 1)
        let name = fleet.unfolded[20]
        fleet.bucket.state.withLock { $0.undeletable = [name: .unavailable] }
        #expect(throws: DatabaseError.self) { try fleet.round(at: 700) }
        #expect(try fleet.archive.load().unusable == [])
        #expect(fleet.unfolded.count <= 80)
    }
}
