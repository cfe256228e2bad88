// Lets long background computations give way to threads that serve clients.

import Glibc
import KVBase

/// Yields the CPU about once a millisecond. A nice level counts only within a cgroup or session, so a thread of another
/// daemon could otherwise wait for the kernel's next tick, typically 4 ms, at each hop of a request.
public struct CPUYield {
    private static let interval = Nanoseconds.milliseconds(1)
    private static let bytesPerClockCheck = 32 << 10

    private var uncheckedBytes = 0
    private var due = Instant.monotonic + CPUYield.interval

    public init() {}

    public mutating func didProcess(bytes: Int) {
        uncheckedBytes += bytes
        guard uncheckedBytes >= Self.bytesPerClockCheck else { return }
        uncheckedBytes = 0
        guard Instant.monotonic >= due else { return }
        sched_yield()
        due = Instant.monotonic + Self.interval
    }
}
