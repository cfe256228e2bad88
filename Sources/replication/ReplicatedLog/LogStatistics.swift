import KVBase

/// The statistics of the log's writer thread. All but `writeStartedAt` and `queuedBytes` are cumulative.
public struct LogStatistics: Hashable, Sendable {
    /// The number of batches written, each with one write and one fdatasync.
    public var batches: UInt64 = 0
    public var submissions: UInt64 = 0
    public var records: UInt64 = 0
    /// Bytes written, with headers and padding.
    public var bytes: UInt64 = 0
    public var syncNanoseconds: UInt64 = 0
    /// A histogram of sync durations: element `n` counts those of `2^n ..< 2^(n+1)` nanoseconds.
    public var syncHistogram: [UInt64] = Array(repeating: 0, count: 40)
    public var segmentsCreated: UInt64 = 0
    public var segmentsRemoved: UInt64 = 0
    /// When the running write or sync began, on the monotonic clock; nil if none is running.
    public var writeStartedAt: Instant?
    /// The bytes that were submitted and are not durable yet.
    public var queuedBytes = 0
}

/// The latency of log writes, including sync.
public struct LogWriteLatency: Hashable, Sendable {
    /// The duration of the latest finished write.
    public var newest = Nanoseconds.zero
    /// When the latest write ended, on the monotonic clock that stops while the machine is
    /// suspended.
    public var endedAt: Instant
    /// When the running write began; nil if none is running.
    public var startedAt: Instant?
    /// The transient error, such as a full disk, after which the running write is being retried; nil if there is none.
    public var obstacle: DatabaseError?
    /// Whether the last write was a synced empty batch (a probe), which proves that the batch before is durable.
    var endsWithProbe = false

    /// The idle time after a batch before an empty batch (a probe) is written and synced after it. It is long enough
    /// that a client which writes in a loop causes no probes.
    private static let markerSyncDelay = Nanoseconds.milliseconds(100)

    /// Whether a probe (a synced empty batch) is due. An idle log is probed once per `interval`, and `markerSyncDelay`
    /// after a batch of records.
    public func wantsProbe(every interval: Nanoseconds, at now: Instant) -> Bool {
        startedAt == nil && now >= endedAt + (endsWithProbe ? interval : Self.markerSyncDelay)
    }

    /// Returns the write latency at `now`: the duration of the latest finished write or, if longer, the age of the
    /// running write, so that a stalled disk shows while it stalls.
    public func delay(at now: Instant) -> Nanoseconds {
        guard let startedAt, startedAt < now else { return newest }
        return max(newest, now - startedAt)
    }
}
