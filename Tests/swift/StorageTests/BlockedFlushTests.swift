// A flush that does not fit on the disk must not keep a later range deletion from freeing space.

import KVBase
import StorageAPI
import StorageOverlay
import Synchronization
import TestKit
import Testing

@testable import LSMEngine

@Suite struct BlockedFlushTests {
    private let directory = TemporaryDirectory()
    private let store: CrampedStore
    private let engine: OverlaidEngine

    init() throws {
        store = CrampedStore(try LSMStore(path: directory.path + "/engine", options: LSMOptions()))
        engine = OverlaidEngine(above: store, OverlayBounds(bytesMax: 64 << 20))
    }

    private func apply(_ write: (inout EngineBatch) -> Void) throws {
        var batch = EngineBatch()
        write(&batch)
        try engine.apply(batch)
    }

    /// Writes a megabyte to the range from `[1]` to `[2]`, which is more than a flush may write.
    private func fillTable() throws {
        try apply { batch in
            for number in 0..<100 as Range<UInt8> {
                batch.put([1, number], Bytes(repeating: number, count: 10_000))
            }
        }
    }

    private func expectFull(_ checkpoint: PreparedCheckpoint) {
        #expect(#expect(throws: DatabaseError.self) { try checkpoint() }?.fault == .full)
    }

    /// What a restart would find.
    private func storedRecords() throws -> [Bytes: Bytes] {
        engine.close()
        let reopened = try LSMEngine(path: directory.path + "/engine")
        defer { reopened.close() }
        return Dictionary(uniqueKeysWithValues: try reopened.records().map { ($0.key, $0.value) })
    }

    @Test func theRecordsOfADroppedTableAreNotWritten() throws {
        try apply { batch in
            for key: Bytes in [[0, 1], [0, 2], [1, 200], [3, 1]] { batch.put(key, [0]) }
        }
        try engine.checkpoint()
        try fillTable()
        try apply { batch in
            batch.put([0, 1], [1])
            batch.delete([0, 2])
            batch.deleteRange([3], [4])
            batch.put([3, 2], [1])
        }
        let first = engine.prepareCheckpoint()
        expectFull(first)
        try fillTable()
        try apply { $0.put([0, 1], [2]) }
        let second = engine.prepareCheckpoint()
        expectFull(first)

        try apply { batch in
            batch.deleteRange([1], [2])
            batch.put([1, 7], [3])
        }
        try first()
        try second()
        #expect(engine.unflushedBytes == 0)
        // Later checkpoints still know what is theirs to write.
        try apply { $0.put([4], [4]) }
        try engine.prepareCheckpoint()()
        #expect(try storedRecords() == [[0, 1]: [2], [1, 7]: [3], [3, 2]: [1], [4]: [4]])
    }

    @Test func aCheckpointDoesNotEndBeforeItsMergedRecordsAreWritten() throws {
        try fillTable()
        try apply { $0.put([5], [5]) }
        let checkpoint = engine.prepareCheckpoint()
        expectFull(checkpoint)
        try apply { $0.deleteRange([5], [6]) }
        expectFull(checkpoint)
        expectFull(checkpoint)
        #expect(try engine.value(of: [5]) == nil && engine.value(of: [1, 9])?.count == 10_000)
        store.bytesMax.store(.max, ordering: .relaxed)
        try checkpoint()
        #expect(try storedRecords().count == 100)
    }

    /// The data backup relies on that while the disk has space.
    @Test func aCheckpointThatFitsWritesNothingLater() throws {
        try apply { $0.put([1, 1], [1]) }
        let checkpoint = engine.prepareCheckpoint()
        try apply { $0.deleteRange([1], [2]) }
        try checkpoint()
        #expect(try storedRecords() == [[1, 1]: [1]])
    }
}

/// RocksDB on a disk that has space only for small flushes.
private final class CrampedStore: BaseStore {
    let bytesMax = Atomic(100_000)
    private let store: LSMStore

    init(_ store: LSMStore) { self.store = store }

    func write(_ writes: FrozenWrites) throws(DatabaseError) {
        guard writes.size.byteCount <= bytesMax.load(ordering: .relaxed) else {
            throw DatabaseError(StorageFault.full, "no space left")
        }
        try store.write(writes)
    }

    func get<R>(
        _ key: UnsafeRawBufferPointer, _ body: (UnsafeRawBufferPointer?) -> R
    ) throws(DatabaseError) -> R {
        try store.get(key, body)
    }

    func withCursor(
        to: UnsafeRawBufferPointer?, passing deletedMax: Int,
        _ body: (any BaseCursor) throws(DatabaseError) -> Void
    ) throws(DatabaseError) {
        try store.withCursor(to: to, passing: deletedMax, body)
    }

    var deletesRangesInOneWrite: Bool { store.deletesRangesInOneWrite }
    var lacksSpace: Bool { false }
    var obstacle: WriteStallReason? { nil }
    var statistics: EngineStatistics { store.statistics }
    func state() -> any BaseState { store.state() }
    func withOtherReader(_ body: (any BaseReader) -> Void) { body(self) }
    func write(_ slice: Slice) throws(DatabaseError) { try store.write(slice) }
    func isFull(_ writes: RecentSize, behind earlier: [RecentSize]) -> Bool { false }
    func didCheckpoint(bytes: Int) {}
    func reclaim(_ ranges: [KeyRange]) {}
    func discard(from: UnsafeRawBufferPointer, to: UnsafeRawBufferPointer) {}
    func scrub(_ rateLimiter: any ScrubRateLimiter) -> Bool { true }
    func endWaiting() {}
    func close() { store.close() }
}
