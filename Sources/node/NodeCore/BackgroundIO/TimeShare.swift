import KVBase

/// Decides how much of a resource's time background work may use: all of it, until that delays clients.
///
/// Shares are in thousandths of the elapsed time, so 1,000 is one core, or one thread that always waits for the disk.
public struct TimeShare: Sendable {
    /// The share that background work keeps however busy the resource is, so that every copy ends.
    public static let guaranteed: UInt64 = 150
    /// The share from which the limit is lifted. The workers of a node seldom use more.
    private static let liftedFrom: UInt64 = 4_000

    /// The current share, or nil for no limit.
    public private(set) var limit: UInt64?
    /// A moving average of the delay while background work uses no more than it is guaranteed. No limit can avoid that
    /// delay.
    private var usualDelay: UInt64 = 0

    public init() {}

    /// Adapts the limit to an interval in which background work used the share `used`, and the resource had `delay`, in
    /// any unit. `tolerated` returns how much background work may add to the usual delay.
    public mutating func adjust(
        used: UInt64, delay: UInt64, hasClients: Bool, tolerated: (_ usual: UInt64) -> UInt64
    ) {
        // A step that ends just after the interval makes the use exceed the limit a little.
        let isAvoidable = used > Self.guaranteed + Self.guaranteed / 8
        if !isAvoidable { usualDelay = (usualDelay * 3 + delay) / 4 }
        if !hasClients || delay <= usualDelay + tolerated(usualDelay) {
            limit = limit.flatMap { $0 < Self.liftedFrom ? $0 + $0 / 4 : nil }
        } else if isAvoidable {
            limit = max(Self.guaranteed, min(limit ?? used, used) * 3 / 4)
        }
    }
}

extension Nanoseconds {
    /// Returns this duration in thousandths of `whole`.
    func thousandths(of whole: Nanoseconds) -> UInt64 {
        count / Swift.max(1, whole.count / 1_000)
    }
}
