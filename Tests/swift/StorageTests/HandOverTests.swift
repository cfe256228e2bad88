// Recent writes on their way into the store below.

import Foundation
import KVBase
import StorageAPI
import Synchronization
import TestKit
import Testing

@testable import LSMEngine
@testable import StorageOverlay

@Suite struct HandOverTests {
    /// Where a process may end while RocksDB takes a table file, and which batch its directory then holds.
    enum Step: CaseIterable {
        case half, written, linked, named, done
        var applied: UInt64 { self == .named || self == .done ? 120 : 60 }
    }

    @Test(arguments: Step.allCases) func aTableFileIsTakenWhollyOrNotAtAll(_ step: Step) throws {
        let directory = TemporaryDirectory()
        let (before, after) = (directory.path + "/before", directory.path + "/after")
        try Self.apply(1...60, to: before)
        try FileManager.default.copyItem(atPath: before, toPath: after)
        try Self.apply(61...120, to: after)
        let tables = try Self.tables(in: after).subtracting(Self.tables(in: before))
        let table = try #require(tables.first)
        #expect(tables.count == 1)

        let path = step.applied == 60 ? before : after
        let incoming = path + "/incoming"
        let content = try Data(contentsOf: URL(filePath: after + "/" + table))
        switch step {
        case .half: try content.prefix(content.count / 2).write(to: URL(filePath: incoming))
        case .written: try content.write(to: URL(filePath: incoming))
        case .linked:
            try content.write(to: URL(filePath: incoming))
            try FileManager.default.linkItem(atPath: incoming, toPath: path + "/" + table)
        case .named: try FileManager.default.linkItem(atPath: path + "/" + table, toPath: incoming)
        case .done: break
        }
        let engine = try LSMEngine(path: path)
        #expect(!FileManager.default.fileExists(atPath: incoming))
        #expect(try NumberedBatches.check(engine, "\(step)") == step.applied)
        engine.close()
        // What is left behind stands in nobody's way.
        try Self.apply(step.applied + 1...step.applied + 60, to: path)
        let reopened = try LSMEngine(path: path)
        defer { reopened.close() }
        #expect(try NumberedBatches.check(reopened, "\(step)") == step.applied + 60)
    }

    private static func apply(_ batches: ClosedRange<UInt64>, to path: String) throws {
        let engine = try LSMEngine(path: path)
        defer { engine.close() }
        for number in batches { try engine.apply(NumberedBatches.batch(number)) }
        try engine.checkpoint()
    }

    private static func tables(in path: String) throws -> Set<String> {
        Set(
            try FileManager.default.contentsOfDirectory(atPath: path).filter {
                $0.hasSuffix(".sst")
            })
    }

    // MARK: Writers that are held back

    private static func batch(_ number: UInt8) -> EngineBatch {
        var batch = EngineBatch()
        batch.put([number], Bytes(repeating: number, count: 10_000))
        return batch
    }

    /// Applies until no more is to come.
    private static func fill(_ engine: OverlaidEngine) throws {
        for number in 0..<100 as Range<UInt8> where !engine.isStalled {
            try engine.apply(batch(number))
        }
        #expect(engine.isStalled)
        #expect(engine.statistics.isCheckpointDue)
    }

    @Test(arguments: [nil, WriteStallReason.level0, .pendingCompaction])
    func aStallHasTheReasonThatTheStoreGives(_ obstacle: WriteStallReason?) throws {
        let store = GatedStore()
        let engine = OverlaidEngine(above: store, OverlayBounds(bytesMax: 600_000))
        store.gate.withLock { $0.obstacle = obstacle }
        try Self.fill(engine)
        #expect(engine.statistics.isStopped)
        #expect(store.gate.withLock { $0.writes } == 0)
        try engine.checkpoint()
        // It ends with the checkpoint, whether anybody asks again or not.
        let times = engine.statistics.stallTimes
        #expect(!engine.isStalled)
        #expect(!engine.statistics.isStopped)
        #expect(engine.statistics.stallTimes == times)
        for reason in WriteStallReason.allCases {
            #expect((times[reason] > .zero) == (reason == obstacle ?? .memtables), "\(reason)")
        }
    }

    /// As long as there is no room nothing is lost, and it is no stall.
    @Test func aFullDiskHoldsWritersBack() throws {
        let store = GatedStore()
        let engine = OverlaidEngine(above: store, OverlayBounds(bytesMax: 600_000))
        store.gate.withLock { $0.failure = DatabaseError(.full, "no space left on device") }
        try engine.apply(Self.batch(200))
        #expect(throws: DatabaseError.self) { try engine.checkpoint() }
        try Self.fill(engine)
        #expect(!engine.statistics.isStopped)
        // Those who cannot wait go on.
        for number in 201...250 as ClosedRange<UInt8> { try engine.apply(Self.batch(number)) }
        #expect(try engine.value(of: [200])?.count == 10_000)
        #expect(engine.statistics.stallTimes == WriteStallTimes())
        store.gate.withLock { $0.failure = nil }
        try engine.checkpoint()
        #expect(!engine.isStalled)
        #expect(engine.statistics.unflushedBytes == 0)
    }

    /// The log goes on being released while as much comes as the store takes.
    @Test func aCheckpointEndsBesideWriters() throws {
        let store = GatedStore()
        let engine = OverlaidEngine(above: store, OverlayBounds(bytesMax: 20_000_000))
        // What fills the next piece comes while one is written.
        store.gate.withLock { state in
            state.onWrite = { count in
                guard count < 20 else { return }
                for number in 0..<25 as Range<UInt8> { try? engine.apply(Self.batch(number)) }
            }
        }
        defer { store.gate.withLock { $0.onWrite = nil } }
        try engine.apply(Self.batch(1))
        try engine.checkpoint()
        #expect(store.gate.withLock { $0.writes } == 1)
        #expect(engine.statistics.isCheckpointDue)
    }

    /// A checkpoint that is under way may find the disk full: who applies then waits for it no longer.
    @Test func nobodyWaitsForAFullDisk() throws {
        let store = GatedStore()
        let engine = OverlaidEngine(above: store, OverlayBounds(bytesMax: 600_000))
        store.gate.withLock { $0.isShut = true }
        try engine.apply(Self.batch(0))
        let checkpoint = Thread { try? engine.checkpoint() }
        checkpoint.start()
        while store.gate.withLock({ $0.writes }) == 0 { usleep(1_000) }
        let disk = Thread {
            usleep(50_000)
            store.gate.withLock { $0.lacksSpace = true }
            // For those who wait all the same.
            for _ in 0..<3_000 where store.gate.withLock({ $0.isShut }) { usleep(1_000) }
            store.gate.withLock { $0.isShut = false }
        }
        disk.start()
        for number in 1...100 as ClosedRange<UInt8> { try engine.apply(Self.batch(number)) }
        #expect(store.gate.withLock { $0.isShut })
        store.gate.withLock { $0.isShut = false }
        while !checkpoint.isFinished || !disk.isFinished { usleep(1_000) }
        #expect(try engine.value(of: [100])?.count == 10_000)
    }

    @Test func aSliceDoesNotWaitForRoomAndItsFailedSyncIsFinal() throws {
        let store = GatedStore()
        let engine = OverlaidEngine(above: store, OverlayBounds(bytesMax: 600_000))
        let slice = Slice(prefix: [1], blocks: [RecordBlock([([1], [1])])])
        store.gate.withLock { $0.lacksSpace = true }
        let full = #expect(throws: DatabaseError.self) { try engine.ingest(slice) }
        #expect(full?.fault == .full)
        store.gate.withLock { $0.lacksSpace = false }
        try engine.ingest(slice)
        let broken = DatabaseError(.broken, "input/output error")
        store.gate.withLock { $0.failure = broken }
        #expect(throws: broken) { try engine.ingest(slice) }
        store.gate.withLock { $0.failure = nil }
        #expect(throws: broken) { try engine.ingest(slice) }
        #expect(throws: broken) { try engine.apply(Self.batch(1)) }
    }

    @Test func aFailureThatDoesNotPassIsFinal() throws {
        let store = GatedStore()
        let engine = OverlaidEngine(above: store, OverlayBounds(bytesMax: 600_000))
        try engine.apply(Self.batch(1))
        store.gate.withLock { $0.failure = DatabaseError(.broken, "input/output error") }
        let first = try #require(
            #expect(throws: DatabaseError.self) { try engine.checkpoint() })
        store.gate.withLock { $0.failure = nil }
        #expect(throws: first) { try engine.apply(Self.batch(2)) }
        #expect(throws: first) { try engine.checkpoint() }
        #expect(try engine.value(of: [1])?.count == 10_000)
    }
}

/// Takes writes or does not, as it is told, and forgets them.
private final class GatedStore: BaseStore {
    struct State {
        var obstacle: WriteStallReason?
        var failure: DatabaseError?
        var lacksSpace = false
        /// A write does not end.
        var isShut = false
        var writes = 0
        /// Hears of each write, with how many there were.
        var onWrite: (@Sendable (Int) -> Void)?
    }

    let gate = Mutex(State())

    func write(_ writes: FrozenWrites) throws(DatabaseError) { try write() }
    func write(_ slice: Slice) throws(DatabaseError) { try write() }

    private func write() throws(DatabaseError) {
        let (failure, count, onWrite) = gate.withLock { state in
            if state.failure == nil { state.writes += 1 }
            return (state.failure, state.writes, state.onWrite)
        }
        if let failure { throw failure }
        onWrite?(count)
        while gate.withLock({ $0.isShut }) { usleep(1_000) }
    }

    func isFull(_ writes: RecentSize, behind earlier: [RecentSize]) -> Bool {
        writes.memoryBytes > 200_000
    }

    var obstacle: WriteStallReason? { gate.withLock { $0.obstacle } }
    var lacksSpace: Bool { gate.withLock { $0.lacksSpace } }

    func get<R>(
        _ key: UnsafeRawBufferPointer, _ body: (UnsafeRawBufferPointer?) -> R
    ) throws(DatabaseError) -> R {
        body(nil)
    }

    func withCursor(
        to: UnsafeRawBufferPointer?, passing deletedMax: Int,
        _ body: (any BaseCursor) throws(DatabaseError) -> Void
    ) throws(DatabaseError) {
        throw DatabaseError(.unavailable, "nobody asks")
    }

    func state() throws(DatabaseError) -> any BaseState {
        throw DatabaseError(.unavailable, "nobody asks")
    }

    func withOtherReader(_ body: (any BaseReader) -> Void) { body(self) }
    func reclaim(_ ranges: [KeyRange]) {}
    func discard(from: UnsafeRawBufferPointer, to: UnsafeRawBufferPointer) {}
    func scrub(_ rateLimiter: any ScrubRateLimiter) -> Bool { true }
    var statistics: EngineStatistics { EngineStatistics() }
    func didCheckpoint(bytes: Int) {}
    func endWaiting() {}
    func close() {}
}
