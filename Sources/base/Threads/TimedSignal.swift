// A wake-up call for a thread that also wakes by itself.

import KVBase

/// One thread waits, others wake it; wake-ups before a wait count as one.
///
/// `@unchecked`: the mark is under the monitor.
public final class TimedSignal: @unchecked Sendable {
    private let monitor = Monitor()
    private var isSet = false

    public init() {}

    /// Wakes the thread that waits, or the next one that would.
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
