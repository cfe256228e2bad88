import KVBase
import ShardCore

/// Measures stalls of the process by adding up how much a sleeping thread oversleeps.
public struct VitalsMeter: Sendable {
    /// How long the measuring thread sleeps, well below a CPU quota's 100 ms period. This much of a stall can go
    /// unnoticed.
    public static let sleepTime = Nanoseconds.milliseconds(25)
    /// Ordinary scheduling latency, which is no stall.
    private static let tolerance = Nanoseconds.milliseconds(5)

    private var windowStart: Instant
    private var cpuTimeAtStart: Nanoseconds
    private var processTimeAtStart = Nanoseconds.zero
    private var stalled = Nanoseconds.zero
    /// Time after this counts as stalled, until the next wake-up.
    private var overdueAt = Instant.distantFuture

    public init(cpuTime: Nanoseconds, now: Instant) {
        windowStart = now
        cpuTimeAtStart = cpuTime
    }

    /// The thread runs, and is about to sleep for `sleepTime`.
    public mutating func recordWakeUp(at now: Instant) {
        stalled = stalled + (now - overdueAt)
        overdueAt = now + Self.sleepTime + Self.tolerance
    }

    /// Ends the window. `cpuTime`, of the event loop, and `processTime` are cumulative. `quota` is in thousandths of a core.
    public mutating func sample(
        cpuTime: Nanoseconds, processTime: Nanoseconds = .zero, quota: UInt64? = nil, now: Instant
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
        (windowStart, cpuTimeAtStart, stalled) = (now, cpuTime, .zero)
        overdueAt = max(overdueAt, now)
        return vitals
    }
}
