/// A compact histogram of request latencies in microseconds, which daemons send and controllers
/// merge. It has the buckets of the daemons' request duration metrics: bounds double from 100 µs to
/// 6.5536 s, and the last bucket is unbounded.
public struct LatencyHistogram: Hashable, Sendable {
    public static let bucketCount = 18
    private static let firstBound: UInt64 = 100

    /// The number of samples in each bucket, not cumulative and without trailing zeros.
    public private(set) var counts: [UInt64]
    public private(set) var maximum: UInt64

    /// Creates a histogram from bucket counts. `maximum`, in microseconds, is clamped to the highest occupied bucket.
    public init(counts: [UInt64] = [], maximum: UInt64 = 0) {
        var counts = Array(counts.prefix(Self.bucketCount))
        while counts.last == 0 { counts.removeLast() }
        let bounds = counts.isEmpty ? 0...0 : Self.bounds(of: counts.count - 1)
        self.counts = counts
        self.maximum = min(max(maximum, bounds.lowerBound), bounds.upperBound)
    }

    public var count: UInt64 { counts.reduce(into: 0) { $0.addClamping($1) } }

    /// Returns a percentile, such as p99 for 990; nil without samples. It interpolates within a
    /// bucket, and never exceeds the maximum.
    public func percentile(perMille: UInt64) -> UInt64? {
        let total = count
        var rank = max(1, total - total.scaled(by: 1_000 - min(perMille, 1_000), over: 1_000))
        for (bucket, count) in counts.enumerated() {
            if rank <= count {
                let bounds = Self.bounds(of: bucket)
                let width = min(bounds.upperBound, maximum) - bounds.lowerBound
                return bounds.lowerBound + width.scaled(by: rank, over: count)
            }
            rank -= count
        }
        return nil
    }

    public mutating func add(_ value: UInt64) {
        let doublings =
            UInt64.bitWidth - ((max(value, 1) - 1) / Self.firstBound).leadingZeroBitCount
        let bucket = min(doublings, Self.bucketCount - 1)
        while counts.count <= bucket { counts.append(0) }
        counts[bucket].addClamping(1)
        maximum = max(maximum, value)
    }

    public mutating func merge(_ other: LatencyHistogram) {
        while counts.count < other.counts.count { counts.append(0) }
        for (bucket, count) in other.counts.enumerated() { counts[bucket].addClamping(count) }
        maximum = max(maximum, other.maximum)
    }

    private static func bounds(of bucket: Int) -> ClosedRange<UInt64> {
        let upper = firstBound << UInt64(bucket)
        return (bucket == 0 ? 0 : upper / 2)...(bucket == bucketCount - 1 ? .max : upper)
    }
}
