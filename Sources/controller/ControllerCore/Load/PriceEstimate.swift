import KVBase
import ShardCore

/// Estimates the CPU cost of requests. It sums over all nodes, because followers spend CPU time on
/// requests that only the leader counts.
struct PriceEstimate: Sendable {
    /// The time constant with which older reports fade.
    private static let memory = Nanoseconds.seconds(20)

    /// The decaying sum of the CPU time, in nanoseconds, of the requests that nodes do not time individually.
    private var cpuTime: UInt64 = 0
    private var weight: UInt64 = 0
    private var updatedAt = Instant.origin

    var price: RequestPrice { RequestPrice(cpuTime: cpuTime, weight: weight, over: Self.memory) }

    /// Converts a load to the number of small reads per second that would cost a leader as much CPU time.
    func smallReads(costing cost: LoadCost) -> UInt64 {
        let nominal = UInt64(LoadCost(reads: 1, writes: 0).leader)
        return UInt64(cost.leader) * 1_000 / (nominal * price.permille)
    }

    mutating func add(_ timings: LoadTimings, now: Instant) {
        let kept = (Self.memory - (now - updatedAt)).count
        cpuTime = cpuTime.share(kept, of: Self.memory.count) + UInt64(timings.untimed) * 1_000
        weight = weight.share(kept, of: Self.memory.count) + UInt64(timings.weight) * 1_000
        updatedAt = now
    }
}
