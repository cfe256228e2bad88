// Runs a seed in a child process, so that a trap or an endless loop is an ordinary failure.

import FoundationEssentials
import Glibc

/// Only for single-threaded programs.
public enum ForkedRun {
    /// Far above what a run needs, even without optimization.
    private static func cpuSecondsMax(_ options: ClusterOptions) -> UInt {
        300 + 5 * UInt(options.seconds)
    }

    public static func run(_ options: ClusterOptions, trace: ((String) -> Void)? = nil)
        -> ClusterReport
    {
        // An interrupt ends the child at once, and this process after it has removed the directory.
        var (interrupts, previousMask) = (sigset_t(), sigset_t())
        for signal in [SIGINT, SIGTERM, SIGHUP] { sigaddset(&interrupts, signal) }
        sigprocmask(SIG_BLOCK, &interrupts, &previousMask)
        defer { sigprocmask(SIG_SETMASK, &previousMask, nil) }
        let directory = ScratchDirectory()
        defer { directory.remove() }
        let file = URL(filePath: directory.path + "/report.json")
        // The child would print buffered output a second time.
        fflush(nil)
        let child = fork()
        if child == 0 {
            sigprocmask(SIG_SETMASK, &previousMask, nil)
            var limit = rlimit(
                rlim_cur: cpuSecondsMax(options), rlim_max: cpuSecondsMax(options) + 1)
            setrlimit(__rlimit_resource_t(RLIMIT_CPU.rawValue), &limit)
            let report = SeededRun.run(options, in: directory, trace: trace)
            _exit((try? JSONEncoder().encode(report).write(to: file)) == nil ? 1 : 0)
        }
        guard child > 0 else { fatalError("cannot start a process: errno \(errno)") }
        var status: Int32 = 0
        while waitpid(child, &status, 0) < 0, errno == EINTR {}
        if let report = try? JSONDecoder().decode(ClusterReport.self, from: Data(contentsOf: file))
        {
            return report
        }
        let signal = status & 0x7F
        let cause = signal == 0 ? "exit status \(status >> 8)" : String(cString: strsignal(signal))
        return ClusterReport(
            options: options,
            failure: ClusterFailure(rule: .crash, text: "the process ended: \(cause)", time: 0))
    }
}
