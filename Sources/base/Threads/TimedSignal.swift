// A wake-up call for a thread that also wakes by itself.

import KVBase

/// A signal on which one thread waits with a timeout. Several signals before a wait count as one.
///
/// `@unchecked`: the monitor guards the flag.
public final class TimedSignal: @unchecked Sendable {
    private let monitor = Monitor()
    private var isSet = false

    public init() {}

    /// Wakes the waiting thread, or makes the next wait return at once.
    public func signal() {
        monitor.locked {
            isSet = true
            monitor.wakeOne()
        }
    }

    /// Waits at most `time` for a signal, and consumes it. Returns whether there was one.
    @discardableResult
    public func wait(_ time: Nanoseconds) -> Bool {
        let end = Instant.monotonic + time
        return monitor.locked {
            while !isSet, monitor.wait(until: end) {}
            defer { isSet = false }
            return isSet
        }
    }
}
