// How long clients' requests take on a node, and whether the copy of a shard makes them slow.

import KVBase

/// A histogram of the request latencies of about the last second, with four buckets per power of two.
public struct LatencyWindow: Sendable {
    /// The interval at which `advance` must be called. The window consists of `slices` such intervals.
    public static let slice = Nanoseconds.milliseconds(250)
    static let slices = 4
    private static let bucketCount = 128

    private var counts = [[UInt32]](
        repeating: [UInt32](repeating: 0, count: bucketCount), count: slices)
    private var newest = 0

    public init() {}

    public mutating func add(microseconds: UInt32, count: Int = 1) {
        counts[newest][Self.bucket(of: microseconds)] &+= UInt32(truncatingIfNeeded: count)
    }

    /// Moves the window forward by one interval, dropping the latencies of the oldest interval.
    public mutating func advance() {
        newest = (newest + 1) % Self.slices
        for bucket in counts[newest].indices { counts[newest][bucket] = 0 }
    }

    /// Returns the 99th percentile of the latencies, rounded up to a bucket's bound. Returns nil if the window has
    /// fewer than `requestsMin` requests.
    public func percentile99(requestsMin: UInt64) -> Nanoseconds? {
        var sums = [UInt64](repeating: 0, count: Self.bucketCount)
        for slice in counts {
            for (bucket, count) in slice.enumerated() { sums[bucket] += UInt64(count) }
        }
        let total = sums.reduce(0, +)
        guard total >= max(1, requestsMin) else { return nil }
        var above = total / 100
        for bucket in sums.indices.reversed() where sums[bucket] > 0 {
            if sums[bucket] > above { return .microseconds(Self.bound(bucket)) }
            above -= sums[bucket]
        }
        return nil
    }

    static func bucket(of microseconds: UInt32) -> Int {
        guard microseconds >= 4 else { return Int(microseconds) }
        let power = UInt32.bitWidth - 1 - microseconds.leadingZeroBitCount
        return 4 * (power - 1) + Int(microseconds >> (power - 2)) - 4
    }

    /// The upper bound of a bucket in microseconds.
    static func bound(_ bucket: Int) -> UInt64 {
        guard bucket >= 4 else { return UInt64(bucket) }
        return UInt64(bucket % 4 + 5) << UInt64(bucket / 4 - 1) - 1
    }
}

/// Compares the p99 latency of a node's requests with its baseline, which is measured while no copy runs.
public struct ForegroundLatency: Sendable {
    /// The lowest value of `bound`: a shard copy may always raise the p99 latency to this, however fast requests are
    /// without the copy.
    public static let allowance = Nanoseconds.milliseconds(10)
    /// With fewer requests in a second, the p99 is not meaningful.
    static let requestsMin: UInt64 = 20

    private var window = LatencyWindow()
    /// A moving average of the p99 latency at times when no background work disturbs requests. Nil until it is first
    /// measured.
    public private(set) var baseline: Nanoseconds?
    /// The p99 latency of the last second, or nil if there were too few requests.
    public private(set) var current: Nanoseconds?

    public init() {}

    public mutating func add(microseconds: UInt32, count: Int = 1) {
        window.add(microseconds: microseconds, count: count)
    }

    /// Updates `current` and moves the window forward. Also updates `baseline`, unless `isDisturbed` says that
    /// background work may be slowing requests. Call it every `LatencyWindow.slice`.
    public mutating func advance(isDisturbed: Bool) {
        current = window.percentile99(requestsMin: Self.requestsMin)
        window.advance()
        guard !isDisturbed, let current else { return }
        baseline = baseline.map { Nanoseconds(($0.count * 7 + current.count) / 8) } ?? current
    }

    /// The highest p99 latency that a copy may cause: twice the `baseline`, and at least `allowance`.
    public var bound: Nanoseconds {
        max(Self.allowance, (baseline ?? .zero) * 2)
    }

    /// The current p99 in percent of `bound`; 0 when there are too few requests.
    public var strain: UInt32 {
        guard let current else { return 0 }
        // At least 1, because 0 means that there are no clients.
        return max(1, UInt32(clamping: current.count * 100 / bound.count))
    }
}
