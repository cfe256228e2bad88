// What is particular to one engine.

import Foundation
import KVBase
import StorageAPI
import StorageOverlay
import TestKit
import Testing

@testable import BTreeEngine
@testable import LSMEngine

@Suite struct DiskEngineTests {
    @Test func damagedTableFileIsReported() throws {
        let directory = TemporaryDirectory()
        let path = directory.path + "/engine"
        let engine = try EngineKind.lsm.open(path)
        var batch = EngineBatch()
        for number in 0..<200 as Range<UInt8> {
            batch.put([number], Bytes(repeating: number, count: 1_000))
        }
        try engine.apply(batch)
        try engine.checkpoint()
        engine.close()
        let names = try FileManager.default.contentsOfDirectory(atPath: path)
        let table = path + "/" + (try #require(names.first { $0.hasSuffix(".sst") }))
        var content = try Data(contentsOf: URL(filePath: table))
        for index in stride(from: 10, to: content.count / 2, by: 64) { content[index] ^= 0xFF }
        try content.write(to: URL(filePath: table))
        let error = #expect(throws: DatabaseError.self) {
            let engine = try EngineKind.lsm.open(path, expectExisting: true)
            defer { engine.close() }
            _ = try engine.records()
        }
        #expect(error?.code == .storageFailed)
        #expect(error?.fault == .damaged, "\(String(describing: error))")
    }

    /// A full disk has room for neither a flush nor a compaction.
    @Test func filesOfWhatIsGoneAreDroppedWithoutWritingAny() throws {
        let directory = TemporaryDirectory()
        let engine = try LSMEngine(path: directory.path + "/engine")
        defer { engine.close() }
        for part in 0..<3 as Range<UInt8> {
            var batch = EngineBatch()
            for number in 0..<100 as Range<UInt8> {
                batch.put([part, number], Bytes(repeating: number, count: 200))
            }
            try engine.apply(batch)
            try engine.checkpoint()
            // Each part goes down to the last level as a file of its own.
            try engine.reclaim([KeyRange(start: [part], end: [part + 1])])
        }
        let before = Set(engine.store.liveFiles())
        try #require(before.count == 3)
        var batch = EngineBatch()
        batch.deleteRange([1], [2])
        try engine.apply(batch)
        try ([1] as Bytes).withUnsafeBytes { from in
            try ([2] as Bytes).withUnsafeBytes { to in try engine.discard(from: from, to: to) }
        }
        let left = Set(engine.store.liveFiles())
        #expect(left.count == 2 && left.isSubset(of: before))
        #expect(try engine.records().count == 200)
    }

    @Test func rangesThatShareAFileAreCompactedTogether() throws {
        let directory = TemporaryDirectory()
        let engine = try LSMEngine(path: directory.path + "/engine")
        defer { engine.close() }
        var batch = EngineBatch()
        for part in 0..<200 as Range<UInt8> {
            batch.put([part], Bytes(repeating: part, count: 200))
        }
        try engine.apply(batch)
        try engine.checkpoint()
        let gone = stride(from: 198 as UInt8, through: 0, by: -2).map {
            KeyRange(start: [$0], end: [$0 + 1])
        }
        batch = EngineBatch()
        for range in gone { batch.deleteRange(range.start, range.end!) }
        try engine.apply(batch)
        try engine.checkpoint()
        func newestFile() -> Int {
            engine.store.liveFiles().compactMap { Int($0.filter(\.isNumber)) }.max() ?? 0
        }
        let before = newestFile()
        try engine.reclaim(gone)
        #expect((1..<10).contains(newestFile() - before) && engine.store.liveFiles().count == 1)
        #expect(try engine.records().map(\.key) == gone.reversed().map(\.end))
    }

    @Test func whatAnOlderSnapshotHoldsIsGivenBackBehindIt() throws {
        let directory = TemporaryDirectory()
        let engine = try LSMEngine(path: directory.path + "/engine")
        defer { engine.close() }
        var random = SeededRandom(seed: 1)
        var batch = EngineBatch()
        batch.put([1], (0..<100_000).map { _ in UInt8(truncatingIfNeeded: random.next()) })
        batch.put([2], [2])
        try engine.apply(batch)
        try engine.checkpoint()
        let older = try engine.snapshot()
        batch = EngineBatch()
        batch.deleteRange([1], [2])
        try engine.apply(batch)
        try engine.checkpoint()
        let newer = try engine.snapshot()
        defer { newer.release() }
        let gone = [KeyRange(start: [1], end: [2])]
        // As one of RocksDB's own may.
        engine.store.compact(gone)
        #expect(engine.statistics.diskBytes > 100_000)
        Thread.detachNewThread {
            usleep(100_000)
            older.release()
        }
        try engine.reclaim(gone)
        #expect(engine.statistics.diskBytes < 10_000)
    }

    @Test func rangesAreJoinedAcrossNarrowGapsOnly() {
        func ranges(_ bounds: (UInt8, UInt8)...) -> [KeyRange] {
            bounds.map { KeyRange(start: [$0.0], end: [$0.1]) }
        }
        let joined = LSMStore.join(
            ranges((50, 60), (1, 9), (2, 3), (9, 12), (14, 20), (30, 30), (55, 70))
        ) { $0.end![0] - $0.start[0] < 15 }
        #expect(joined == ranges((1, 20), (50, 70)))
    }

    /// With long keys, a file does not list its deleted ranges.
    @Test(arguments: [1, 200, 300])
    func scansWithAnyBoundsSkipTheRangesThatFilesDelete(prefixBytes: Int) throws {
        let fixture = try EngineFixture(.lsm)
        let prefix = Bytes(repeating: 7, count: prefixBytes)
        let deleted: [Range<UInt8>] = [1..<2, 3..<6, 9..<10, 11..<12, 13..<14, 15..<16, 18..<20]
        try fixture.apply { batch in
            for number in 0..<22 as Range<UInt8> { batch.put(prefix + [number], [number]) }
        }
        try fixture.engine.checkpoint()
        try fixture.apply { batch in
            for range in deleted {
                batch.deleteRange(prefix + [range.lowerBound], prefix + [range.upperBound])
            }
        }
        try fixture.engine.checkpoint()
        for from in 0..<22 as Range<UInt8> {
            for to in from...22 {
                let found = try fixture.engine.records(from: prefix + [from], to: prefix + [to])
                let left = (from..<to).filter { key in !deleted.contains { $0.contains(key) } }
                #expect(found.map { $0.value[0] } == left)
            }
        }
    }

    @Test func aLongScanOfAViewIsCompleteAndSparesTheBlockCache() throws {
        let fixture = try EngineFixture(.lsm)
        try fixture.apply { batch in
            for number in 0..<200 as Range<UInt8> {
                batch.put([7, number], Bytes(repeating: number, count: 30_000))
            }
        }
        try fixture.engine.checkpoint()
        let view = try fixture.engine.snapshot()
        defer { view.release() }
        try fixture.apply { $0.put([7, 150], [0]) }
        try fixture.engine.checkpoint()
        let before = fixture.engine.statistics.memoryBytes
        #expect(try view.records().map { $0.value[0] } == Array(0..<200))
        #expect(fixture.engine.statistics.memoryBytes < before + 2 << 20)
    }

    /// A scan comes to the damaged block from the file in front of it.
    @Test(arguments: [false, true])
    func aScanDoesNotEndAtADamagedFile(behindDeletedRange: Bool) throws {
        let directory = TemporaryDirectory()
        let path = directory.path + "/engine"
        let engine = try LSMEngine(path: path)
        for part in 0..<3 as Range<UInt8> {
            var batch = EngineBatch()
            for number in 0..<100 as Range<UInt8> {
                batch.put([part, number], Bytes(repeating: number, count: 200))
            }
            try engine.apply(batch)
            try engine.checkpoint()
            // Each part goes down to the last level as a file of its own.
            try engine.reclaim([KeyRange(start: [part], end: [part + 1])])
        }
        if behindDeletedRange {
            var batch = EngineBatch()
            batch.deleteRange([0, 10], [0, 20])
            try engine.apply(batch)
            #expect(try engine.records().count == 290)
            try engine.checkpoint()
        }
        #expect(try engine.records().count == (behindDeletedRange ? 290 : 300))
        let files = engine.store.liveFiles()
        try #require(files.count == (behindDeletedRange ? 4 : 3))
        engine.close()
        let table = URL(filePath: path + files[1])
        var content = try Data(contentsOf: table)
        content[10] ^= 1
        try content.write(to: table)
        let error = #expect(throws: DatabaseError.self) {
            let engine = try LSMEngine(path: path)
            defer { engine.close() }
            _ = try engine.records()
        }
        #expect(error?.fault == .damaged, "\(String(describing: error))")
        #expect(error?.message.contains(files[1]) == true, "\(String(describing: error))")
    }

    @Test func readsTellWhereTheirBlocksWere() throws {
        let directory = TemporaryDirectory()
        let writer = try LSMEngine(path: directory.path + "/engine")
        var batch = EngineBatch()
        batch.put([1], [2])
        try writer.apply(batch)
        try writer.checkpoint()
        // Reopened for a cold cache: RocksDB 9.10 caches the blocks that it reads to ingest a file.
        writer.close()
        let engine = try LSMEngine(path: directory.path + "/engine")
        defer { engine.close() }
        LSMReadCounts.countOnThisThread()
        let before = LSMReadCounts.ofThisThread()
        #expect(try engine.value(of: [1]) == [2])
        let cold = LSMReadCounts.ofThisThread()
        #expect(cold.misses > before.misses)
        #expect(try engine.value(of: [1]) == [2])
        let warm = LSMReadCounts.ofThisThread()
        #expect(warm.misses == cold.misses)
        #expect(warm.hits > cold.hits)
    }

    /// A whole filter that is larger than the cache would be read for each look-up.
    @Test func aFilterLargerThanTheCacheIsKeptInParts() throws {
        let directory = TemporaryDirectory()
        var options = LSMOptions()
        options.cacheBytes = 100_000
        let engine = try LSMEngine(path: directory.path + "/engine", options: options)
        defer { engine.close() }
        var batch = EngineBatch()
        for number in 100_000..<300_000 { batch.put([1] + Bytes("\(number)".utf8), [2]) }
        try engine.apply(batch)
        try engine.checkpoint()
        // Those of level 0 stay in memory whatever their size.
        try engine.reclaim([KeyRange(start: [1], end: [2])])
        LSMReadCounts.countOnThisThread()
        let key = [1] + Bytes("200000".utf8)
        #expect(try engine.value(of: key) == [2])
        let cold = LSMReadCounts.ofThisThread()
        #expect(try engine.value(of: key) == [2])
        #expect(LSMReadCounts.ofThisThread().misses == cold.misses)
    }

    /// Each of them has a part of the filter to itself, and what leads to the parts is not compressed.
    @Test func longKeysThatBeginAlikeAreNotWholeInTheFilter() throws {
        let directory = TemporaryDirectory()
        let path = directory.path + "/engine"
        let engine = try LSMEngine(path: path)
        defer { engine.close() }
        let keys = (0..<32 as Range<UInt8>).map { Bytes(repeating: 1, count: 100_000) + [$0] }
        var batch = EngineBatch()
        for key in keys { batch.put(key, [2]) }
        try engine.apply(batch)
        try engine.checkpoint()
        let file = try #require(engine.store.liveFiles().first)
        #expect(try Data(contentsOf: URL(filePath: path + file)).count < 1_000_000)
        #expect(try keys.allSatisfy { try engine.value(of: $0) == [2] })
    }

    @Test func fullOverlayMakesACheckpoint() throws {
        let directory = TemporaryDirectory()
        var options = BTreeOptions()
        options.overlayBytesMax = 100_000
        let engine = try BTreeEngine(path: directory.path + "/engine", options: options)
        for number in 0..<200 as Range<UInt8> {
            var batch = EngineBatch()
            batch.put([number], Bytes(repeating: number, count: 2_000))
            try engine.apply(batch)
            #expect(engine.statistics.unflushedBytes < 110_000)
        }
        #expect(engine.statistics.liveBytes > 400_000)
        #expect(try engine.records().count == 200)
        engine.close()
    }

    /// One that ends in the middle leaves the batches of the transactions before.
    @Test func aLargeCheckpointIsSeveralTransactions() throws {
        let directory = TemporaryDirectory()
        let path = directory.path + "/engine"
        var options = BTreeOptions()
        options.mapBytes = 2 << 20
        options.transactionBytesMax = 128 << 10
        let engine = try BTreeEngine(path: path, options: options)
        func records(_ numbers: ClosedRange<UInt8>) -> [Record] {
            [Record(key: [0], value: [numbers.upperBound])]
                + numbers.map { Record(key: [1, $0], value: Bytes(repeating: $0, count: 20_000)) }
        }
        for number in 0..<200 as Range<UInt8> {
            var batch = EngineBatch()
            batch.put([0], [number])
            batch.put([1, number], Bytes(repeating: number, count: 20_000))
            try engine.apply(batch)
        }
        #expect(try engine.records() == records(0...199))
        #expect(engine.statistics.isCheckpointDue)
        let error = #expect(throws: DatabaseError.self) { try engine.checkpoint() }
        #expect(error?.message.contains("MDB_MAP_FULL") == true)
        #expect(try engine.records() == records(0...199))
        engine.close()
        let reopened = try BTreeEngine(path: path)
        defer { reopened.close() }
        let last = try #require(try reopened.value(of: [0])?.first)
        #expect(last < 199)
        #expect(try reopened.records() == records(0...last))
    }

    @Test func memoryThatLMDBKeepsIsBoundedAndCounted() throws {
        let directory = TemporaryDirectory()
        var options = BTreeOptions()
        options.transactionBytesMax = 1 << 20
        let engine = try BTreeEngine(path: directory.path + "/engine", options: options)
        defer { engine.close() }
        for number in 0..<2_000 as Range<UInt16> {
            var batch = EngineBatch()
            for part in 0..<10 as Range<UInt8> {
                let key = [part] + withUnsafeBytes(of: number.bigEndian) { Bytes($0) }
                batch.put(key, Bytes(repeating: part, count: 100))
            }
            try engine.apply(batch)
        }
        try engine.checkpoint()
        #expect(engine.statistics.unflushedBytes == 0)
        #expect(!engine.statistics.isCheckpointDue)
        #expect(((1 << 20)...(9 << 17)).contains(engine.statistics.memoryBytes))
    }

    @Test func fullMapIsALackOfRoomAndReadsGoOn() throws {
        let directory = TemporaryDirectory()
        var options = BTreeOptions()
        options.mapBytes = 1 << 20
        let engine = try BTreeEngine(path: directory.path + "/engine", options: options)
        var batch = EngineBatch()
        for number in 0..<200 as Range<UInt8> {
            batch.put([number], Bytes(repeating: number, count: 10_000))
        }
        try engine.apply(batch)
        let first = #expect(throws: DatabaseError.self) { try engine.checkpoint() }
        #expect(first?.fault == .full)
        #expect(first?.message.contains("MDB_MAP_FULL") == true)
        try engine.apply(batch)
        let second = #expect(throws: DatabaseError.self) { try engine.checkpoint() }
        #expect(first == second)
        #expect(try engine.value(of: [199]) == Bytes(repeating: 199, count: 10_000))
        engine.close()
    }

    @Test func pagesAreReusedWithoutSnapshots() throws {
        let directory = TemporaryDirectory()
        let engine = try BTreeEngine(path: directory.path + "/engine")
        var sizes: [UInt64] = []
        for round in 0..<30 as Range<UInt8> {
            var batch = EngineBatch()
            for number in 0..<100 as Range<UInt8> {
                batch.put([number], Bytes(repeating: round, count: 3_000))
            }
            try engine.apply(batch)
            try engine.checkpoint()
            #expect(try engine.value(of: [5])?.first == round)
            sizes.append(engine.statistics.diskBytes)
        }
        #expect(sizes[29] <= sizes[9], "\(sizes)")
        engine.close()
    }

    @Test func tooManySnapshotsAreOverload() throws {
        let directory = TemporaryDirectory()
        var options = BTreeOptions()
        options.snapshotsMax = 3
        let engine = try BTreeEngine(path: directory.path + "/engine", options: options)
        var snapshots: [any EngineSnapshot] = []
        let error = #expect(throws: DatabaseError.self) {
            for _ in 0..<10 { snapshots.append(try engine.snapshot()) }
        }
        #expect(error?.code == .overloaded)
        #expect(snapshots.count >= 3)
        snapshots[0].release()
        try engine.snapshot().release()
        for snapshot in snapshots { snapshot.release() }
        engine.close()
    }

    @Test func damagedBucketIsReported() {
        var bucket: Bytes = []
        let record: Bytes = [1, 2, 3]
        record.withUnsafeBytes { Bucket.append($0, $0, to: &bucket) }
        for length in 1..<bucket.count {
            bucket.prefix(length).withUnsafeBytes { bytes in
                var reader = Bucket.Reader(bytes)
                #expect(reader.next() == nil)
                #expect(reader.isDamaged, "length \(length)")
            }
        }
    }
}
