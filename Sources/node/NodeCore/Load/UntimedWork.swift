// The CPU time of a node that is due to requests, but that no request was timed for.

import KVBase
import ShardCore

/// Subtracts timed work, and what the process uses when idle, from the process's CPU time.
public struct UntimedWork: Sendable {
    /// A reading of cumulative counters.
    public struct Reading: Sendable {
        public var cpuTime: Nanoseconds
        /// The time and weight of the requests that this node admitted.
        public var requests: NodeTime
        /// The number of applied entries, including those of groups that this node follows.
        public var appliedEntries: UInt64

        public init(cpuTime: Nanoseconds, requests: NodeTime, appliedEntries: UInt64) {
            self.cpuTime = cpuTime
            self.requests = requests
            self.appliedEntries = appliedEntries
        }
    }

    /// The most CPU nanoseconds per second that count as idle use. More is background work, such as a copy or log
    /// recovery.
    private static let idleRateMax: UInt64 = 50_000_000

    private var last: (reading: Reading, at: Instant)?
    /// The CPU time that the idle process uses, in nanoseconds per second.
    private var idleRate: UInt64?

    public init() {}

    /// Returns the untimed CPU time and the weight of the requests since the previous reading, in nanoseconds.
    public mutating func advance(_ reading: Reading, now: Instant) -> (
        cpuTime: UInt64, weight: UInt64
    ) {
        defer { last = (reading, now) }
        guard let (earlier, since) = last, now > since else { return (0, 0) }
        let (used, requests) = (
            reading.cpuTime - earlier.cpuTime, reading.requests - earlier.requests
        )
        let milliseconds = max(1, (now - since).count / 1_000_000)
        if requests == NodeTime(), reading.appliedEntries == earlier.appliedEntries {
            let rate = used.count / milliseconds * 1_000
            if rate <= Self.idleRateMax { idleRate = (3 * (idleRate ?? rate) + rate) / 4 }
            return (0, 0)
        }
        let untimed = used - Nanoseconds(requests.timed + (idleRate ?? 0) * milliseconds / 1_000)
        return (untimed.count, requests.weight)
    }
}
