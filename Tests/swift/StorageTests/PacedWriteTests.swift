// Background writes and deletions in small steps.

import BTreeEngine
import Glibc
import KVBase
import StorageOverlay
import TestKit
import Testing

@testable import LSMEngine
@testable import StorageAPI

@Suite struct PacedWriteTests {
    private let directory = TemporaryDirectory()

    private func makePacer(stepBytes: Int = 64 << 10, restPercent: Int = 0) -> WriteRateLimiter {
        let pacer = WriteRateLimiter()
        pacer.set(stepBytes: stepBytes, restPercent: restPercent, lifetime: .seconds(3_600))
        return pacer
    }

    /// 10 MB that do not compress: more than two of the largest steps.
    private func makeRecords() -> [(Bytes, Bytes)] {
        var random = SeededRandom(seed: 1)
        let value = (0..<100_000).map { _ in UInt8(truncatingIfNeeded: random.next()) }
        return (0..<100 as Range<UInt8>).map { ([1, $0], value) }
    }

    private func apply(_ records: [(Bytes, Bytes)], to engine: any StorageEngine) throws {
        for (key, value) in records {
            var batch = EngineBatch()
            batch.put(key, value)
            try engine.apply(batch)
        }
    }

    @Test func aRestFollowsTheSyncButKeepsTheMinimumRate() {
        let pacer = makePacer(stepBytes: 512 << 10, restPercent: 300)
        #expect(pacer.recordSync(of: 512 << 10, in: .milliseconds(1)) == .milliseconds(3))
        #expect(pacer.stepBytes == 512 << 10)
        #expect(pacer.recordSync(of: 512 << 10, in: .milliseconds(8)) < .milliseconds(3))
        #expect(pacer.recordSync(of: 64 << 20, in: .milliseconds(100)) == .milliseconds(20))
        #expect(pacer.recordSync(of: 512 << 10, in: .microseconds(62_500)) == .zero)
        #expect(pacer.stepBytes == 3 << 20)
    }

    /// Small records take more CPU time than the minimum rate allows for, and clients need that time too.
    @Test func aCompactionAlsoRestsForItsCPUTime() {
        let pacer = makePacer(stepBytes: 512 << 10, restPercent: 300)
        func rest(computing milliseconds: Int) -> Duration {
            pacer.recordSync(
                of: 512 << 10, in: .milliseconds(1), computing: .milliseconds(milliseconds))
        }
        #expect(rest(computing: 10) == .milliseconds(33))
        #expect(rest(computing: 1_000) == .milliseconds(53))
    }

    @Test func aPaceEndsWhenItIsClearedOrNotRenewed() {
        let (cleared, expired) = (makePacer(restPercent: 300), WriteRateLimiter())
        cleared.clear()
        expired.set(stepBytes: 1, restPercent: 300, lifetime: .zero)
        for pacer in [cleared, expired] {
            #expect(pacer.stepBytes == nil)
            #expect(pacer.recordSync(of: 1 << 20, in: .milliseconds(1)) == .zero)
        }
    }

    @Test func checkpointsAndCompactionsFollowTheirOwnPacers() throws {
        let (tableFiles, compactions) = (makePacer(), makePacer())
        var options = LSMOptions()
        options.rateLimiters = LSMRateLimiters(tableFiles: tableFiles, compactions: compactions)
        let engine = try LSMEngine(path: directory.path + "/engine", options: options)
        defer { engine.close() }
        let records = makeRecords()
        for _ in 0..<2 {
            try apply(records, to: engine)
            try engine.checkpoint()
        }
        let steps = tableFiles.syncCount
        #expect(steps >= 4)
        try engine.reclaim([KeyRange(start: [0], end: [2])])
        #expect(compactions.syncCount >= 2)
        #expect(tableFiles.syncCount == steps)
        #expect(try engine.records() == records.map { Record(key: $0.0, value: $0.1) })
    }

    @Test func aPacedTreeWritesSmallTransactionsAndKeepsFewMemtables() throws {
        let pacer = makePacer()
        var options = BTreeOptions()
        options.rateLimiter = pacer
        let engine = try BTreeEngine(path: directory.path + "/engine", options: options)
        defer { engine.close() }
        let records = makeRecords()
        try apply(records, to: engine)
        #expect(engine.statistics.isCheckpointDue)
        try engine.checkpoint()
        let transactions = pacer.syncCount
        #expect((4...9).contains(transactions))
        #expect(try engine.records() == records.map { Record(key: $0.0, value: $0.1) })
    }

    @Test func aDeletedFileShrinksInStepsUnlessSomebodyStillHasIt() throws {
        let pacer = makePacer()
        let files = try RateLimitedDeleter(pacer, threadName: "delete", descriptorsMax: 8)
        defer { files.close() }
        let size = 20 << 20
        let paths = ["linked", "open", "unused"].map { directory.path + "/\($0).sst" }
        for path in paths {
            close(open(path, O_WRONLY | O_CREAT | O_CLOEXEC, 0o600))
            try #require(truncate(path, size) == 0)
        }
        let secondName = directory.path + "/backup"
        try #require(link(paths[0], secondName) == 0)
        let reader = open(paths[1], O_RDONLY | O_CLOEXEC)
        defer { close(reader) }

        for path in paths {
            #expect(files.delete(path))
            #expect(access(path, F_OK) != 0)
        }
        // The files take their turns in order, so any step on one of the first two would be the first step.
        for _ in 0..<6_000 where pacer.syncCount == 0 { usleep(10_000) }
        #expect(pacer.syncCount > 0)
        let linked = open(secondName, O_RDONLY | O_CLOEXEC)
        defer { close(linked) }
        #expect(lseek(linked, 0, SEEK_END) == size)
        #expect(lseek(reader, 0, SEEK_END) == size)

        pacer.clear()
        #expect(!files.delete(secondName))
        #expect(access(secondName, F_OK) == 0)
    }
}
