// How many table files the LSM engine makes, and how many it gathers for a compaction.

import Glibc
import KVBase
import StorageAPI
import StorageOverlay
import Synchronization
import TestKit
import Testing

@testable import LSMEngine

@Suite struct CompactionDeferralTests {
    private let directory = TemporaryDirectory()

    private func open(_ change: (inout LSMOptions) -> Void = { _ in }) throws -> LSMEngine {
        var options = LSMOptions()
        options.deferral = CompactionDeferral(
            checkpointBytesMin: 1_000, storeBytesMin: 1, freeBytesMin: 1)
        change(&options)
        return try LSMEngine(path: directory.path + "/engine", options: options)
    }

    /// Each has the same key.
    private func write(files: UInt8, to engine: LSMEngine) throws {
        for number in 1...files {
            var batch = EngineBatch()
            batch.put([1], Bytes(repeating: number, count: 1_000))
            try engine.apply(batch)
            try engine.checkpoint()
        }
    }

    private func compacts(_ engine: LSMEngine) -> Bool {
        for _ in 0..<6_000 where engine.store.levelZeroFiles >= 4 { usleep(10_000) }
        return engine.store.levelZeroFiles < 4
    }

    @Test func filesWaitUntilTheWritesEnd() throws {
        let engine = try open()
        defer { engine.close() }
        try write(files: 12, to: engine)
        #expect(engine.defersCompactions)
        #expect(engine.store.levelZeroFiles >= 10)
        #expect(engine.store.property("rocksdb.compaction-pending") == 0)
        try engine.checkpoint()
        #expect(!engine.defersCompactions)
        #expect(compacts(engine))
        #expect(try engine.records().map(\.value) == [Bytes(repeating: 12, count: 1_000)])
    }

    @Test func filesWaitUntilATransferEnds() throws {
        let engine = try open {
            $0.deferral = CompactionDeferral(freeBytesMin: 1, sliceInterval: .seconds(3_600))
        }
        defer { engine.close() }
        engine.expectSlices()
        try write(files: 20, to: engine)
        #expect(engine.defersCompactions && engine.store.levelZeroFiles >= 18)
        engine.store.slicesExpectedUntil.withLock { $0 = .origin }
        try engine.checkpoint()
        #expect(compacts(engine))
    }

    @Test func sixteenFilesDoNotWait() throws {
        let engine = try open()
        defer { engine.close() }
        try write(files: 18, to: engine)
        #expect(engine.defersCompactions)
        #expect(compacts(engine))
    }

    @Test func aStartEndsTheWait() throws {
        let first = try open()
        try write(files: 12, to: first)
        first.close()
        let second = try open()
        defer { second.close() }
        #expect(compacts(second))
    }

    @Test(arguments: [
        CompactionDeferral(checkpointBytesMin: 2_000, storeBytesMin: 1, freeBytesMin: 1),
        CompactionDeferral(checkpointBytesMin: 1_000, storeBytesMin: 1 << 20, freeBytesMin: 1),
        CompactionDeferral(checkpointBytesMin: 1_000, storeBytesMin: 1, freeBytesMin: .max),
    ])
    func nothingWaitsWithFewWritesASmallStoreOrLittleRoom(bounds: CompactionDeferral) throws {
        let engine = try open { $0.deferral = bounds }
        defer { engine.close() }
        try write(files: 12, to: engine)
        #expect(!engine.defersCompactions)
        #expect(compacts(engine))
    }

    @Test func indexesOfFilesThatWaitLeaveRoomInTheCache() throws {
        let engine = try open { $0.cacheBytes = 1 << 20 }
        defer { engine.close() }
        try write(files: 2, to: engine)
        #expect(engine.defersCompactions)
        var batch = EngineBatch()
        for last in 0..<200 as Range<UInt8> {
            batch.put(Bytes(repeating: 0, count: 10_000) + [last], [])
        }
        batch.put([1], [])
        try engine.apply(batch)
        try engine.checkpoint()
        #expect(try engine.records().count == 201)
        try write(files: 1, to: engine)
        #expect(!engine.defersCompactions)
    }

    /// The hash table of recent writes doubles, so that their memory grows by leaps.
    @Test(arguments: [8, 60, 117, 4_000])
    func aCheckpointIsAskedForBeforeTheWritesAreDivided(valueBytes: Int) throws {
        let engine = try open()
        defer { engine.close() }
        let value = Bytes(repeating: 1, count: valueBytes)
        var number = 1_000_000_000
        while engine.tableFillPercent < 100 {
            var batch = EngineBatch()
            for _ in 0..<100 {
                number += 1
                batch.put(bytes("\(number)"), value)
            }
            try engine.apply(batch)
        }
        #expect(!engine.statistics.isCheckpointDue)
    }
}
