/// Divides the bytes of a pushed snapshot's chunks between the scan and the records that have changed meanwhile. For
/// each byte that the group logs, one byte sent is exempt from the rate limit. Otherwise a group that is written faster
/// than the limit would never be copied.
///
/// Changed records may be far larger than their log entries, as when a byte is appended to a long string. Beyond the
/// bytes logged, changes therefore get as many bytes as the scan.
///
/// Changes are sent in bursts, so that the table files that the receiver writes between bursts overlap no others and
/// need no compaction.
public struct SnapshotBudget: Sendable {
    /// The most bytes exempt from the rate limit that can accumulate, so that a long-stalled receiver is not flooded.
    private static let unpacedBytesMax = 256 << 20

    /// The bytes that were logged and are not yet matched by bytes sent.
    private var unpacedBytes = 0
    /// The bytes of changes that may be sent. It is negative after a large record.
    private var changeBytes = 0
    /// The bytes logged since the last burst of changes ended.
    private var gatheredBytes = 0
    private let burstBytes: Int

    public init(burstBytes: Int) { self.burstBytes = burstBytes }

    public var areChangesDue: Bool { gatheredBytes > burstBytes }

    /// Starts a burst of changes, however little was logged.
    public mutating func hurry() { gatheredBytes = burstBytes + 1 }

    public mutating func didLog(bytes: Int) {
        unpacedBytes = min(unpacedBytes + bytes, Self.unpacedBytesMax)
        changeBytes += bytes
        gatheredBytes += bytes
    }

    /// Returns how many bytes of a chunk of `chunkBytes` changed records may take, which is 0 unless a burst of changes
    /// is due.
    public func forChanges(of chunkBytes: Int) -> Int {
        areChangesDue ? min(chunkBytes, changeBytes) : 0
    }

    /// The bytes of a chunk left for the scan, at least an eighth. `changes` is the bytes of changed records in the
    /// chunk. If more are waiting (`leavesChanges`), the scan may not use their share either.
    public func forScan(of chunkBytes: Int, changes: Int, leavesChanges: Bool) -> Int {
        let taken = leavesChanges ? max(changes, forChanges(of: chunkBytes)) : changes
        return max(chunkBytes / 8, chunkBytes - taken)
    }

    /// Records a chunk's bytes of changed and scanned records, and returns how many count against the rate limit.
    public mutating func spend(changes: Int, scan: Int, leavesChanges: Bool) -> Int {
        changeBytes -= changes
        // Nothing is saved up.
        if !leavesChanges { (changeBytes, gatheredBytes) = (min(0, changeBytes), 0) }
        changeBytes += scan
        let unpaced = min(unpacedBytes, changes + scan)
        unpacedBytes -= unpaced
        return changes + scan - unpaced
    }
}

/// Decides when a snapshot stops sending changes after its scan. Each round sends as many as were waiting when it began.
public struct SnapshotTail: Sendable {
    private var round: (size: Int, left: Int)?

    public init() {}

    /// Records that a chunk reduced the amount of waiting changes from `before` to `after`, and returns whether to keep
    /// sending. Returns false when no changes are left, or when a whole round has not reduced them by a quarter.
    public mutating func shouldContinue(from before: Int, to after: Int) -> Bool {
        let (size, left) = round ?? (before, before)
        let rest = left - (before - after)
        round = rest > 0 ? (size, rest) : (after, after)
        return after > 0 && (rest > 0 || after <= size / 4 * 3)
    }
}
