import KVBase

/// Decides how much CPU time a node's background threads may use (docs/internals/background-io.md).
public struct BackgroundCPU: Sendable {
    /// What was measured in one interval.
    public struct Interval: Sendable {
        public var length: Nanoseconds
        /// The client requests that the node answered, and the client writes that it applied.
        public var requests = 0
        /// The time in which the event loop was ready to run, but had no processor.
        public var loopWait = Nanoseconds.zero
        /// The CPU time of copies, scans and scrubs.
        public var maintenanceTime = Nanoseconds.zero
        /// The CPU time of the threads that no budget binds.
        public var foregroundTime = Nanoseconds.zero
        /// The CPU quota in thousandths of a core.
        public var quota: UInt64?

        public init(length: Nanoseconds) { self.length = length }
    }

    /// How often `advance` is called.
    public static let interval = Nanoseconds.milliseconds(250)
    /// How long clients count as present after a request. Clients that a copy has stalled send none.
    private static let clientMemory = Nanoseconds.seconds(2)

    private var maintenance = TimeShare()
    private var sinceRequest = Self.clientMemory
    /// The thousandths of a core that all background threads, including long programs, may use under a CPU quota.
    public private(set) var quotaLimit: UInt64?

    public init() {}

    public var hasClients: Bool { sinceRequest < Self.clientMemory }

    /// The thousandths of a core that copies, scans and scrubs may use, or nil for no limit.
    public var maintenanceLimit: UInt64? { maintenance.limit }

    public mutating func advance(_ measured: Interval) {
        let length = measured.length
        sinceRequest = measured.requests > 0 ? .zero : min(Self.clientMemory, sinceRequest + length)
        // The delay is the share of its time that the loop waits. Background work may take a third of the remainder.
        maintenance.adjust(
            used: measured.maintenanceTime.thousandths(of: length),
            delay: min(1_000, measured.loopWait.thousandths(of: length)), hasClients: hasClients,
            tolerated: { (1_000 - $0) / 3 })
        // The kernel stops the event loop too when the quota runs out, so a margin is left for bursts of requests.
        quotaLimit = measured.quota.map { quota in
            let left = quota - min(quota, measured.foregroundTime.thousandths(of: length))
            return max(left * 2 / 3, min(TimeShare.guaranteed, quota / 3))
        }
    }
}
