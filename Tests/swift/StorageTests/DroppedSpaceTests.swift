// The space of a deleted range returns to the file system, and nothing that can be read goes with it.

import KVBase
import StorageAPI
import StorageOverlay
import TestKit
import Testing

@testable import BTreeEngine
@testable import LSMEngine

@Suite struct DroppedSpaceTests {
    private let directory = TemporaryDirectory()
    private let dropped = KeyRange(start: [1], end: [2])

    /// Three ranges of 100 records. In an LSM engine each is a file of the last level.
    private func fill(_ engine: any StorageEngine) throws {
        for part in 0..<3 as Range<UInt8> {
            var batch = EngineBatch()
            for number in 0..<100 as Range<UInt8> {
                batch.put([part, number], Bytes(repeating: number, count: 12_000))
            }
            try engine.apply(batch)
            try engine.checkpoint()
            try engine.reclaim([KeyRange(start: [part], end: [part + 1])])
        }
    }

    private func drop(from engine: any StorageEngine, thenWrite keys: [Bytes]) throws {
        var batch = EngineBatch()
        batch.deleteRange([1], [2])
        for key in keys { batch.put(key, [7]) }
        try engine.apply(batch)
        try engine.checkpoint()
    }

    @Test(arguments: [false, true])
    func coveredTableFilesGoWithTheCheckpointUnlessASnapshotReadsThem(hasSnapshot: Bool) throws {
        let engine = try LSMEngine(path: directory.path + "/engine")
        defer { engine.close() }
        try fill(engine)
        let before = Set(engine.store.liveFiles())
        let snapshot = hasSnapshot ? try engine.snapshot() : nil
        defer { snapshot?.release() }
        try drop(from: engine, thenWrite: [[1, 5], [9]])
        #expect(before.subtracting(engine.store.liveFiles()).count == (hasSnapshot ? 0 : 1))
        #expect(try engine.records().count == 202)
        #expect(try engine.value(of: [1, 5]) == [7])
        if let snapshot { #expect(try snapshot.records().count == 300) }
    }

    @Test func aNewTableFileWithinItsOwnDeletionStays() throws {
        let engine = try LSMEngine(path: directory.path + "/engine")
        defer { engine.close() }
        // The deletion of an empty range would not be written.
        try drop(from: engine, thenWrite: [[1, 4]])
        try drop(from: engine, thenWrite: [[1, 5]])
        #expect(try engine.records().map(\.key) == [[1, 5]])
    }

    @Test func aScrubReadsTheWholeTreeFileAlthoughItHasHoles() throws {
        var options = BTreeOptions()
        options.releaseBelowFreePercent = 101
        let engine = try BTreeEngine(path: directory.path + "/engine", options: options)
        defer { engine.close() }
        try fill(engine)
        let fileBytes = engine.statistics.diskBytes
        try drop(from: engine, thenWrite: [])
        try engine.reclaim([dropped])
        let limiter = CountingLimiter()
        #expect(try engine.scrub(limiter))
        // The scrub reads the file once, and then verifies the 200 remaining records.
        #expect(limiter.bytes >= Int(fileBytes) + 200 * 12_000)
    }

    @Test func freePagesOfATreeBecomeHolesOnceNoSnapshotReadsThem() throws {
        var options = BTreeOptions()
        options.releaseBelowFreePercent = 101
        let path = directory.path + "/engine"
        let engine = try BTreeEngine(path: path, options: options)
        try fill(engine)
        let (before, records) = (engine.statistics.diskBytes, try engine.records())
        let snapshot = try engine.snapshot()
        try drop(from: engine, thenWrite: [])
        let error = #expect(throws: DatabaseError.self) { try engine.reclaim([dropped]) }
        #expect(error?.fault?.isTransient == true)
        #expect(try snapshot.records() == records)
        snapshot.release()
        try engine.reclaim([dropped])
        #expect(engine.statistics.diskBytes < before - 1_000_000)
        engine.close()

        let reopened = try BTreeEngine(path: path, options: options)
        defer { reopened.close() }
        #expect(try reopened.records() == records.filter { !dropped.contains($0.key) })
        try fill(reopened)
        #expect(try reopened.records() == records)
    }
}
