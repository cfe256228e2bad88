// Samples the keys of a node's busiest shards.

import KVBase
import ShardCore

/// Samples the requested keys of at most `LoadReport.shardsMax` shards, with one reservoir per shard for the current
/// window and one for the previous window.
struct KeySampler: Sendable {
    /// On average one small request in this many is sampled. The distances are random, so periodic patterns cannot bias
    /// it.
    static let interval: UInt64 = 16
    private static let evaluationsPerReport = 8

    private var samples: [ShardID: KeySamples] = [:]
    private var generator: SeededRandom
    private var untilSample: UInt64 = 1
    private var sampleNumber: UInt64 = 0
    /// The number of samples that were left out because the key is too long.
    private(set) var keysSkipped: UInt64 = 0

    init(seed: UInt64) { generator = SeededRandom(seed: seed) }

    private var isFull: Bool { samples.count >= LoadReport.shardsMax }

    /// Advances the sampler by a request that costs as much as `weight` small requests, and returns how many times to
    /// sample its key, which is usually 0.
    @inline(__always) mutating func samplesDue(after weight: UInt64) -> Int {
        var due = 0
        while untilSample <= weight {
            // The mean of these distances is the interval.
            untilSample += 1 + generator.below(2 * Self.interval - 1)
            due += 1
        }
        untilSample -= weight
        return due
    }

    mutating func randomIndex(below count: Int) -> Int { Int(generator.below(UInt64(count))) }

    mutating func sample(_ routedKey: UnsafeRawBufferPointer, of shard: ShardID) {
        guard routedKey.count <= ShardLoad.sampledKeyBytesMax else {
            keysSkipped += 1
            return
        }
        guard !isFull || samples.keys.contains(shard) else { return }
        sampleNumber += 1
        samples[shard, default: KeySamples()].recent.offer(
            routedKey, number: sampleNumber, &generator)
    }

    /// Moves the shard's samples at or above `key` to the new shard `right`. Returns the fraction `above / all` of the
    /// load that they represent, or 1/2 if there are too few samples.
    mutating func split(_ shard: ShardID, at key: Bytes, into right: ShardID) -> (
        above: UInt64, all: UInt64
    ) {
        guard let known = samples[shard] else { return (1, 2) }
        let above = samples[shard]?.split(at: key)
        if !isFull { samples[right] = above }
        guard known.count >= KeySamples.samplesMin else { return (1, 2) }
        let share = known.share(below: key, part: 1, whole: 1)
        return (share.all - share.below, share.all)
    }

    mutating func forget(_ shard: ShardID) { samples[shard] = nil }

    /// Starts a new window. Keeps or creates reservoirs for `shards`, and drops the samples of all other shards.
    mutating func turn(keeping shards: [ShardID]) {
        let previous = exchange(&samples, with: [:])
        for shard in shards {
            samples[shard] = previous[shard] ?? KeySamples()
            samples[shard]?.turn()
        }
    }

    /// Recomputes the key statistics of the few shards whose results are oldest. Ties go to the earlier in `shards`.
    mutating func evaluate(_ shards: [OwnedShard], in window: RateWindow, now: Instant) {
        let sampled = shards.compactMap { owned -> (age: Nanoseconds, owned: OwnedShard)? in
            guard let known = samples[owned.shard.id], known.needsEvaluation else { return nil }
            return (now - known.figuredAt, owned)
        }
        let due = sampled.enumerated().sorted {
            $0.element.age == $1.element.age
                ? $0.offset < $1.offset : $0.element.age > $1.element.age
        }
        let millisecond: UInt64 = 1_000_000
        let part = window.overlap(at: now).count / millisecond
        let whole = max(1, window.previousLength.count / millisecond)
        for (rank, entry) in due.prefix(Self.evaluationsPerReport) {
            let parts = rank < LoadReport.fineSpreadsMax ? KeySpread.fineParts : KeySpread.parts
            samples[entry.owned.shard.id]?.figure(
                entry.owned, part: part, whole: whole, spreadParts: parts, now: now)
        }
    }

    func figures(of shard: Shard) -> KeyFigures {
        guard let known = samples[shard.id], known.epoch == shard.epoch else { return KeyFigures() }
        return known.figures
    }
}
