// Starts a daemon, and later checks whether its PID still belongs to it.

import FoundationEssentials
import Glibc

/// A process that a playground started. Its PID may have been reused since, so the start time and
/// the command line identify it too.
struct DaemonProcess: Codable, Hashable {
    var pid: Int32
    /// The start time of the process, in clock ticks since boot.
    var startTicks: UInt64

    /// POSIX_SPAWN_SETSID, which the headers hide behind a feature macro.
    private static let spawnInNewSession: Int32 = 0x80

    /// Starts `plan`'s program in a session of its own, so that a terminal's Ctrl-C does not reach
    /// it, with its output appended to its log.
    static func spawn(_ plan: DaemonPlan) throws(Failure) -> DaemonProcess {
        var actions = posix_spawn_file_actions_t()
        posix_spawn_file_actions_init(&actions)
        defer { posix_spawn_file_actions_destroy(&actions) }
        posix_spawn_file_actions_addopen(&actions, 0, "/dev/null", O_RDONLY, 0)
        posix_spawn_file_actions_addopen(
            &actions, 1, plan.log, O_WRONLY | O_CREAT | O_APPEND, 0o644)
        posix_spawn_file_actions_adddup2(&actions, 1, 2)
        closeOnExec()

        var attributes = posix_spawnattr_t()
        posix_spawnattr_init(&attributes)
        defer { posix_spawnattr_destroy(&attributes) }
        var none = sigset_t()
        sigemptyset(&none)
        var all = sigset_t()
        sigfillset(&all)
        posix_spawnattr_setsigmask(&attributes, &none)
        posix_spawnattr_setsigdefault(&attributes, &all)
        posix_spawnattr_setflags(
            &attributes,
            Int16(spawnInNewSession | POSIX_SPAWN_SETSIGMASK | POSIX_SPAWN_SETSIGDEF))

        var words = ([plan.binary] + plan.arguments).map {
            strdup($0) as UnsafeMutablePointer<CChar>?
        }
        defer { for word in words { free(word) } }
        words.append(nil)
        // Routers keep their certificate in this directory, which systemd would provide.
        setenv("STATE_DIRECTORY", plan.home, 1)
        var pid: pid_t = 0
        let status = posix_spawn(&pid, plan.binary, &actions, &attributes, words, environ)
        guard status == 0 else {
            throw Failure(
                .failure,
                "cannot start \(plan.name) (\(plan.binary)): \(String(cString: strerror(status)))")
        }
        return DaemonProcess(pid: pid, startTicks: ProcessTable.startTicks(pid) ?? 0)
    }

    /// Sets close-on-exec on all descriptors above 2, so that daemons do not keep files that kvctl inherited.
    private static func closeOnExec() {
        let open = (try? FileManager.default.contentsOfDirectory(atPath: "/proc/self/fd")) ?? []
        for descriptor in open.compactMap({ Int32($0) }) where descriptor > 2 {
            _ = fcntl(descriptor, F_SETFD, FD_CLOEXEC)
        }
    }

    /// Returns whether this process still runs, with the start time and arguments that it had.
    func isRunning(_ plan: DaemonPlan) -> Bool {
        ProcessTable.reap(pid)
        guard let ticks = ProcessTable.startTicks(pid), ticks == startTicks else { return false }
        // The program's path is left out: a rebuilt tree may have been moved. A daemon that starts
        // over in its process has no command line for a moment.
        return ProcessTable.commandLine(pid).map { $0.dropFirst().elementsEqual(plan.arguments) }
            ?? true
    }

    /// Whether the process has died, but some of its threads still hold its files open.
    var isExiting: Bool { ProcessTable.isExiting(pid) }

    /// Sends `signal`. Call `isRunning` just before, since the PID may have been reused.
    func signal(_ signal: Int32) { kill(pid, signal) }
}

/// Reads the state of processes from /proc.
enum ProcessTable {
    /// Returns the start time of a process in clock ticks since boot, or nil if it has ended. A
    /// process holds its files and locks until its last thread ends, so it counts until then.
    static func startTicks(_ pid: Int32) -> UInt64? {
        guard let fields = status(pid) else { return nil }
        return isDead(fields) && !hasFurtherThreads(fields) ? nil : UInt64(fields[19])
    }

    static func isExiting(_ pid: Int32) -> Bool {
        status(pid).map { isDead($0) && hasFurtherThreads($0) } ?? false
    }

    /// Returns the fields of /proc/PID/stat that follow the program's name.
    private static func status(_ pid: Int32) -> [Substring]? {
        guard let bytes = read("/proc/\(pid)/stat") else { return nil }
        // The program's name is in parentheses, and may contain any character.
        let text = String(decoding: bytes, as: UTF8.self)
        guard let close = text.lastIndex(of: ")") else { return nil }
        let fields = text[text.index(after: close)...].split(separator: " ")
        return fields.count > 19 ? fields : nil
    }

    private static func isDead(_ status: [Substring]) -> Bool { ["Z", "X"].contains(status[0]) }
    private static func hasFurtherThreads(_ status: [Substring]) -> Bool {
        (Int(status[17]) ?? 0) > 1
    }

    static func commandLine(_ pid: Int32) -> [String]? {
        guard let bytes = read("/proc/\(pid)/cmdline"), !bytes.isEmpty else { return nil }
        return bytes.dropLast().split(separator: 0, omittingEmptySubsequences: false)
            .map { String(decoding: $0, as: UTF8.self) }
    }

    /// Reaps a child that has died, so that it leaves no zombie. Other processes are not affected.
    static func reap(_ pid: Int32) { waitpid(pid, nil, WNOHANG) }

    private static func read(_ path: String) -> [UInt8]? {
        try? Terminal.read(path, bytesMax: .max, tooLong: Failure(.failure, ""))
    }
}
