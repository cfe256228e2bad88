import KVBase

/// The CPU time that requests take on nodes, as a measured and an estimated part. Most requests are timed. Requests to
/// quorum tables are only counted, and the remaining CPU time is
/// attributed to them in proportion to their `weight`.
public struct NodeTime: Hashable, Sendable {
    /// The replication factor that the weight of a write assumes.
    private static let replicas: UInt64 = 3

    /// The measured time, in nanoseconds.
    public var timed: UInt64
    /// The estimated CPU time of the requests that were not timed, on all their replicas together, in nanoseconds. It
    /// is computed from the fixed costs in `LoadCost.Weights`.
    public var weight: UInt64

    public init(timed: UInt64 = 0, weight: UInt64 = 0) {
        self.timed = timed
        self.weight = weight
    }

    public init(reads: UInt64 = 0, writes: UInt64 = 0, bytesRead: UInt64, bytesWritten: UInt64 = 0)
    {
        typealias Weights = LoadCost.Weights
        timed = 0
        weight =
            reads &* Weights.read &+ bytesRead &* Weights.byteRead
            &+ writes &* (Weights.replicate + Self.replicas * Weights.apply)
            &+ bytesWritten &* (Weights.byteReplicated + Self.replicas * Weights.byteApplied)
    }

    /// Estimates the time of one request whose key and value total `bytes`.
    public init(isWrite: Bool, bytes: Int) {
        self =
            isWrite
            ? NodeTime(writes: 1, bytesRead: 0, bytesWritten: UInt64(bytes))
            : NodeTime(reads: 1, bytesRead: UInt64(bytes))
    }

    /// The measured plus the estimated time, in nanoseconds, without correction by a
    /// `RequestPrice`.
    public var nominal: UInt64 { timed &+ weight }

    public static func += (left: inout NodeTime, right: NodeTime) {
        left.timed &+= right.timed
        left.weight &+= right.weight
    }

    public static func - (left: NodeTime, earlier: NodeTime) -> NodeTime {
        NodeTime(timed: left.timed &- earlier.timed, weight: left.weight &- earlier.weight)
    }
}

/// The ratio of the real CPU time of untimed requests to their estimate (`NodeTime.weight`). It depends on the hardware
/// and on batching.
public struct RequestPrice: Hashable, Sendable {
    public static let nominal = RequestPrice(cpuTime: 0, weight: 0, over: .seconds(1))

    /// A load, in thousandths of a core, that is added to both the measured and the estimated time before they are
    /// divided. Without it, a few requests would be charged for all background work.
    private static let assumedLoad: UInt64 = 5
    private static let bounds: ClosedRange<UInt64> = 100...10_000

    /// The real CPU time in thousandths of the estimated time, so 1,000 means that the estimate is exact.
    public let permille: UInt64

    /// Computes the ratio of `cpuTime`, the nanoseconds that all nodes together used for untimed work during `period`,
    /// to `weight`, the estimate for that work. The ratio is clamped to between 0.1 and 10.
    public init(cpuTime: UInt64, weight: UInt64, over period: Nanoseconds) {
        let assumed = UInt128(max(1, period.count / 1_000 * Self.assumedLoad))
        let ratio = 1_000 * (UInt128(cpuTime) + assumed) / (UInt128(weight) + assumed)
        permille = min(max(UInt64(clamping: ratio), Self.bounds.lowerBound), Self.bounds.upperBound)
    }
}
