// Where the disk engines put slices, and what that costs.

import Glibc
import KVBase
import StorageAPI
import StorageOverlay
import TestKit
import Testing

@testable import BTreeEngine
@testable import LSMEngine

@Suite struct SlicePlacementTests {
    private let directory = TemporaryDirectory()

    /// 300 KB in the range from [5] to [6].
    private func slice(_ number: UInt8) -> Slice {
        let value = Bytes(repeating: number, count: 10_000)
        return Slice(
            prefix: [5, number], cleared: [KeyRange(start: [5, number], end: [5, number + 1])],
            blocks: [RecordBlock((0..<30 as Range<UInt8>).map { ([$0], value) })])
    }

    private func awaitCompactions(of engine: LSMEngine) {
        let signs = ["rocksdb.compaction-pending", "rocksdb.num-running-compactions"]
        for _ in 0..<6_000 where signs.contains(where: { engine.store.property($0) > 0 }) {
            usleep(10_000)
        }
    }

    /// As in a move: a file spans the range, the activation deletes the range, and pulls keep snapshots open.
    @Test func idleSlicesAreWrittenOnceAndDiscardedWithoutWriting() throws {
        let engine = try LSMEngine(path: directory.path + "/engine")
        defer { engine.close() }
        var batch = EngineBatch()
        batch.put([0], [0])
        batch.put([9], [9])
        try engine.apply(batch)
        try engine.checkpoint()
        engine.store.compact([KeyRange(start: [0], end: [10])])
        batch.deleteRange([5], [6])
        try engine.apply(batch)
        try engine.checkpoint()
        try engine.snapshot().release()
        awaitCompactions(of: engine)

        try engine.ingest(slice(0))
        var written = Set(engine.store.liveFiles())
        for number in 1..<10 as Range<UInt8> {
            let snapshot = try engine.snapshot()
            defer { snapshot.release() }
            try engine.ingest(slice(number), keepsHigher: true)
            written.formUnion(engine.store.liveFiles())
        }
        awaitCompactions(of: engine)
        #expect(Set(engine.store.liveFiles()) == written)
        #expect(engine.store.levelZeroFiles == 1)
        #expect(try engine.records().count == 302)
        let ranges = [KeyRange(start: [5], end: [6]), KeyRange(start: [10], end: [11])]
        #expect(engine.estimatedBytes(in: ranges)?.map { $0 > 0 } == [true, false])

        try Bytes([5]).withUnsafeBytes { from in
            try Bytes([6]).withUnsafeBytes { try engine.discard(from: from, to: $0) }
        }
        #expect(engine.store.liveFiles().count == written.count - 10)
        #expect(try engine.records().map(\.key) == [[0], [9]])
    }

    @Test func slicesBesideALargeTableDoNotRewriteIt() throws {
        let engine = try LSMEngine(path: directory.path + "/engine")
        defer { engine.close() }
        var random = SeededRandom(seed: 1)
        let value = (0..<100_000).map { _ in UInt8(truncatingIfNeeded: random.next()) }
        // Two overlapping files, so that the compaction has to merge them.
        for parity: UInt8 in 0...1 {
            var batch = EngineBatch()
            batch.put([0], [0])
            batch.put([9], [9])
            for number: UInt8 in 0..<25 {
                batch.put(Bytes(repeating: 4, count: 8) + [number, parity], value)
            }
            try engine.apply(batch)
            try engine.checkpoint()
        }
        engine.store.compact([KeyRange(start: [0], end: [10])])
        awaitCompactions(of: engine)
        let files = Set(engine.store.liveFiles())
        // The first key with the table's first 2 MiB, the rest of the table, and the last key.
        #expect(files.count == 3)
        try engine.ingest(slice(0))
        #expect(files.isSubset(of: engine.store.liveFiles()) && engine.store.levelZeroFiles == 0)
    }

    @Test func aFullMapLeavesAPrefixAndTheTreeUsable() throws {
        var options = BTreeOptions()
        options.mapBytes = 1 << 20
        options.transactionBytesMax = 8 * Int(getpagesize())
        let engine = try BTreeEngine(path: directory.path + "/engine", options: options)
        defer { engine.close() }
        #expect(engine.statistics.spaceBytes == .max)
        try engine.ingest(slice(0))
        try engine.ingest(slice(1))
        let error = #expect(throws: DatabaseError.self) { try engine.ingest(slice(2)) }
        #expect(error?.fault == .full)
        #expect(engine.statistics.spaceBytes < 300_000)
        let kept = try engine.records(from: [5, 2]).map { Int($0.key[2]) }
        #expect(!kept.isEmpty)
        #expect(kept == Array(kept.indices))
        var batch = EngineBatch()
        batch.deleteRange([5], [6])
        try engine.apply(batch)
        try engine.checkpoint()
        #expect(engine.statistics.spaceBytes == .max)
    }

    @Test func aTreeClearsLargeRangesInParts() throws {
        var options = BTreeOptions()
        options.transactionBytesMax = 20 * max(10_003, Int(getpagesize()))
        let store = try TreeStore(path: directory.path + "/engine", options: options)
        let engine = OverlaidEngine(above: store, OverlayBounds(bytesMax: 1 << 20))
        defer { engine.close() }
        for number in 0..<3 as Range<UInt8> { try engine.ingest(slice(number)) }
        let cleared = slice(0).cleared + slice(2).cleared
        let first = try (store as any BaseStore).firstPart(toClear: cleared)
        #expect(first == [KeyRange(start: [5, 0], end: [5, 0, 19, 0])])
        let block = RecordBlock([([7], [1])])
        try engine.ingest(Slice(prefix: [5, 2], cleared: cleared, blocks: [block]))
        #expect(try engine.records().count == 31)
        #expect(try engine.records(from: [5, 2]) == [Record(key: [5, 2, 7], value: [1])])
    }

    @Test func theMapIsLargerThanTheFileSystem() {
        let gibibytes: [UInt64] = [0, 100, 1_000, 1_024, 16_384, .max >> 30]
        let tebibytes = gibibytes.map { BTreeOptions.mapBytes(forFileSystemOf: $0 << 30) >> 40 }
        #expect(tebibytes == [1, 1, 2, 2, 17, 64])
    }
}
