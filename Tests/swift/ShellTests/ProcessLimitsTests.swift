import Foundation
import KVBase
import TelemetryCore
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

    @Test func theFullestGroupCountsWithoutItsPageCache() throws {
        var files = [
            "memory.stat": "anon 5000\nshmem 0\n", "a/b/memory.max": "1000\n",
            "a/b/memory.stat": "anon 300\nfile 700\nshmem 100\n",
        ]
        func usage() throws -> ResourceUsage? {
            try group("/a/b", files).memoryUsage(machineBytes: 10_000)
        }
        #expect(try usage() == ResourceUsage(used: 5_000, limit: 10_000))
        files["a/b/memory.max"] = "500\n"
        #expect(try usage() == ResourceUsage(used: 400, limit: 500))
        files["a/b/memory.stat"] = "anon 300\nsock 100\nkernel 90\nslab_reclaimable 60\n"
        #expect(try usage() == ResourceUsage(used: 430, limit: 500))
        files["memory/other/memory.stat"] = "rss 1\nshmem 1\ntotal_rss 80\ntotal_shmem 10\n"
        files["memory/other/memory.limit_in_bytes"] = "100\n"
        #expect(try usage() == ResourceUsage(used: 90, limit: 100))
    }

    /// As under systemd: the service gets a new group for each start, and its slice stays.
    @Test func aKillIsKnownFromTheMarkerAndTheInnermostLastingCounter() throws {
        func marker(_ service: String, own: Int, slice: Int) throws -> KillMarker {
            let group = try group(
                "/slice/\(service)",
                [
                    "slice/\(service)/memory.events": "oom 9\noom_kill \(own)\n",
                    "slice/memory.events": "oom 9\noom_kill \(slice)\n",
                ])
            return KillMarker(path: root.path + "/running", counters: group.killCounters)
        }
        var running = try marker("first", own: 0, slice: 3)
        #expect(!running.showsKill(), "the first start")
        running.update()
        #expect(try !marker("second", own: 0, slice: 3).showsKill(), "a crash")
        #expect(try marker("second", own: 0, slice: 4).showsKill())
        #expect(try !marker("first", own: 0, slice: 4).showsKill(), "a neighbor was killed")
        running.update()
        #expect(try !marker("second", own: 0, slice: 4).showsKill(), "it outlived that kill")
        try FileManager.default.setAttributes(
            [.modificationDate: Date(timeIntervalSinceNow: -600)],
            ofItemAtPath: root.path + "/running")
        #expect(try !marker("second", own: 0, slice: 5).showsKill(), "a kill during its downtime")
        running = try marker("first", own: 0, slice: 4)
        running.update()
        #expect(try marker("second", own: 0, slice: 5).showsKill(), "it ran until a moment ago")
        running.remove()
        #expect(try !marker("second", own: 0, slice: 5).showsKill(), "a clean stop")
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
        #expect(try group("/a/b", limited).cpuQuota?.limit == 200)
        #expect(try group("/a/b", ["a/b/cpu.max": "15000 100000\n"]).cpuQuota?.limit == 150)
    }

    @Test func periodsCountAsExhaustedInWhicheverGroupHasAQuota() throws {
        let files = [
            "a/cpu.max": "6000 100000\n", "a/cpu.stat": "nr_periods 90\nnr_throttled 30\n",
            "a/b/cpu.max": "max 100000\n", "a/b/cpu.stat": "nr_periods 9\nnr_throttled 7\n",
        ]
        #expect(
            try group("/a/b", files).cpuQuota
                == CPUSupply.Quota(limit: 60, exhaustedTime: .seconds(3)))
        #expect(
            try group("/a/b", ["a/b/cpu.max": "25000 50000\n"]).cpuQuota
                == CPUSupply.Quota(limit: 60, exhaustedTime: .milliseconds(3_350)))
    }

    @Test func theRunQueueWaitIsTheSecondSchedulerStatistic() {
        #expect(CPUSupply.runQueueWait(in: "1792208 7437733 2\n") == Nanoseconds(7_437_733))
        #expect(CPUSupply.runQueueWait(in: "") == nil)
    }

    @Test func processorsThatAreAllowedAreCounted() {
        let status = "Name:\tkvnode\nCpus_allowed:\t80,0000000d\nCpus_allowed_list:\t0,2-3,39\n"
        #expect(ProcessLimits.allowedProcessors(status) == 4)
        #expect(ProcessLimits.allowedProcessors("Name:\tkvnode\n") == nil)
    }
}
