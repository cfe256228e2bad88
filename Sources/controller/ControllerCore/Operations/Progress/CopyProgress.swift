import KVBase
import ShardCore

/// Tracks the progress and rate of one copy. The progress never decreases: a restarted snapshot shows none until it
/// passes its earlier position.
///
/// Progress is reported in slices, so time is measured from one *arrival*, a report of more bytes, to the next. Pauses
/// and outages are left out.
public struct CopyProgress: Sendable {
    private struct Span {
        var time = Nanoseconds.zero
        var bytes: UInt64 = 0
    }

    /// A copy that has not advanced for this long is considered stalled, and no rate is reported for it.
    private static let silenceMax = Nanoseconds.seconds(10)
    private static let spanMin = Nanoseconds.seconds(5)
    private static let throttleMemory = Nanoseconds.seconds(60)
    /// An upper bound on the size of a copy's first slices, in bytes. It caps `bytesInFlight` for each shard.
    private static let sliceBytesMax: UInt64 = 8 << 20

    public private(set) var bytes: UInt64 = 0
    public private(set) var records: UInt64 = 0
    /// How many shards a restore copies in parallel now.
    var restoringShards = 0
    /// How long this controller has seen the copy run.
    private(set) var runningTime = Nanoseconds.zero
    /// The last totals from the current leader, which counts from zero when it takes over.
    private var counted = (bytes: UInt64(0), records: UInt64(0))
    /// When the copy last reported more bytes. It is nil before the first such report, and after an interruption.
    private var advancedAt: Instant?
    /// The earlier of the two consecutive spans over which the rate is measured; `newer` is the other. Both grow with
    /// the copy, because a few seconds say little about the next hours.
    private var older = Span()
    private var newer = Span()
    /// When the copy began. It is nil if that is unknown, and after an interruption.
    private var began: Instant?
    /// The time between the last two reports of progress.
    private var interval = Nanoseconds.zero
    /// The time and bytes from the start of the copy to its first report of progress. Later slices queue up behind the
    /// first, so their intervals alone would overstate the rate.
    private var first = Span()
    private var throttledAt: Instant?
    private let kind: OperationRecord.Kind

    init(_ kind: OperationRecord.Kind = .replaceReplica, began: Instant? = nil) {
        self.kind = kind
        self.began = began
    }

    /// Records that a node is throttling the copy.
    mutating func recordThrottled(now: Instant) { throttledAt = now }

    /// Whether the copy was throttled within `throttleMemory`. A copy that clients starve of CPU
    /// time stays below its rate limit and stops reporting the flag, so the flag is remembered.
    private var isThrottled: Bool {
        guard let throttledAt, let advancedAt else { return false }
        return advancedAt - throttledAt <= Self.throttleMemory
    }

    /// The estimated ratio of the time to copy the first slice to the time to copy a later one.
    private var firstSliceCost: UInt64 {
        switch kind {
        // It waits for a checkpoint, and its pull overlaps with no ingestion.
        case .split, .move, .merge: isThrottled ? 2 : 3
        // A new replica reports a slice as soon as it is pulled. Restores count `bytesInFlight` instead.
        default: 1
        }
    }

    /// The estimated bytes that are copied but not yet reported. A restored shard reports a slice once the followers
    /// have it, and by then its leader has the next one. Over several shards, that is much of a small table.
    var bytesInFlight: UInt64 { min(first.bytes, Self.sliceBytesMax) * UInt64(restoringShards) }

    /// Records that `reached` bytes have been copied in total. A value below the known total is ignored.
    mutating func reach(_ reached: UInt64, now: Instant) {
        guard reached > bytes else { return }
        defer { (bytes, advancedAt) = (reached, now) }
        interval = now - (advancedAt ?? began ?? now)
        guard let advancedAt else {
            first = began == nil ? Span() : Span(time: interval, bytes: reached)
            return
        }
        if newer.time >= Self.spanMin, newer.time * 4 >= runningTime {
            if older.bytes > 0 { first = Span() }
            (older, newer) = (newer, Span())
        }
        runningTime = runningTime + (now - advancedAt)
        newer = Span(time: newer.time + (now - advancedAt), bytes: newer.bytes + (reached - bytes))
    }

    /// Records a leader's totals. Each leader counts from zero, so a new leader's totals are added
    /// to its predecessor's.
    mutating func count(bytes: UInt64, records: UInt64, now: Instant) {
        if bytes < counted.bytes || records < counted.records { counted = (0, 0) }
        self.records += records - counted.records
        let more = bytes - counted.bytes
        counted = (bytes, records)
        reach(self.bytes + more, now: now)
    }

    mutating func count(_ report: CopyReport, now: Instant) {
        count(bytes: report.storedBytes, records: report.records, now: now)
    }

    /// Records an interruption, so that the time until the next report of progress is excluded from the rate.
    mutating func interrupt() { (advancedAt, began) = (nil, nil) }

    /// Records the totals of a copy that counts records as well as bytes.
    mutating func reach(_ reached: UInt64, records: UInt64, now: Instant) {
        if reached > bytes { self.records = records }
        reach(reached, now: now)
    }

    /// Estimates the size of `count` records from the mean size of those copied so far. Nil if either count is zero.
    func bytes(ofRecords count: UInt64) -> UInt64? {
        guard records > 0, count > 0 else { return nil }
        let product = bytes.multipliedFullWidth(by: count)
        return product.high < records ? records.dividingFullWidth(product).quotient : nil
    }

    /// Returns the copy's speed, or nil if the copy has stalled or was not observed for long enough. Unlike
    /// `bytesPerSecond`, it includes an estimate from the first report of progress, and so is available sooner.
    func speed(now: Instant) -> CopySpeed? {
        let start = Span(
            time: Nanoseconds(first.time.count / firstSliceCost), bytes: first.bytes + bytesInFlight
        )
        return rate(over: [start, older, newer], now: now).map {
            CopySpeed(
                bytesPerSecond: $0, recordBytes: bytes(ofRecords: 1),
                isThrottled: isThrottled)
        }
    }

    /// Returns how long the copy has probably worked since it last reported progress. The result is capped at the
    /// previous interval between reports, because an overdue copy may have stalled.
    func unreportedTime(now: Instant) -> Nanoseconds { min(now - (advancedAt ?? now), interval) }

    /// Returns the measured rate, or nil if the copy has stalled or was not observed for long enough.
    public func bytesPerSecond(now: Instant) -> UInt64? { rate(over: [older, newer], now: now) }

    private func rate(over spans: [Span], now: Instant) -> UInt64? {
        guard let advancedAt, now - advancedAt <= Self.silenceMax else { return nil }
        return CopySpeed.rate(
            of: spans.reduce(0) { $0 + $1.bytes }, in: spans.reduce(.zero) { $0 + $1.time })
    }
}

extension CopyReport {
    /// The copied bytes including each record's key prefix and header, as `ShardReport.bytes` counts them.
    var storedBytes: UInt64 { bytes + records * (8 + 17) }
}
