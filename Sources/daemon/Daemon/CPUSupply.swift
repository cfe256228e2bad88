// What the kernel tells about the CPU time that this process is denied.

import KVBase

/// Reads how long one thread has waited for a processor, and the CPU quota of the process. Any thread may call it.
/// Each call reads files, so it is meant for a few calls per second.
public struct CPUSupply: Sendable {
    /// The CPU quotas of the process's control group and its ancestors, taken together.
    public struct Quota: Hashable, Sendable {
        /// The lowest quota, in thousandths of a core. Other processes may share it.
        public var limit: UInt64
        /// The total length of the periods in which a quota ran out, whichever process used it up. Only differences are
        /// meaningful, and the value drops when a quota is removed.
        public var exhaustedTime: Nanoseconds
    }

    private let schedulerStatistics: String?

    /// Creates a reader for the calling thread.
    public init() {
        schedulerStatistics = ThreadState.currentID().map { "/proc/self/task/\($0)/schedstat" }
    }

    /// Returns the total time in which the thread was ready to run but had no processor, which includes throttling by
    /// a quota. It is nil if the kernel does not count it, or the thread has ended.
    public func runQueueWait() -> Nanoseconds? {
        schedulerStatistics.flatMap { ProcessFiles.content($0) }.flatMap(Self.runQueueWait(in:))
    }

    /// Returns the current quota, or nil if none is visible. Operators can change it while the process runs.
    public static func quota() -> Quota? { ControlGroup.own.cpuQuota }

    /// Parses a `schedstat` file: nanoseconds on a processor, nanoseconds on a run queue, and the number of time slices.
    static func runQueueWait(in statistics: String) -> Nanoseconds? {
        let fields = statistics.split(whereSeparator: \.isWhitespace)
        return fields.count >= 3 ? UInt64(fields[1]).map { Nanoseconds($0) } : nil
    }
}
