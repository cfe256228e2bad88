// A leader's noisy, lagging view of one shard's load.

import KVBase
import ShardCore

/// Like NodeCore's `LoadMeter`, it reports the average of the last ten seconds.
struct ShardMeter {
    static let window = 10
    /// Seconds that a sample of keys covers, and after which it is replaced.
    private static let sampleSpan = 15
    private static let sampleLife = 10

    /// One entry for each second, oldest first.
    private var history = [Requests](repeating: Requests(), count: window)
    private var countedSeconds = 0
    private var sample = KeySample()
    private var sampleExpiry = 0
    private(set) var rate = Requests()

    /// For a shard that another group has handed over. Otherwise a meter rises from zero.
    static var afterMove: ShardMeter {
        var meter = ShardMeter()
        meter.history = []
        return meter
    }

    /// Counts `seconds` seconds with `requests` in each.
    mutating func count(_ requests: Requests, seconds: Int) {
        let kept = min(seconds, Self.window)
        history.removeFirst(max(0, history.count + kept - Self.window))
        history.append(contentsOf: repeatElement(requests, count: kept))
        if requests.count > 0 { countedSeconds += seconds }
        rate = history.reduce(Requests(), +) * (1 / Double(history.count))
    }

    /// Sampling is slow, so a sample of keys that do not drift is kept while time is skipped.
    mutating func prolongSample(by seconds: Int) { sampleExpiry += sampleExpiry > 0 ? seconds : 0 }

    /// The meter of one side of a split.
    func part(_ share: Double) -> ShardMeter {
        var part = self
        part.history = history.map { $0 * share }
        part.rate = rate * share
        part.sampleExpiry = 0
        return part
    }

    /// `intensity`: the recent average of the factor on the table's streams. `rank`: 0 for the node's costliest shard.
    mutating func report(
        _ shard: Shard, of table: TableModel, at second: Int, intensity: Double, rank: Int,
        _ draw: inout SeededRandom
    ) -> ShardLoad {
        if table.partitioning == .range, second >= sampleExpiry, countedSeconds > 0 {
            let span = min(countedSeconds, Self.sampleSpan, second + 1)
            sample = KeySample(
                of: table, in: table.keys(in: shard.range), seconds: second + 1 - span...second,
                intensity: intensity,
                parts: rank < LoadReport.fineSpreadsMax ? KeySpread.fineParts : KeySpread.parts,
                &draw)
            sampleExpiry = second + min(span, Self.sampleLife)
        }
        return ShardLoad(
            shard: shard.id, epoch: shard.epoch, reads: UInt32(rate.reads),
            writes: UInt32(rate.writes),
            median: sample.median, hottest: sample.hottest, hottestPercent: sample.hottestPercent,
            spread: sample.spread, cost: rate.estimate)
    }
}
