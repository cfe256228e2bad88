// The timing and the faults of one block device. It outlives the process that uses it.

import KVBase
import SimulatedHosts

public final class SimulatedDevice {
    /// Of a write and its sync on a healthy device.
    public var latencyMax = Nanoseconds.microseconds(300)
    /// Writes wait for space.
    public var isFull = false
    /// Writes fail with an I/O error.
    public var isBroken = false
    /// A canary: syncs return while the data is still in a volatile cache.
    public var ignoresSyncs = false

    let process: SimulatedProcess
    var random: SeededRandom
    private var slowUntil = Instant.origin
    private var stalledUntil = Instant.origin

    public init(process: SimulatedProcess) {
        self.process = process
        random = process.world.random.fork()
    }

    /// Writes take 0.5 to 3 seconds. Replaces an earlier duration.
    public func slow(for duration: Nanoseconds) { slowUntil = process.world.now + duration }

    /// No write completes. Replaces an earlier duration.
    public func stall(for duration: Nanoseconds) { stalledUntil = process.world.now + duration }

    var isSlow: Bool { process.world.now < slowUntil }
    var isBlocked: Bool { isFull || process.world.now < stalledUntil }

    /// What a write meets at present.
    var error: DatabaseError? {
        if isBroken { return DatabaseError(StorageFault.broken, "simulated I/O error") }
        return isFull ? DatabaseError(StorageFault.full, "simulated lack of disk space") : nil
    }

    func drawLatency() -> Nanoseconds {
        if isSlow { return .milliseconds(500 + random.below(2_500)) }
        return .microseconds(50) + Nanoseconds(random.below(latencyMax.count + 1))
    }
}
