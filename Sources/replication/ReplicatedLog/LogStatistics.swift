// Statistics of the log writer thread.

import KVBase

/// The counters of the log's writer. All but the last two only increase.
public struct LogStatistics: Hashable, Sendable {
    /// Batches written; each is one write and one fdatasync.
    public var batches: UInt64 = 0
    public var submissions: UInt64 = 0
    public var records: UInt64 = 0
    /// Bytes written, with headers and padding.
    public var bytes: UInt64 = 0
    public var syncNanoseconds: UInt64 = 0
    /// Syncs by duration: element `n` counts those of `2^n ..< 2^(n+1)` nanoseconds.
    public var syncHistogram: [UInt64] = Array(repeating: 0, count: 40)
    public var segmentsCreated: UInt64 = 0
    public var segmentsRemoved: UInt64 = 0
    /// When the write or sync under way began, on the monotonic clock; nil when none is.
    public var writeStartedAt: Instant?
    /// Bytes handed over that are not yet durable.
    public var queuedBytes = 0
}

/// The latency of log writes, including sync.
public struct LogWriteLatency: Hashable, Sendable {
    /// The duration of the latest finished write.
    public var newest = Nanoseconds.zero
    /// When that one ended, on the monotonic clock that stands still while the machine is suspended.
    public var endedAt: Instant
    /// When the one under way began; nil when none is.
    public var startedAt: Instant?
    /// The error that the running write is waiting out, if it is not just waiting for the disk.
    public var obstacle: DatabaseError?
    /// The marker after the last batch is durable.
    var endsWithProbe = false

    /// Long enough that a client which writes in a loop causes no probes.
    private static let markerSyncDelay = Nanoseconds.milliseconds(100)

    /// An idle log is probed once per `interval`, and sooner after a batch.
    public func wantsProbe(every interval: Nanoseconds, at now: Instant) -> Bool {
        startedAt == nil && now >= endedAt + (endsWithProbe ? interval : Self.markerSyncDelay)
    }

    /// What a write costs now, as far as can be told at `now`: a stalled disk shows while it stalls.
    public func delay(at now: Instant) -> Nanoseconds {
        guard let startedAt, startedAt < now else { return newest }
        return max(newest, now - startedAt)
    }
}
