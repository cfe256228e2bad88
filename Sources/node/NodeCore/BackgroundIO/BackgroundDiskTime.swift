import KVBase

/// Decides for how much of the time background threads may wait for one disk, from the latency of its log.
public struct BackgroundDiskTime: Sendable {
    /// Background work may always add this much to a log write, and on a slow device as much as the write usually
    /// takes.
    static let addedLatencyMin = Nanoseconds.milliseconds(4)

    private var share = TimeShare()

    public init() {}

    /// In thousandths of the elapsed time, or nil for no limit.
    public var limit: UInt64? { share.limit }

    /// Adapts the limit to an interval of `length`, in which background threads waited for the disk for `busy`, and a
    /// log write took `logLatency` on average.
    public mutating func advance(
        length: Nanoseconds, busy: Nanoseconds, logLatency: Nanoseconds, hasClients: Bool
    ) {
        share.adjust(
            used: busy.thousandths(of: length), delay: logLatency.count, hasClients: hasClients,
            tolerated: { max($0, Self.addedLatencyMin.count) })
    }
}
