import Foundation
import TestKit
import Testing

@testable import Daemon

@Suite struct ProcessLimitsTests {
    private let root = TemporaryDirectory()

    private func limit(_ path: String, _ files: [String: String]) throws -> UInt64 {
        try group(path, files).memoryBytesMax ?? .max
    }

    private func group(_ path: String, _ files: [String: String]) throws -> ControlGroup {
        for (name, text) in files {
            let file = URL(filePath: root.path).appending(path: name)
            try FileManager.default.createDirectory(
                at: file.deletingLastPathComponent(), withIntermediateDirectories: true)
            try text.write(to: file, atomically: true, encoding: .utf8)
        }
        return ControlGroup(
            "4:memory:/other\n3:cpuset:/other\n2:cpu,cpuacct:\(path)\n0::\(path)\n", in: root.path)
    }

    @Test func theLowestLimitAroundTheProcessCounts() throws {
        let slice = "/rangekeeper.slice"
        #expect(try limit("\(slice)/kvnode.service", [:]) == .max)
        #expect(
            try limit(
                "\(slice)/kvnode.service",
                ["\(slice)/memory.max": "max\n", "\(slice)/memory.high": "3000\n"]) == 3000)
        #expect(
            try limit("\(slice)/kvnode.service", ["\(slice)/kvnode.service/memory.max": "2000\n"])
                == 2000)
        #expect(try limit("\(slice)/kvnode.service", ["memory.max": "1000\n"]) == 1000)
    }

    /// As a container sees its own group.
    @Test func aContainerHasTheLimitAtTheRoot() throws {
        #expect(try limit("/", ["memory.max": "1000\n"]) == 1000)
    }

    @Test func withoutControlGroupsTheMachineIsTheLimit() {
        #expect(ControlGroup("", in: root.path).memoryBytesMax == nil)
        #expect(ProcessLimits.memoryBytes() > 64 << 20)
        #expect((1...ProcessInfo.processInfo.processorCount).contains(ProcessLimits.processors()))
    }

    @Test func theLowestQuotaOfProcessorTimeCountsRoundedUp() throws {
        #expect(try group("/a/b", ["a/b/cpu.max": "max 100000\n"]).processorsMax == nil)
        #expect(try group("/a/b", ["a/cpu.max": "400000 100000\n"]).processorsMax == 4)
        #expect(try group("/a/b", ["a/b/cpu.max": "250000 100000\n"]).processorsMax == 3)
        #expect(try group("/a/b", ["cpu.max": "1000 100000\n"]).processorsMax == 1)
    }

    @Test func theQuotaOfVersionOneCountsToo() throws {
        let unlimited = [
            "cpu/a/b/cpu.cfs_quota_us": "-1\n", "cpu/a/b/cpu.cfs_period_us": "100000\n",
        ]
        #expect(try group("/a/b", unlimited).cpuQuota == nil)
        let limited = ["cpu/a/cpu.cfs_quota_us": "10000\n", "cpu/a/cpu.cfs_period_us": "50000\n"]
        #expect(try group("/a/b", limited).cpuQuota == 200)
        #expect(try group("/a/b", ["a/b/cpu.max": "15000 100000\n"]).cpuQuota == 150)
    }

    @Test func processorsThatAreAllowedAreCounted() {
        let status = "Name:\tkvnode\nCpus_allowed:\t80,0000000d\nCpus_allowed_list:\t0,2-3,39\n"
        #expect(ProcessLimits.allowedProcessors(status) == 4)
        #expect(ProcessLimits.allowedProcessors("Name:\tkvnode\n") == nil)
    }
}
