// What a service tells systemd, and what it is handed: sd_notify(3), sd_listen_fds(3),
// sd_watchdog_enabled(3).

import CSystemd
import Glibc
import KVBase
import Threads

/// The thread-safe interface to systemd. Calls do nothing if systemd did not start the process.
public enum ServiceManager {
    private static let environment = ServiceEnvironment.take()

    /// Reads systemd's environment variables and removes them, so that child processes neither send notifications for
    /// the service nor take its sockets. Call it before any other thread exists.
    public static func adopt() { _ = environment }

    /// Restores the environment that `adopt` removed, except for sockets, before a re-execution.
    public static func restoreEnvironment() {
        if let path = environment.socketPath { setenv("NOTIFY_SOCKET", path, 1) }
        if let interval = environment.watchdogInterval {
            setenv("WATCHDOG_PID", String(getpid()), 1)
            setenv("WATCHDOG_USEC", String(interval.count / 1_000), 1)
        }
    }

    /// Whether systemd has passed this process a notification socket (`NOTIFY_SOCKET`).
    public static var isPresent: Bool { environment.socket != nil }

    /// Reports that startup or a reload is over.
    public static func ready(status: String) { notify("READY=1\nSTATUS=\(line(status))") }

    /// Sets the line that `systemctl status` shows.
    public static func status(_ status: String) { notify("STATUS=\(line(status))") }

    /// Reports that the settings are being read again, until `ready` is called.
    public static func reloading() {
        let microseconds = Instant(systemClock: CLOCK_MONOTONIC).nanoseconds / 1_000
        notify("RELOADING=1\nMONOTONIC_USEC=\(microseconds)")
    }

    public static func stopping(status: String) { notify("STOPPING=1\nSTATUS=\(line(status))") }

    /// Asks systemd to allow `time` more, from now, for the start or stop in progress. Call it only after progress, or
    /// a hang would go unnoticed.
    public static func extendTimeout(_ time: Nanoseconds) {
        notify("EXTEND_TIMEOUT_USEC=\(time.count / 1_000)")
    }

    public static func watchdogPing() { notify("WATCHDOG=1") }

    /// Makes systemd end the service at once, as if it had missed its watchdog ping.
    public static func watchdogTrigger() { notify("WATCHDOG=trigger") }

    /// The time within which systemd expects a watchdog ping; nil if it expects none from this
    /// process.
    public static var watchdogInterval: Nanoseconds? { environment.watchdogInterval }

    /// A listening socket that systemd opened for this process.
    public struct ListeningSocket: Sendable {
        public let descriptor: Int32
        /// The `FileDescriptorName=` of the socket unit.
        public let name: String
    }

    /// The sockets passed by systemd, if any. The caller takes ownership.
    public static var listeningSockets: [ListeningSocket] { environment.sockets }

    private static func notify(_ state: String) { environment.socket?.send(state) }

    private static func line(_ text: String) -> String {
        String(text.map { $0.isNewline ? " " : $0 })
    }
}

/// The values that systemd passed in the environment.
struct ServiceEnvironment: Sendable {
    var socket: NotifySocket?
    var socketPath: String?
    var watchdogInterval: Nanoseconds?
    var sockets: [ServiceManager.ListeningSocket] = []

    /// Reads systemd's variables for notifications, the watchdog and sockets, and removes them from the environment.
    static func take() -> ServiceEnvironment {
        var environment = ServiceEnvironment()
        var microseconds: UInt64 = 0
        // Only if WATCHDOG_PID names this process.
        if sd_watchdog_enabled(1, &microseconds) > 0 {
            environment.watchdogInterval = .microseconds(microseconds)
        }
        environment.sockets = adoptSockets()
        if let path = getenv("NOTIFY_SOCKET") {
            let path = String(cString: path)
            environment.socketPath = path
            environment.socket = NotifySocket(path: path)
            unsetenv("NOTIFY_SOCKET")
        }
        return environment
    }

    private static func adoptSockets() -> [ServiceManager.ListeningSocket] {
        var names: UnsafeMutablePointer<UnsafeMutablePointer<CChar>?>?
        // Only if LISTEN_PID names this process; sets close-on-exec.
        let count = sd_listen_fds_with_names(1, &names)
        guard count > 0 else { return [] }
        defer { free(names) }
        return (0..<Int(count)).map { index in
            let name = names?[index].map { String(cString: $0) } ?? ""
            free(names?[index])
            // SD_LISTEN_FDS_START
            return ServiceManager.ListeningSocket(descriptor: 3 + Int32(index), name: name)
        }
    }
}
