// How much of the machine this process may have: all of it, or less where its service, slice or container is limited.

import Glibc

public enum ProcessLimits {
    /// Returns the memory available to this process: the machine's memory, or its control group's limit if that is
    /// lower. Temporary buffers are sized by it.
    public static func memoryBytes() -> UInt64 {
        min(machineMemoryBytes, ControlGroup.own.memoryBytesMax ?? .max)
    }

    /// Whether a control group limits this process to less than the machine's memory.
    public static func hasMemoryLimit() -> Bool { memoryBytes() < machineMemoryBytes }

    static var machineMemoryBytes: UInt64 {
        UInt64(clamping: sysconf(Int32(_SC_PHYS_PAGES))) * UInt64(sysconf(Int32(_SC_PAGESIZE)))
    }

    /// The number of processors that this process's threads can keep busy at once.
    public static func processors() -> Int {
        let counts = [
            sysconf(Int32(_SC_NPROCESSORS_ONLN)), ControlGroup.own.processorsMax,
            allowedProcessors(ProcessFiles.content("/proc/self/status") ?? ""),
        ]
        return max(1, counts.compactMap { $0 }.min() ?? 1)
    }

    /// Counts the processors that affinity and cpuset allow, from the mask in /proc/self/status.
    static func allowedProcessors(_ status: String) -> Int? {
        let name = "Cpus_allowed:"
        return status.split(separator: "\n").first { $0.hasPrefix(name) }?.dropFirst(name.count)
            .reduce(0) { $0 + ($1.hexDigitValue ?? 0).nonzeroBitCount }
    }
}
