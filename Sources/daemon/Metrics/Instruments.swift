// The instruments that programs update: counters, gauges and histograms.

import KVBase
import Synchronization

/// A metric that only increases. It is thread-safe: an update is one atomic addition, which costs
/// most when several threads share one counter, so the hot path gives each thread its own.
public final class Counter: Sendable {
    private let count = Atomic<UInt64>(0)
    init() {}

    public func increment(by amount: UInt64 = 1) { count.wrappingAdd(amount, ordering: .relaxed) }
    public var value: UInt64 { count.load(ordering: .relaxed) }
}

/// An integer metric that rises and falls. It is thread-safe.
public final class Gauge: Sendable {
    private let number = Atomic<Int64>(0)
    init() {}

    public func set(_ value: Int64) { number.store(value, ordering: .relaxed) }
    public func add(_ amount: Int64) { number.wrappingAdd(amount, ordering: .relaxed) }
    public var value: Int64 { number.load(ordering: .relaxed) }
}

/// A histogram of durations, with seventeen buckets whose bounds double and one for longer
/// durations. It is thread-safe: an observation adds to one bucket and to the sum, and the buckets
/// are cumulated when they are read.
public final class DurationHistogram: Sendable {
    /// The range of durations that the buckets cover.
    public enum Scale: Sendable {
        /// For requests, from 100 µs to 6.5536 s.
        case requests
        /// For background disk work, from 10 ms to 655.36 s.
        case maintenance
        /// For operations that take minutes or hours, from 1 s to 65,536 s.
        case operations

        /// The upper bound of the first bucket.
        public var smallestBound: Nanoseconds {
            switch self {
            case .requests: .microseconds(100)
            case .maintenance: .milliseconds(10)
            case .operations: .seconds(1)
            }
        }

        /// The upper bound of bucket `index`, inclusive.
        public func bound(_ index: Int) -> Nanoseconds {
            Nanoseconds(smallestBound.count << UInt64(index))
        }

        /// Returns the index of the first bucket whose upper bound is at least `duration`, or of the overflow bucket if
        /// there is none.
        func bucket(of duration: Nanoseconds) -> Int {
            guard duration > smallestBound else { return 0 }
            // Doublings of the smallest bound that the duration has room for; without a division,
            // which would be half of what an observation costs.
            let (unit, above) = (smallestBound.count, duration.count - 1)
            let doublings = unit.leadingZeroBitCount - above.leadingZeroBitCount
            return min(
                DurationHistogram.boundCount,
                unit << UInt64(doublings) > above ? doublings : doublings + 1)
        }
    }

    public static let boundCount = 17

    public let scale: Scale
    /// The bucket counts, stored inline so that an observation touches two cache lines at most.
    private let buckets: InlineArray<18, Atomic<UInt64>>
    private let sum = Atomic<UInt64>(0)

    init(_ scale: Scale) {
        self.scale = scale
        buckets = InlineArray { _ in Atomic(0) }
    }

    /// Counts `count` events of this duration each.
    public func observe(_ duration: Nanoseconds, count: UInt64 = 1) {
        buckets[scale.bucket(of: duration)].wrappingAdd(count, ordering: .relaxed)
        sum.wrappingAdd(duration.count &* count, ordering: .relaxed)
    }

    /// The events in each bucket, not cumulated, and the sum of all durations.
    public func snapshot() -> (buckets: [UInt64], sum: Nanoseconds) {
        var counts: [UInt64] = []
        counts.reserveCapacity(Self.boundCount + 1)
        for index in 0...Self.boundCount { counts.append(buckets[index].load(ordering: .relaxed)) }
        return (counts, Nanoseconds(sum.load(ordering: .relaxed)))
    }
}

/// A thread-safe flag that shows or hides the metric series registered with it (`shownBy:`). It starts off, which hides
/// them.
public final class MetricsSwitch: Sendable {
    private let state = Atomic<Bool>(false)
    public init() {}

    public var isOn: Bool {
        get { state.load(ordering: .relaxed) }
        set { state.store(newValue, ordering: .relaxed) }
    }
}
