// When the engines of a disk are made durable, so that its log can be shortened.

import KVBase

/// Every reason counts from the last checkpoint, whatever that was made for. Each checkpoint is a file of the LSM
/// engine, and a small one brings the next compaction as much nearer as a large one.
///
/// The replicas of a group log the same entries, so fixed limits would make them all checkpoint at once. Each
/// checkpoint is therefore due at a random share of the limits. A new share is drawn every time, so an event that
/// brings disks into step does not keep them there.
public struct CheckpointSchedule: Sendable {
    public static let interval = Nanoseconds.seconds(30)

    /// Checkpoints that follow each other sooner are so frequent that smaller files would cost throughput.
    private static let busyInterval = Nanoseconds.seconds(4)

    /// How urgently the engines need a checkpoint.
    public enum Demand: Sendable {
        case nothing
        /// A checkpoint is due after the interval, even if nothing was logged.
        case eventually
        case now
    }

    /// The bytes of the entries logged since the last checkpoint began.
    private var loggedBytes = 0
    private var intervalEnd = Instant.origin
    public private(set) var isUnderWay = false

    private var generator: SeededRandom
    private let spreadPermille: UInt64
    /// The next checkpoint is due at this fraction of each limit.
    private var sharePermille: UInt64 = 1_000
    private var lastBegan: Instant?

    /// A checkpoint comes up to `spreadPermille` before a limit is reached.
    public init(seed: UInt64, spreadPermille: UInt64 = 250) {
        generator = SeededRandom(seed: seed)
        self.spreadPermille = spreadPermille
        sharePermille -= generator.below(spreadPermille + 1)
    }

    public mutating func didLog(bytes: Int) { loggedBytes += bytes }

    /// Returns whether a checkpoint should begin now. `memtablePercent` is relative to the size at which a memtable must be
    /// flushed.
    public mutating func poll(
        at now: Instant, loggedBytesMax: Int, memtablePercent: Int = 0, engines: Demand
    ) -> Bool {
        guard !isUnderWay else { return false }
        let earlyBytes = loggedBytesMax / 1_000 * Int(1_000 - sharePermille)
        if loggedBytes >= loggedBytesMax - earlyBytes || engines == .now { return true }
        if 10 * memtablePercent >= Int(sharePermille) { return true }
        guard now >= intervalEnd else { return false }
        let isFirstLook = intervalEnd == .origin
        intervalEnd = now + shortenedInterval
        return !isFirstLook && (loggedBytes > 0 || engines == .eventually)
    }

    public mutating func begin(at now: Instant) {
        isUnderWay = true
        loggedBytes = 0
        let isBusy = lastBegan.map { now - $0 < Self.busyInterval } ?? false
        lastBegan = now
        sharePermille = 1_000 - generator.below((isBusy ? spreadPermille / 5 : spreadPermille) + 1)
        intervalEnd = now + shortenedInterval
    }

    private var shortenedInterval: Nanoseconds {
        Nanoseconds(Self.interval.count / 1_000 * sharePermille)
    }

    public mutating func end() { isUnderWay = false }
}
