import KVBase

/// A value that one thread sets once and others wait for.
///
/// `@unchecked`: the monitor guards the value.
public final class Latch<Value: Sendable>: @unchecked Sendable {
    private let monitor = Monitor()
    private var value: Value?

    public init() {}

    /// Sets the value and wakes the waiting threads. Only the first value is kept.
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

    /// Waits up to `time` for the value, and returns nil on a timeout.
    public func wait(_ time: Nanoseconds) -> Value? {
        let end = Instant.monotonic + time
        return monitor.locked {
            while value == nil, monitor.wait(until: end) {}
            return value
        }
    }
}
