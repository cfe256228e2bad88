// Measures how close the process is to running out of memory, for telemetry and metrics, and returns
// free memory to the system.

import EventLoop
import KVBase
import Metrics
import Synchronization
import SystemdSupport
import TelemetryCore
import Threads

/// Reads memory usage on a thread of its own, because the kernel's statistics are slow to read
/// exactly when memory is short.
public final class MemoryWatch: Sendable {
    /// The instance for this process. Only `DaemonContext` starts it, so `state` stays nil in a simulated daemon.
    public static let process = MemoryWatch()

    /// How often the thread checks whether the heap has grown. A program can allocate 100 MiB in this time.
    private static let growthInterval = Nanoseconds.milliseconds(100)

    /// How many of the next measurements are preceded by a trim of the heap.
    private let trimsDue = Mutex(0)
    private let latest = Mutex<(state: MemoryState?, startedAt: Instant)>((nil, .origin))
    /// The marker file that detects out-of-memory kills; nil without a state directory, and after
    /// the stop.
    private let marker = Mutex<KillMarker?>(nil)
    private let stopped = Latch<Void>()

    public var state: MemoryState? { latest.withLock { $0.state } }

    /// The time since the daemon became ready.
    public var uptime: Nanoseconds { EventLoop.monotonicNow() - latest.withLock { $0.startedAt } }

    /// Has free memory returned to the system. Call it when much memory is no longer needed. It trims twice, because
    /// large buffers are freed in steps or on other threads.
    public func trimSoon() { trimsDue.withLock { $0 = 2 } }

    func register(in metrics: MetricsRegistry) {
        metrics.gauge(
            "kv_memory_used_bytes",
            "Memory that the kernel cannot reclaim in the fullest control group around the process, or in its machine."
        ) { [self] in state.map { Double($0.usage.used) } }
        metrics.gauge("kv_memory_limit_bytes", "The memory limit of that control group or machine.")
        {
            [self] in state.map { Double($0.usage.limit) }
        }
        metrics.gauge(
            "kv_oom_killed", "1 if the kernel killed the previous process for lack of memory."
        ) { [self] in state.map { $0.followsKill ? 1 : 0 } }
    }

    /// Checks whether the previous process was killed for lack of memory, and starts the thread that measures memory
    /// usage. Call it once the daemon owns the directory of `markerPath`. The previous marker file is untouched until
    /// then, so a kill is still reported after failed starts.
    func start(markerPath: String?, log: ComponentLog) {
        let group = ControlGroup.own
        var own = markerPath.map {
            KillMarker(path: $0, counters: group.killCounters + ["/proc/vmstat"])
        }
        let followsKill = own?.showsKill() ?? false
        if followsKill { log.warning("the previous process was killed for lack of memory") }
        own?.update()
        marker.withLock { $0 = own }
        latest.withLock { $0.startedAt = EventLoop.monotonicNow() }
        measure(group, followsKill: followsKill)
        do throws(DatabaseError) {
            _ = try NamedThread(name: "memory") { [self] in
                var heap = HeapTrimmer(memoryBytes: ProcessLimits.memoryBytes())
                var measuredAt = EventLoop.monotonicNow()
                while stopped.wait(Self.growthInterval) == nil {
                    heap.trimIfGrown()
                    let now = EventLoop.monotonicNow()
                    guard now - measuredAt >= TelemetryReport.interval else { continue }
                    measuredAt = now
                    if takeTrim() { heap.trim() }
                    measure(group, followsKill: followsKill)
                    marker.withLock { $0?.update() }
                }
            }
        } catch {
            log.error("cannot start the memory thread: \(error.message)")
        }
    }

    func stop() {
        stopped.open(())
        marker.withLock { $0.take()?.remove() }
    }

    private func takeTrim() -> Bool {
        trimsDue.withLock { due in
            defer { due = max(0, due - 1) }
            return due > 0
        }
    }

    private func measure(_ group: ControlGroup, followsKill: Bool) {
        let machineBytes = ProcessLimits.machineMemoryBytes
        // Without control groups, only the process's own share is known.
        let usage =
            group.memoryUsage(machineBytes: machineBytes)
            ?? ProcessMetrics.residentBytes().map {
                ResourceUsage(used: UInt64($0), limit: machineBytes)
            }
        guard let usage else { return }
        latest.withLock { $0.state = MemoryState(usage: usage, followsKill: followsKill) }
    }
}
