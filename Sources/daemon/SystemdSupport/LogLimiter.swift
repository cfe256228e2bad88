import Glibc
import KVBase
import Synchronization
import Threads

/// Rate-limits log messages: it lets `burst` messages of each call site through in ten seconds, and
/// counts the rest. It is thread-safe.
final class LogLimiter: Sendable {
    enum Verdict: Equatable {
        case write
        /// Write the message, and report that `leftOut` earlier ones were dropped.
        case writeAfter(leftOut: UInt64)
        /// Drop the message, and log that suppression has begun, because it is the first to exceed `burst` in this
        /// window.
        case leaveOutFirst
        case leaveOut
    }

    /// The source file and line of a logging call. There are only as many as the program has such calls, so tracking
    /// them needs no limit.
    struct Site: Hashable, Sendable {
        let file: UInt
        let line: UInt
    }

    private struct Window: Sendable {
        var began: Instant
        var count = 0
        var leftOut: UInt64 = 0
    }

    static let windowLength = Nanoseconds.seconds(10)

    private let windows = Mutex<[Site: Window]>([:])

    /// Decides whether a message from `site` is written. A `burst` of 0 lets everything through.
    func judge(_ site: Site, burst: Int, now: Instant) -> Verdict {
        guard burst > 0 else { return .write }
        return windows.withLock { windows in
            var window = windows[site] ?? Window(began: now)
            defer { windows[site] = window }
            var leftOut: UInt64 = 0
            if now - window.began >= Self.windowLength {
                leftOut = window.leftOut
                window = Window(began: now)
            }
            window.count += 1
            guard window.count > burst else {
                return leftOut > 0 ? .writeAfter(leftOut: leftOut) : .write
            }
            window.leftOut += 1
            return window.leftOut == 1 ? .leaveOutFirst : .leaveOut
        }
    }

    static func now() -> Instant { Instant(systemClock: CLOCK_MONOTONIC_COARSE) }
}
