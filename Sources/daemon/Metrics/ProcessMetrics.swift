// The `process_*` families, from /proc/self.

import Glibc
import KVBase
import Threads

/// Reads the resource usage of this process from the kernel. A reading is nil if that fails, and in
/// a simulated process, whose run must not depend on the real one.
public enum ProcessMetrics {
    /// Registers the usual `process_*` families.
    public static func register(in registry: MetricsRegistry) {
        registry.counter(
            "process_cpu_seconds_total", "User and system processor time spent, in seconds.",
            value: cpuSeconds)
        registry.gauge(
            "process_resident_memory_bytes", "Resident memory, in bytes.", value: residentBytes)
        registry.gauge(
            "process_virtual_memory_bytes", "Virtual memory, in bytes.", value: virtualBytes)
        registry.gauge("process_threads", "Threads of the process.", value: threads)
        registry.gauge(
            "process_open_fds", "Open file descriptors.", value: openFileDescriptors)
        registry.gauge(
            "process_max_fds", "Maximum number of open file descriptors.",
            value: maxFileDescriptors)
        let start = startTimeSeconds()
        registry.gauge(
            "process_start_time_seconds", "Start of the process, in seconds since 1970."
        ) { start }
    }

    @Sendable public static func cpuSeconds() -> Double? {
        func seconds(_ time: timeval) -> Double { Double(time.tv_sec) + Double(time.tv_usec) / 1e6 }
        return usage().map { seconds($0.ru_utime) + seconds($0.ru_stime) }
    }

    /// Bytes that the process has read from and written to storage devices.
    public static func diskBytes() -> (read: UInt64, written: UInt64)? {
        usage().map {
            (UInt64(clamping: $0.ru_inblock) * 512, UInt64(clamping: $0.ru_oublock) * 512)
        }
    }

    /// Returns the process's CPU and disk counters from `getrusage`, or nil in a simulation or on failure. It avoids
    /// /proc, which takes a descriptor and so can fail; a missed reading would show as a spike afterwards.
    private static func usage() -> rusage? {
        var usage = rusage()
        guard Host.virtual == nil, getrusage(RUSAGE_SELF.rawValue, &usage) == 0 else { return nil }
        return usage
    }

    @Sendable public static func residentBytes() -> Double? {
        guard let fields = stat(), let pages = Double(fields[21]) else { return nil }
        return pages * Double(sysconf(Int32(_SC_PAGESIZE)))
    }

    @Sendable public static func virtualBytes() -> Double? { stat().flatMap { Double($0[20]) } }

    @Sendable public static func threads() -> Double? { stat().flatMap { Double($0[17]) } }

    @Sendable public static func openFileDescriptors() -> Double? {
        guard Host.virtual == nil, let directory = opendir("/proc/self/fd") else { return nil }
        defer { closedir(directory) }
        // Not counted: `.`, `..` and the directory that is being read.
        var count = -3
        while readdir(directory) != nil { count += 1 }
        return Double(count)
    }

    @Sendable public static func maxFileDescriptors() -> Double? {
        var limit = rlimit()
        guard Host.virtual == nil,
            getrlimit(__rlimit_resource_t(RLIMIT_NOFILE.rawValue), &limit) == 0
        else {
            return nil
        }
        return Double(limit.rlim_cur)
    }

    /// Returns the process's start time in seconds since 1970. It is computed as now minus the process's age, because a
    /// hardened systemd unit hides the boot time in /proc/stat.
    static func startTimeSeconds() -> Double? {
        guard let fields = stat(), let ticks = Double(fields[19]) else { return nil }
        func clock(_ id: clockid_t) -> Double { Double(Instant(systemClock: id).nanoseconds) / 1e9 }
        let sinceBoot = clock(CLOCK_BOOTTIME)
        let age = sinceBoot - ticks / Double(sysconf(Int32(_SC_CLK_TCK)))
        return clock(CLOCK_REALTIME) - age
    }

    /// Returns the fields of /proc/self/stat from the third on, or nil in a simulation or on failure. The first two are
    /// skipped because the second, the program's name, may contain any character.
    private static func stat() -> [Substring]? {
        guard Host.virtual == nil else { return nil }
        let descriptor = open("/proc/self/stat", O_RDONLY | O_CLOEXEC)
        guard descriptor >= 0 else { return nil }
        defer { close(descriptor) }
        var buffer: Bytes = Array(repeating: 0, count: 4096)
        let count = read(descriptor, &buffer, buffer.count)
        guard count > 0 else { return nil }
        let text = String(decoding: buffer[..<count], as: UTF8.self)
        guard let end = text.lastIndex(of: ")") else { return nil }
        let fields = text[text.index(after: end)...].split(separator: " ")
        return fields.count > 21 ? fields : nil
    }
}
