// The limits that a service, slice or container puts on this process.

/// The unified control group of a process, with those around it.
struct ControlGroup {
    /// From the inside out.
    private var directories: [String] = []

    static var own: ControlGroup {
        ControlGroup(ProcessFiles.content("/proc/self/cgroup") ?? "", in: "/sys/fs/cgroup")
    }

    /// `groups`: as /proc/self/cgroup names them. `root`: where the unified ones are mounted.
    init(_ groups: String, in root: String) {
        let unified = "0::"
        guard let group = groups.split(separator: "\n").first(where: { $0.hasPrefix(unified) })
        else { return }
        var path = group.dropFirst(unified.count)
        directories = ["\(root)\(path)"]
        while let end = path.lastIndex(of: "/") {
            path = path[..<end]
            directories.append("\(root)\(path)")
        }
    }

    /// Nil without a limit, here and below.
    var memoryBytesMax: UInt64? {
        (numbers(in: "memory.max") + numbers(in: "memory.high")).compactMap(\.first).min()
    }

    /// Its quota of processor time, rounded up.
    var processorsMax: Int? {
        numbers(in: "cpu.max").filter { $0.count == 2 && $0[1] > 0 }
            .map { Int(clamping: $0[0] / $0[1] + min(1, $0[0] % $0[1])) }.min()
    }

    /// The same in thousandths of a core.
    var cpuQuota: UInt64? {
        numbers(in: "cpu.max").filter { $0.count == 2 && $0[1] > 0 }
            .map { min($0[0], 1 << 50) * 1_000 / $0[1] }.min()
    }

    /// For each directory, the words of a file that are numbers. Without a limit it says `max`.
    private func numbers(in name: String) -> [[UInt64]] {
        directories.map { directory in
            (ProcessFiles.content("\(directory)/\(name)") ?? "").split(
                whereSeparator: \.isWhitespace
            )
            .compactMap { UInt64($0) }
        }
    }
}
