// Measures the CPU time of the event loop, and the time in which the process does not get to run.

import Glibc
import KVBase
import NodeCore
import ShardCore
import Synchronization
import Threads

protocol VitalsSource {
    /// Call this and `take` on the loop's thread.
    func start() throws(DatabaseError)
    /// The figures since the previous call.
    func take() -> NodeVitals
    func close()
}

/// Stalls are measured by a thread that only sleeps. The event loop is also late when it has much to do, which is
/// no fault of the node.
final class VitalsProbe: VitalsSource, Sendable {
    private let meter = Mutex(VitalsMeter(cpuTime: VitalsProbe.threadCPUTime, now: .monotonic))
    private let closed = Latch<Void>()

    func start() throws(DatabaseError) {
        _ = take()
        _ = try NamedThread(name: "stall-probe") { [self] in
            repeat {
                meter.withLock { $0.noteWakeUp(at: .monotonic) }
            } while closed.wait(VitalsMeter.sleepTime) == nil
        }
    }

    func take() -> NodeVitals {
        meter.withLock { $0.sample(cpuTime: Self.threadCPUTime, now: .monotonic) }
    }

    func close() { closed.open(()) }

    private static var threadCPUTime: Nanoseconds {
        var time = timespec()
        clock_gettime(CLOCK_THREAD_CPUTIME_ID, &time)
        return Nanoseconds(UInt64(time.tv_sec) * 1_000_000_000 + UInt64(time.tv_nsec))
    }
}
