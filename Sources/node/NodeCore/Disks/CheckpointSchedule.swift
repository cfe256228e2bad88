import KVBase

/// Decides when to checkpoint a disk's engines, so that its log can be truncated. All limits count from the last
/// checkpoint, whatever caused it: each one adds an LSM file, and a small file hastens compaction as much as a large
/// one.
///
/// The replicas of a group log the same entries, so fixed limits would make them all checkpoint at once. Each
/// checkpoint is therefore due at a random fraction of the limits, drawn again each time so that disks do not stay in
/// step.
public struct CheckpointSchedule: Sendable {
    public static let interval = Nanoseconds.seconds(30)

    /// If a checkpoint begins within this time of the previous one, the next is randomized less, because the smaller
    /// files would then cost throughput.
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
    /// The fraction of each limit, in thousandths, at which the next checkpoint is due.
    private var sharePermille: UInt64 = 1_000
    private var lastBegan: Instant?

    /// Each checkpoint is randomly due up to `spreadPermille` thousandths before its limits are reached.
    public init(seed: UInt64, spreadPermille: UInt64 = 250) {
        generator = SeededRandom(seed: seed)
        self.spreadPermille = spreadPermille
        sharePermille -= generator.below(spreadPermille + 1)
    }

    public mutating func didLog(bytes: Int) { loggedBytes += bytes }

    /// Returns whether a checkpoint should begin now, because of the bytes logged, the memtable's size, the time passed
    /// or the engines' demand. Restarts the interval if it has ended. `memtablePercent` is the memtable's size as a
    /// percentage of the size at which it must be flushed.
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
