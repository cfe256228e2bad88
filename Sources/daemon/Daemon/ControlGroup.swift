// The limits that a service, slice or container puts on this process.

import KVBase
import TelemetryCore

/// The control group of a process, and its ancestors.
struct ControlGroup {
    /// The cgroup version 2 directories, innermost first.
    private let unified: [String]
    /// The corresponding directories in the `cpu` and `memory` hierarchies of cgroup version 1.
    private let legacyCPU: [String]
    private let legacyMemory: [String]

    static var own: ControlGroup {
        ControlGroup(ProcessFiles.content("/proc/self/cgroup") ?? "", in: "/sys/fs/cgroup")
    }

    /// `groups` is the content of /proc/self/cgroup, and `root` is where the hierarchies are
    /// mounted.
    init(_ groups: String, in root: String) {
        let lines = groups.split(separator: "\n").map {
            $0.split(separator: ":", maxSplits: 2, omittingEmptySubsequences: false)
        }.filter { $0.count == 3 }
        unified = Self.directories(of: lines.first { $0[0] == "0" }?[2], in: root)
        func legacy(_ controller: Substring) -> [String] {
            let group = lines.first { $0[1].split(separator: ",").contains(controller) }?[2]
            return Self.directories(of: group, in: "\(root)/\(controller)")
        }
        legacyCPU = legacy("cpu")
        legacyMemory = legacy("memory")
    }

    private static func directories(of group: Substring?, in root: String) -> [String] {
        guard var path = group else { return [] }
        var directories = ["\(root)\(path)"]
        while let end = path.lastIndex(of: "/") {
            path = path[..<end]
            directories.append("\(root)\(path)")
        }
        return directories
    }

    /// The lowest memory limit among the process's control group and its ancestors, or nil if none has one.
    var memoryBytesMax: UInt64? { (unified + legacyMemory).compactMap(Self.memoryLimit).min() }

    /// Returns the memory usage and limit of whichever control group, the process's own or an ancestor, is closest to
    /// its limit, or nil if none can be read. The outermost group is the whole machine, unless a container hides it.
    /// The kernel's caches do not count, because they grow to fill the limit. Its other memory, such as socket buffers,
    /// does.
    func memoryUsage(machineBytes: UInt64) -> ResourceUsage? {
        let usages = (unified + legacyMemory).compactMap { directory -> ResourceUsage? in
            let counts = ProcessFiles.counters("\(directory)/memory.stat")
            guard let anonymous = counts["anon"] ?? counts["total_rss"] else { return nil }
            let shared = counts["total_shmem"] ?? counts["shmem"] ?? 0
            let kernel = counts["kernel"] ?? 0
            let cached = min(kernel, counts["slab_reclaimable"] ?? 0)
            return ResourceUsage(
                used: anonymous + shared + (counts["sock"] ?? 0) + kernel - cached,
                limit: max(1, min(Self.memoryLimit(in: directory) ?? .max, machineBytes)))
        }
        return usages.max {
            Double($0.used) / Double($0.limit) < Double($1.used) / Double($1.limit)
        }
    }

    /// The files that count out-of-memory kills, innermost first. In version 1, a group does not
    /// count the kills in its subgroups.
    var killCounters: [String] {
        unified.map { "\($0)/memory.events" }
            + legacyMemory.prefix(1).map { "\($0)/memory.oom_control" }
    }

    private static func memoryLimit(in directory: String) -> UInt64? {
        // Without a limit, version 1 shows a number near 2^63.
        ["memory.max", "memory.high", "memory.limit_in_bytes"]
            .compactMap { numbers(in: directory, $0).first }.filter { $0 < 1 << 62 }.min()
    }

    /// The CPU quotas of the group and its ancestors, or nil if none is set. The limit is rounded up.
    var cpuQuota: CPUSupply.Quota? {
        let settings =
            unified.map { ($0, Self.numbers(in: $0, "cpu.max")) }
            + legacyCPU.map {
                (
                    $0,
                    Self.numbers(in: $0, "cpu.cfs_quota_us")
                        + Self.numbers(in: $0, "cpu.cfs_period_us")
                )
            }
        var quota: CPUSupply.Quota?
        for (directory, microseconds) in settings where microseconds.count == 2 {
            let (allowed, period) = (min(microseconds[0], 1 << 50), min(microseconds[1], 1 << 30))
            guard period > 0 else { continue }
            // The kernel's own throttled time is a sum over processors, so it is no share of the elapsed time.
            let periods = ProcessFiles.counters("\(directory)/cpu.stat")["nr_throttled"] ?? 0
            quota = CPUSupply.Quota(
                limit: min(quota?.limit ?? .max, (allowed * 1_000 + period - 1) / period),
                exhaustedTime: Nanoseconds(
                    (quota?.exhaustedTime.count ?? 0) &+ periods &* period &* 1_000))
        }
        return quota
    }

    /// The CPU quota in cores, rounded up, or nil if none is set.
    var processorsMax: Int? { cpuQuota.map { Int(clamping: ($0.limit + 999) / 1_000) } }

    /// Returns the numbers in the file `name` of a control group. The values `max` and `-1`, which mean no limit, are
    /// left out.
    private static func numbers(in directory: String, _ name: String) -> [UInt64] {
        let words = (ProcessFiles.content("\(directory)/\(name)") ?? "").split(
            whereSeparator: \.isWhitespace)
        return words.compactMap { UInt64($0) }
    }
}
