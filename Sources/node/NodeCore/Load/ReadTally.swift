// Counts one group's reads outside the event loop's `LoadMeter`, to which they are added later.

import KVBase
import ShardCore

public struct ReadTally: Sendable {
    /// Consecutive reads of the same shard.
    public struct Run: Sendable {
        let shard: ShardID
        public let table: TableID
        public fileprivate(set) var count = 0
        /// The bytes of keys and values in the requests. `sentBytes` counts the records in the responses.
        public fileprivate(set) var receivedBytes = 0
        public fileprivate(set) var sentBytes = 0
    }

    public private(set) var runs: [Run] = []
    /// The sampled keys, as many as `LoadMeter.count` would have drawn.
    private(set) var samples: [(shard: ShardID, routedKey: Bytes)] = []

    public init() {}

    public mutating func add(
        _ shard: Shard, _ routedKey: UnsafeRawBufferPointer, received: Int, sent: Int,
        _ generator: inout SeededRandom
    ) {
        if runs.last?.shard != shard.id { runs.append(Run(shard: shard.id, table: shard.table)) }
        let last = runs.count - 1
        runs[last].count += 1
        runs[last].receivedBytes += received
        runs[last].sentBytes += sent
        let weight = 1 + LoadMeter.weight(ofBytes: sent, isWrite: false)
        let interval = KeySampler.interval
        for _ in stride(from: generator.below(interval), to: weight, by: Int(interval)) {
            samples.append((shard.id, Bytes(routedKey)))
        }
    }
}
