// A value that one thread sets and others wait for.

import KVBase

/// A value that is set once and waited for.
///
/// `@unchecked`: the value is under the monitor.
public final class Latch<Value: Sendable>: @unchecked Sendable {
    private let monitor = Monitor()
    private var value: Value?

    public init() {}

    /// Sets the value and lets the waiters go on. The first value stays.
    public func open(_ value: Value) {
        monitor.locked {
            if self.value == nil { self.value = value }
            monitor.wakeAll()
        }
    }

    public func wait() -> Value {
        monitor.locked {
            while true {
                if let value { return value }
                monitor.wait()
            }
        }
    }

    /// Waits for the value, `time` at most; nil when it did not come.
    public func wait(_ time: Nanoseconds) -> Value? {
        let end = Instant.monotonic + time
        return monitor.locked {
            while value == nil, monitor.wait(until: end) {}
            return value
        }
    }
}
