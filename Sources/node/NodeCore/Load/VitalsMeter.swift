import KVBase
import ShardCore

/// Turns the kernel's totals of CPU time into shares of a window, and measures stalls of the process by adding up how
/// much a sleeping thread oversleeps.
public struct VitalsMeter: Sendable {
    /// The total times in which the node was denied CPU.
    public struct Denial: Sendable {
        /// The time that the event loop has waited for a processor.
        public var waiting: Nanoseconds
        /// The length of the periods in which a CPU quota ran out.
        public var throttled: Nanoseconds

        public init(waiting: Nanoseconds, throttled: Nanoseconds) {
            self.waiting = waiting
            self.throttled = throttled
        }
    }

    /// How long the measuring thread sleeps, well below a CPU quota's 100 ms period. This much of a stall can go
    /// unnoticed.
    public static let sleepTime = Nanoseconds.milliseconds(25)
    /// Ordinary scheduling latency, which is no stall.
    private static let tolerance = Nanoseconds.milliseconds(5)

    private var windowStart: Instant
    private var cpuTimeAtStart: Nanoseconds
    private var processTimeAtStart = Nanoseconds.zero
    private var stalled = Nanoseconds.zero
    /// Nil until the first reading, whose totals may be older than the process.
    private var denialAtStart: Denial?
    /// When the measuring thread should have woken up. The time from then until it wakes counts as a stall.
    private var overdueAt = Instant.distantFuture

    public init(cpuTime: Nanoseconds, now: Instant) {
        windowStart = now
        cpuTimeAtStart = cpuTime
    }

    /// Records that the measuring thread has woken up and is about to sleep for `sleepTime`. Any time that it overslept
    /// counts as a stall.
    public mutating func recordWakeUp(at now: Instant) {
        stalled = stalled + (now - overdueAt)
        overdueAt = now + Self.sleepTime + Self.tolerance
    }

    /// Returns the CPU use and stall time since the last call, and starts a new window. `cpuTime` and `processTime` are
    /// the cumulative CPU times of the event loop and of the process. `quota` is the CPU quota in thousandths of a
    /// core.
    public mutating func sample(
        cpuTime: Nanoseconds, processTime: Nanoseconds = .zero, quota: UInt64? = nil,
        denial: Denial? = nil, now: Instant
    ) -> NodeVitals {
        let window = now - windowStart
        func permille(_ time: Nanoseconds) -> UInt32 {
            UInt32(UInt64(1_000).share(min(time, window).count, of: max(1, window.count)))
        }
        // After a stall the caller may run before the sleeping thread does.
        var vitals = NodeVitals(
            window: window, cpu: permille(cpuTime - cpuTimeAtStart),
            stalled: permille(stalled + (now - overdueAt)))
        let used = processTime - exchange(&processTimeAtStart, with: processTime)
        if let quota = quota.map({ max(1, $0) }) {
            vitals.cpuLimit = UInt32(min(quota, 1_000))
            vitals.quotaUse = permille(Nanoseconds(used.count / quota * 1_000))
        }
        if let before = exchange(&denialAtStart, with: denial), let denial {
            // A total drops when a quota is removed.
            vitals.waiting = permille(max(denial.waiting, before.waiting) - before.waiting)
            vitals.throttled = permille(max(denial.throttled, before.throttled) - before.throttled)
        }
        (windowStart, cpuTimeAtStart, stalled) = (now, cpuTime, .zero)
        overdueAt = max(overdueAt, now)
        return vitals
    }
}
