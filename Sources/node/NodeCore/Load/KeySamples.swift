// Which keys of one shard are asked for: a bounded sample, and what it says of the load.

import KVBase
import ShardCore

/// Describes how a shard's load is distributed over its keys.
public struct KeyFigures: Hashable, Sendable {
    /// The key that halves the load (`ShardLoad.median`).
    public var median: Bytes?
    /// The key with the most load (`ShardLoad.hottest`).
    public var hottest: Bytes?
    public var hottestPercent: UInt8 = 0
    public var spread = KeySpread()

    public init() {}
}

/// A uniform sample of the keys offered in one window.
///
/// Source: algorithm R of Vitter, "Random sampling with a reservoir", ACM TOMS 11(1), 1985.
struct KeyReservoir: Sendable {
    struct Sample: Sendable {
        var key: Bytes
        /// The sample's position in the order of arrival.
        var number: UInt64
    }

    static let samplesMax = 128

    private(set) var samples: [Sample] = []
    /// The number of keys that were offered to the reservoir, which the samples represent.
    private(set) var offered: UInt64 = 0

    mutating func offer(
        _ key: UnsafeRawBufferPointer, number: UInt64, _ generator: inout SeededRandom
    ) {
        offered += 1
        if samples.count < Self.samplesMax {
            samples.append(Sample(key: Bytes(key), number: number))
            return
        }
        let index = generator.below(offered)
        if index < UInt64(Self.samplesMax) {
            samples[Int(index)] = Sample(key: Bytes(key), number: number)
        }
    }

    /// Removes the samples at or above `key`, and returns them as a new reservoir. `offered` is divided between the two
    /// in proportion to their samples.
    mutating func split(at key: Bytes) -> KeyReservoir {
        var upper = KeyReservoir()
        upper.samples = samples.filter { compareBytes($0.key, key) >= 0 }
        guard !samples.isEmpty else { return upper }
        upper.offered = offered * UInt64(upper.samples.count) / UInt64(samples.count)
        offered -= upper.offered
        samples.removeAll { compareBytes($0.key, key) >= 0 }
        return upper
    }
}

/// The key samples of one shard in the current and the previous window.
struct KeySamples: Sendable {
    /// With fewer samples, no median or hottest key is reported.
    static let samplesMin = 64
    /// A median must leave at least 1 / `sideShare` of the load on either side. Otherwise one key has most of the load.
    private static let sideShare: UInt64 = 4
    /// The hottest key is reported only if it has at least this percentage of the load.
    private static let hottestPercentMin: UInt64 = 10

    var recent = KeyReservoir()
    var previous = KeyReservoir()
    /// The statistics that `figure` last computed. `epoch` and `figuredAt` are the shard's epoch and the time of that
    /// call.
    private(set) var figures = KeyFigures()
    private(set) var epoch = Epoch.none
    private(set) var figuredAt = Instant.origin

    private struct Weighted {
        var key: Bytes
        var number: UInt64
        var weight: UInt64
    }

    var count: Int { recent.samples.count + previous.samples.count }

    /// Whether the figures should be computed again: there are enough samples, or an earlier result may be outdated.
    var needsEvaluation: Bool { count >= Self.samplesMin || figures != KeyFigures() }

    /// Starts a new window.
    mutating func turn() {
        previous = recent
        recent = KeyReservoir()
    }

    mutating func split(at key: Bytes) -> KeySamples {
        var upper = KeySamples()
        upper.recent = recent.split(at: key)
        upper.previous = previous.split(at: key)
        figures = KeyFigures()
        figuredAt = .origin
        return upper
    }

    /// The weight of the samples below `key`, and of all. The previous window counts with the fraction `part / whole`.
    func share(below key: Bytes, part: UInt64, whole: UInt64) -> (below: UInt64, all: UInt64) {
        var below: UInt64 = 0
        var all: UInt64 = 0
        for sample in weighted(part, whole) {
            all += sample.weight
            if compareBytes(sample.key, key) < 0 { below += sample.weight }
        }
        return (below, all)
    }

    /// Recomputes the median, the hottest key and the key distribution. The previous window counts with the fraction
    /// `part / whole`, which is how much of it lies in the last ten seconds.
    mutating func figure(
        _ owned: OwnedShard, part: UInt64, whole: UInt64, spreadParts: UInt64, now: Instant
    ) {
        figuredAt = now
        epoch = owned.shard.epoch
        figures = KeyFigures()
        var samples = weighted(part, whole).filter { owned.shard.range.contains($0.key) }
        guard samples.count >= Self.samplesMin else { return }
        samples.sort { compareBytes($0.key, $1.key) < 0 }
        let total = samples.reduce(0) { $0 + $1.weight }
        nameHottest(samples, total)
        figures.median = median(samples, total, owned.partitioning)
        figures.spread = spread(of: samples, total, parts: spreadParts)
    }

    private func spread(of samples: [Weighted], _ total: UInt64, parts: UInt64) -> KeySpread {
        var keys: [(key: Bytes, below: UInt64)] = []
        var below: UInt64 = 0
        for sample in samples {
            if keys.last?.key != sample.key { keys.append((sample.key, below)) }
            below += sample.weight
        }
        guard let last = keys.last else { return KeySpread() }
        return KeySpread(keys, greatest: last.key, own: total - last.below, of: total, parts: parts)
    }

    private mutating func nameHottest(_ samples: [Weighted], _ total: UInt64) {
        var most: UInt64 = 0
        var first = 0
        while first < samples.count {
            var end = first
            var weight: UInt64 = 0
            while end < samples.count, samples[end].key == samples[first].key {
                weight += samples[end].weight
                end += 1
            }
            if weight > most, weight * 100 >= total * Self.hottestPercentMin {
                most = weight
                figures.hottest = samples[first].key
                figures.hottestPercent = UInt8(weight * 100 / total)
            }
            first = end
        }
    }

    private func median(
        _ samples: [Weighted], _ total: UInt64, _ partitioning: Partitioning
    ) -> Bytes? {
        var below: UInt64 = 0
        var best: (position: Int, below: UInt64)?
        for position in 1..<samples.count {
            below += samples[position - 1].weight
            guard
                RoutedCut.isPossible(
                    samples[position - 1].key, samples[position].key, partitioning)
            else { continue }
            if let known = best, distance(known.below, total) <= distance(below, total) {
                continue
            }
            best = (position, below)
        }
        guard let best, min(best.below, total - best.below) * Self.sideShare >= total,
            !wanders(samples, at: best.position)
        else { return nil }
        return RoutedCut.key(
            between: samples[best.position - 1].key, samples[best.position].key, partitioning)
    }

    /// Twice the distance of `below` from half of `total`.
    private func distance(_ below: UInt64, _ total: UInt64) -> UInt64 {
        max(2 * below, total) - min(2 * below, total)
    }

    /// Whether the load drifts across the keys, as with sequential inserts, so that the median will not halve future
    /// load. It does if the older and the newer samples fall very differently around the index `position`.
    private func wanders(_ samples: [Weighted], at position: Int) -> Bool {
        let numbers = samples.map(\.number).sorted()
        let middle = numbers[numbers.count / 2]
        let older = numbers.count / 2
        let newer = numbers.count - older
        let olderBelow = samples[..<position].count(where: { $0.number < middle })
        let newerBelow = position - olderBelow
        return abs(olderBelow * newer - newerBelow * older) * 2 > older * newer
    }

    /// Returns the samples of both windows, each weighted by the number of offered keys that it represents, in units of
    /// 1/1,024. The previous window's weights are multiplied by `part / whole`.
    private func weighted(_ part: UInt64, _ whole: UInt64) -> [Weighted] {
        var all: [Weighted] = []
        all.reserveCapacity(recent.samples.count + previous.samples.count)
        for (reservoir, share) in [(recent, UInt64(1_024)), (previous, 1_024 * part / whole)] {
            guard !reservoir.samples.isEmpty, share > 0 else { continue }
            let weight = max(1, reservoir.offered * share / UInt64(reservoir.samples.count))
            for sample in reservoir.samples {
                all.append(Weighted(key: sample.key, number: sample.number, weight: weight))
            }
        }
        return all
    }
}
