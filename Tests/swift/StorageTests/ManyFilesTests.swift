// An LSM engine with as many table files as a large disk has.

import Foundation
import KVBase
import StorageAPI
import StorageOverlay
import Synchronization
import TestKit
import Testing

@testable import LSMEngine

@Suite struct ManyFilesTests {
    /// Each file costs a sync, so the default is just enough to exceed `LSMOptions.openFilesMax`.
    private static let fileCount =
        ProcessInfo.processInfo.environment["RANGEKEEPER_TABLE_FILES"].flatMap { Int($0) } ?? 1_000

    private let directory = TemporaryDirectory()

    private func key(_ number: Int) -> Bytes { [1, UInt8(number >> 8), UInt8(number & 255)] }

    /// A compaction ends a file at the first record after a full block, so each file gets two records.
    private func writeFiles(at path: String) throws {
        let engine = try LSMEngine(path: path)
        defer { engine.close() }
        try engine.store.set(["target_file_size_base": 1])
        let value = Bytes(repeating: 7, count: 8 << 10)
        for parity in 0...1 {
            for number in 0..<Self.fileCount {
                var batch = EngineBatch()
                batch.put(key(2 * number + parity), value)
                try engine.apply(batch)
            }
            try engine.checkpoint()
        }
        engine.store.compact([KeyRange(start: [1], end: [2])])
        try #require(engine.store.liveFiles().count >= Self.fileCount)
    }

    /// Reads from every file twice, and returns how many files the second pass opened.
    private func reopenedFiles(at path: String, options: LSMOptions) throws -> UInt64 {
        let engine = try LSMEngine(path: path, options: options)
        defer { engine.close() }
        var opens: [UInt64] = []
        for _ in 0..<2 {
            for number in 0..<Self.fileCount {
                try #require(try engine.value(of: key(2 * number)) != nil)
            }
            opens.append(engine.statistics.fileOpens)
        }
        return opens[1] - opens[0]
    }

    @Test func readsReopenNoFilesWithinTheDescriptorLimit() throws {
        var limit = rlimit()
        let resource = __rlimit_resource_t(RLIMIT_NOFILE.rawValue)
        getrlimit(resource, &limit)
        limit.rlim_cur = limit.rlim_max
        try #require(setrlimit(resource, &limit) == 0)
        let path = directory.path + "/engine"
        try writeFiles(at: path)

        var options = LSMOptions()
        #expect(try reopenedFiles(at: path, options: options) > UInt64(Self.fileCount / 2))
        options.openFilesMax = LSMOptions.openFilesMax(descriptorLimit: 1 << 20, engines: 1)
        #expect(try reopenedFiles(at: path, options: options) == 0)
    }

    @Test func enginesShareHalfOfTheDescriptors() {
        #expect(LSMOptions.openFilesMax(descriptorLimit: 1_024, engines: 1) == 512)
        #expect(LSMOptions.openFilesMax(descriptorLimit: 1 << 20, engines: 16) == 32_768)
        #expect(LSMOptions.openFilesMax(descriptorLimit: .max, engines: 1) == 65_536)
        #expect(LSMOptions.openFilesMax(descriptorLimit: 256, engines: 16) == 32)
    }

    @Test func aSlowSampleDelaysNoCaller() throws {
        let sampler = try StatisticsSampler()
        defer { sampler.close() }
        let isBlocked = Atomic(true)
        let measure: StatisticsSampler.Measure = {
            for _ in 0..<6_000 where isBlocked.load(ordering: .relaxed) { usleep(10_000) }
            var statistics = EngineStatistics()
            statistics.diskBytes = 1
            return statistics
        }
        #expect(sampler.latest(renewingWith: measure).diskBytes == 0)
        #expect(sampler.latest(renewingWith: measure).diskBytes == 0)
        isBlocked.store(false, ordering: .relaxed)
        for _ in 0..<6_000 where sampler.latest(renewingWith: measure).diskBytes == 0 {
            usleep(10_000)
        }
        #expect(sampler.latest(renewingWith: measure).diskBytes == 1)
    }

    @Test func sampledStatisticsFollowACheckpoint() throws {
        var options = LSMOptions()
        options.samplesStatistics = true
        let engine = try LSMEngine(path: directory.path + "/engine", options: options)
        defer { engine.close() }
        var batch = EngineBatch()
        batch.put([1], [1])
        try engine.apply(batch)
        #expect(engine.statistics.unflushedBytes > 0)
        try engine.checkpoint()
        #expect(engine.statistics.unflushedBytes == 0)
        for _ in 0..<6_000 where engine.statistics.diskBytes == 0 { usleep(10_000) }
        #expect(engine.statistics.diskBytes > 0)
    }
}
