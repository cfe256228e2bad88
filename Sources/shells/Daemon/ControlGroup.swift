// The limits that a service, slice or container puts on this process.

/// The control group of a process, with those around it. Memory limits are read only from the unified hierarchy.
struct ControlGroup {
    /// From the inside out.
    private let unified: [String]
    /// The same in the `cpu` hierarchy of cgroup version 1.
    private let legacyCPU: [String]

    static var own: ControlGroup {
        ControlGroup(ProcessFiles.content("/proc/self/cgroup") ?? "", in: "/sys/fs/cgroup")
    }

    /// `groups`: as /proc/self/cgroup names them. `root`: where the hierarchies are mounted.
    init(_ groups: String, in root: String) {
        let lines = groups.split(separator: "\n").map {
            $0.split(separator: ":", maxSplits: 2, omittingEmptySubsequences: false)
        }.filter { $0.count == 3 }
        unified = Self.directories(of: lines.first { $0[0] == "0" }?[2], in: root)
        legacyCPU = Self.directories(
            of: lines.first { $0[1].split(separator: ",").contains("cpu") }?[2], in: root + "/cpu")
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

    /// Nil without a limit, here and below.
    var memoryBytesMax: UInt64? {
        unified.flatMap { directory in
            ["memory.max", "memory.high"].compactMap { Self.numbers(in: directory, $0).first }
        }.min()
    }

    /// In thousandths of a core, rounded up.
    var cpuQuota: UInt64? {
        let quotas =
            unified.map { Self.numbers(in: $0, "cpu.max") }
            + legacyCPU.map {
                Self.numbers(in: $0, "cpu.cfs_quota_us") + Self.numbers(in: $0, "cpu.cfs_period_us")
            }
        return quotas.filter { $0.count == 2 && $0[1] > 0 }.map { quota in
            let (whole, rest) = (min(quota[0], 1 << 50) * 1_000).quotientAndRemainder(
                dividingBy: quota[1])
            return whole + min(1, rest)
        }.min()
    }

    /// The quota in cores, rounded up.
    var processorsMax: Int? { cpuQuota.map { Int(clamping: ($0 + 999) / 1_000) } }

    /// The words of a file that are numbers. Without a limit it says `max` or `-1`.
    private static func numbers(in directory: String, _ name: String) -> [UInt64] {
        let words = (ProcessFiles.content("\(directory)/\(name)") ?? "").split(
            whereSeparator: \.isWhitespace)
        return words.compactMap { UInt64($0) }
    }
}
