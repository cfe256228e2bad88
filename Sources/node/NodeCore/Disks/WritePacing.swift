// How fast the engines of a disk write in the background (docs/internals/engines.md#pacing).

import KVBase

/// The pace of an engine's background writer: it syncs after every `stepBytes`, and then rests for `restPercent` of the
/// time that the sync took.
public struct WritePace: Hashable, Sendable {
    public let stepBytes: Int
    public let restPercent: Int

    /// Creates the pace for `urgency`, where 0 is the slowest. Returns nil, which means full speed, for an urgency of
    /// 100 or more. If `mayRest` is false, the writer syncs but never rests.
    init?(urgency: Int, mayRest: Bool = true) {
        guard urgency < 100 else { return nil }
        stepBytes = (512 << 10) + (3_584 << 10) * urgency * urgency / 10_000
        restPercent = mayRest ? 3 * (100 - urgency) : 0
    }
}

/// Chooses the pace of the engines' background writes on one disk. Each resource that can run short, such as memtable
/// or disk space, yields an urgency from 0 to 100, which rises well before the engine would stall. Each writer's pace
/// follows the highest urgency among the resources that it can relieve.
public struct WritePacing: Sendable {
    /// The state of the disk and its engines.
    public struct Conditions: Sendable {
        /// Whether clients send requests to this node, or wait for it as a follower.
        public var hasRequests = false
        /// The LSM engine's memtable size, as a percentage of the size at which the engine stops applying writes.
        public var lsmMemtablePercent = 0
        public var treeMemtablePercent = 0
        /// The number of changes applied to the B+ tree since it was opened.
        public var treeChanges: UInt64 = 0
        /// The id of the B+ tree's oldest open read snapshot (view), or nil if none is open.
        public var oldestTreeView: UInt64?
        public var levelZeroFiles = 0
        public var compactionPendingBytes: UInt64 = 0
        public var freeBytes: UInt64 = 0
        /// The size of the file system, or 0 if it is unknown.
        public var totalBytes: UInt64 = 0

        public init() {}
    }

    /// The write pace of each kind of writer. Nil is full speed.
    public struct Paces: Hashable, Sendable {
        /// The pace at which the LSM engine writes table files, for checkpoints and for ingested records.
        public var tableFiles: WritePace?
        /// The pace of compactions and of deleting table files.
        public var compactions: WritePace?
        /// The pace at which the B+ tree writes checkpoints and ingested records.
        public var tree: WritePace?

        public init() {}
    }

    private static let memtablePercents = 60...85
    /// The range of level 0 file counts over which compactions speed up to full speed. Below the range, compactions may
    /// be deferred; above it, ingestion waits.
    private static let levelZeroFiles = 24...32
    private static let compactionPendingBytes = (2 << 30)...(16 << 30)
    /// The range of log throughput over which background writes speed up to full speed, because the extra syncs of
    /// pacing would cost throughput.
    private static let loggedBytesPerSecond = (8 << 20)...(32 << 20)
    /// The range of changes per second over which the B+ tree's writes speed up to full speed, because the small
    /// transactions of pacing share fewer pages and cost throughput.
    private static let treeChangesPerSecond = 5_000...15_000
    /// The range of ages of the B+ tree's oldest open read snapshot over which the tree's writes speed up to full
    /// speed, since no page is reused while a snapshot is open.
    private static let treeViewMilliseconds = 5_000...30_000
    private static let awaitedMilliseconds = 0...500
    private static let window = Nanoseconds.milliseconds(500)

    private struct Load {
        var loggedBytes = 0
        var treeChanges = 0
    }

    /// The result of the last call of `decide`.
    public private(set) var paces = Paces()
    private var windowStart: (time: Instant, treeChanges: UInt64)?
    private var inWindow = Load()
    /// The logged bytes and B+ tree changes per second in the last complete measurement window.
    private var perSecond = Load()
    /// When each checkpoint with a waiting caller was requested, oldest first.
    private var awaited: [Instant] = []
    private var oldestTreeView: (id: UInt64?, since: Instant) = (nil, .origin)

    public init() {}

    public mutating func didLogEntry(bytes: Int) {
        inWindow.loggedBytes += bytes
    }

    public mutating func beginAwaitedCheckpoint(at now: Instant) { awaited.append(now) }

    /// Records that the oldest checkpoint with a waiting caller has ended. Checkpoints end in the order of their
    /// requests.
    public mutating func endAwaitedCheckpoint() { awaited.removeFirst() }

    /// Computes the paces for the current conditions. Call it several times a second.
    public mutating func decide(_ conditions: Conditions, now: Instant) -> Paces {
        measureLoad(treeChanges: conditions.treeChanges, now: now)
        if conditions.oldestTreeView == nil || conditions.oldestTreeView != oldestTreeView.id {
            oldestTreeView = (conditions.oldestTreeView, now)
        }
        paces = Paces()
        guard conditions.hasRequests else { return paces }
        let shared = max(
            Self.spaceUrgency(conditions),
            Self.urgency(perSecond.loggedBytes, in: Self.loggedBytesPerSecond))
        paces.compactions = WritePace(
            urgency: max(
                shared, Self.urgency(conditions.levelZeroFiles, in: Self.levelZeroFiles),
                Self.urgency(conditions.compactionPendingBytes, in: Self.compactionPendingBytes)))
        // One thread writes the checkpoints of both engines, so each may be queued behind the other.
        let waited = awaited.first.map { (now - $0).millisecondsRoundedUp } ?? 0
        let checkpoints = max(
            shared, Self.urgency(waited, in: Self.awaitedMilliseconds),
            Self.urgency(conditions.lsmMemtablePercent, in: Self.memtablePercents),
            Self.urgency(conditions.treeMemtablePercent, in: Self.memtablePercents))
        paces.tableFiles = WritePace(urgency: checkpoints, mayRest: awaited.isEmpty)
        let viewAge = (now - oldestTreeView.since).millisecondsRoundedUp
        paces.tree = WritePace(
            urgency: max(
                checkpoints, Self.urgency(perSecond.treeChanges, in: Self.treeChangesPerSecond),
                Self.urgency(viewAge, in: Self.treeViewMilliseconds)),
            mayRest: awaited.isEmpty)
        return paces
    }

    private mutating func measureLoad(treeChanges: UInt64, now: Instant) {
        if let start = windowStart {
            guard now - start.time >= Self.window else { return }
            let milliseconds = Int((now - start.time).millisecondsRoundedUp)
            perSecond = Load(
                loggedBytes: inWindow.loggedBytes * 1_000 / milliseconds,
                treeChanges: Int(treeChanges - start.treeChanges) * 1_000 / milliseconds)
        }
        windowStart = (now, treeChanges)
        inWindow = Load()
    }

    /// Returns the urgency, from 0 to 100, due to low free space. It reaches 100 at `DiskSpace.spare`, where deferrable
    /// work is paused.
    private static func spaceUrgency(_ conditions: Conditions) -> Int {
        let spare = Int(DiskSpace.spare(of: conditions.totalBytes))
        return spare == 0 ? 0 : 100 - urgency(conditions.freeBytes, in: spare...(2 * spare))
    }

    /// Returns an urgency that rises linearly from 0 to 100 as `value` goes through `range`, and is clamped outside it.
    private static func urgency(_ value: some BinaryInteger, in range: ClosedRange<Int>) -> Int {
        let value = min(max(Int(clamping: value), range.lowerBound), range.upperBound)
        return 100 * (value - range.lowerBound) / (range.upperBound - range.lowerBound)
    }
}
