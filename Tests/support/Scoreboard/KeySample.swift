// What a node would conclude from a sample of a shard's keys.

import KVBase
import ShardCore

/// Follows `KeySamples` of NodeCore, but draws integers in bulk: feeding that type every request of 100 nodes
/// would take a minute for each run.
struct KeySample {
    /// A node has two reservoirs of 128 keys, and fades the older one out.
    private static let sizes = 64...192

    private(set) var median: Bytes?
    private(set) var hottest: Bytes?
    private(set) var hottestPercent: UInt8 = 0
    private(set) var spread = KeySpread()

    init() {}

    /// Samples the requests to `range` in `seconds`. `intensity` scales the rates of the table's streams.
    init(
        of table: TableModel, in range: Range<Int>, seconds: ClosedRange<Int>, intensity: Double,
        parts: UInt64, _ draw: inout SeededRandom
    ) {
        var sources: [(keys: KeyDistribution, second: Int, samples: Double)] = []
        for second in seconds {
            for stream in table.streams {
                let share = stream.keys.share(of: range, at: second) * intensity
                guard share > 0 else { continue }
                sources.append((stream.keys, second, Self.samples(of: stream.requests) * share))
            }
        }
        let offered = sources.reduce(0) { $0 + $1.samples }
        guard Int(offered) >= Self.sizes.lowerBound else { return }
        let size = min(offered, Double(Self.sizes.upperBound))
        let arrivals = sources.flatMap { source in
            let count = draw.events(mean: size * source.samples / offered).rounded()
            return source.keys.sample(Int(count), in: range, at: source.second, &draw)
        }
        if arrivals.count >= Self.sizes.lowerBound { evaluate(arrivals, parts: parts) }
    }

    /// A node samples one small request in 16. Large and evaluated ones count by their cost, up to a limit.
    private static func samples(of requests: Requests) -> Double {
        let isEvaluated = requests.listed > 0 || requests.evaluation > 0
        guard isEvaluated || requests.bytesRead + requests.bytesWritten >= 2_048 * requests.count
        else {
            return requests.count / 16
        }
        let byCost =
            Double(requests.estimate.leader) / Double(LoadCost(reads: 16, writes: 0).leader)
        return min(byCost, requests.count * (isEvaluated ? 32 : 4))
    }

    private mutating func evaluate(_ arrivals: [Int], parts: UInt64) {
        let total = arrivals.count
        var runs: [(key: Int, below: Int, count: Int)] = []
        for (position, key) in arrivals.sorted().enumerated() {
            if runs.last?.key != key { runs.append((key, position, 0)) }
            runs[runs.count - 1].count += 1
        }
        guard let last = runs.last, let most = runs.max(by: { $0.count < $1.count }),
            let middle = runs.min(by: { abs(2 * $0.below - total) < abs(2 * $1.below - total) })
        else { return }
        if most.count * 10 >= total {
            hottest = TableModel.encode(most.key)
            hottestPercent = UInt8(most.count * 100 / total)
        }
        var marks: [(key: Bytes, below: UInt64)] = []
        for part in 1..<Int(parts) {
            guard let run = runs.first(where: { $0.below >= total * part / Int(parts) }) else {
                break
            }
            marks.append((TableModel.encode(run.key), UInt64(run.below)))
        }
        spread = KeySpread(
            marks, greatest: TableModel.encode(last.key), own: UInt64(last.count),
            of: UInt64(total),
            parts: parts)
        let olderBelow = arrivals.prefix(total / 2).count { $0 < middle.key }
        let isDrifting = abs(2 * olderBelow - middle.below) * 4 > total
        if min(middle.below, total - middle.below) * 4 >= total, !isDrifting {
            median = TableModel.encode(middle.key)
        }
    }
}
