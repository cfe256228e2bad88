// Measures the CPU time of the event loop, and the time in which the process does not get to run.

import Daemon
import Glibc
import KVBase
import NodeCore
import ShardCore
import Synchronization
import Threads

protocol VitalsSource {
    /// Reads the CPU time of the calling thread, which costs a system call.
    var threadClock: @Sendable () -> Nanoseconds { get }
    var processTime: Nanoseconds { get }
    /// The total time in which the event loop was ready to run but had no processor.
    var loopWait: Nanoseconds { get }
    /// The CPU quota in thousandths of a core, as of the last `take`.
    var cpuQuota: UInt64? { get }
    /// Starts measuring. Call this and `take` on the event loop's thread.
    func start() throws(DatabaseError)
    /// Returns the CPU use and process stalls measured since the previous call.
    func take() -> NodeVitals
    func close()
}

/// Measures CPU time and process stalls. Stalls are detected by a thread that only sleeps, because the event loop is
/// also late when it is merely busy.
final class VitalsProbe: VitalsSource, Sendable {
    private let meter = Mutex(VitalsMeter(cpuTime: VitalsProbe.threadCPUTime, now: .monotonic))
    /// The reader for the event loop's thread, from `start` on.
    private let supply = Mutex<CPUSupply?>(nil)
    private let quotaLimit = Mutex<UInt64?>(nil)
    private let closed = Latch<Void>()

    var threadClock: @Sendable () -> Nanoseconds { { Self.threadCPUTime } }
    var processTime: Nanoseconds { Self.read(CLOCK_PROCESS_CPUTIME_ID) }
    var loopWait: Nanoseconds { supply.withLock { $0 }?.runQueueWait() ?? .zero }
    var cpuQuota: UInt64? { quotaLimit.withLock { $0 } }

    func start() throws(DatabaseError) {
        supply.withLock { $0 = CPUSupply() }
        _ = take()
        _ = try NamedThread(name: "stall-probe") { [self] in
            repeat {
                meter.withLock { $0.recordWakeUp(at: .monotonic) }
            } while closed.wait(VitalsMeter.sleepTime) == nil
        }
    }

    func take() -> NodeVitals {
        // The totals must cover the same window as the CPU times, so they are read here. The files are in memory.
        let quota = CPUSupply.quota()
        quotaLimit.withLock { $0 = quota?.limit }
        let denial = VitalsMeter.Denial(waiting: loopWait, throttled: quota?.exhaustedTime ?? .zero)
        return meter.withLock {
            $0.sample(
                cpuTime: Self.threadCPUTime, processTime: processTime, quota: quota?.limit,
                denial: denial, now: .monotonic)
        }
    }

    func close() { closed.open(()) }

    private static var threadCPUTime: Nanoseconds { read(CLOCK_THREAD_CPUTIME_ID) }

    private static func read(_ clock: clockid_t) -> Nanoseconds {
        var time = timespec()
        clock_gettime(clock, &time)
        return Nanoseconds(UInt64(time.tv_sec) * 1_000_000_000 + UInt64(time.tv_nsec))
    }
}
