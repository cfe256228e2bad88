import KVBase
import ReplicationCore

/// Decides from a file system's free space which writes are still accepted.
///
/// The last free space is kept for work that frees space: deletions, the log, flushes and compactions. Client writes
/// stop first, and entries replicated from other leaders stop later, when only the size of the reserve is left, because
/// engines must be able to flush before anything can be deleted. Other programs may fill the file system anyway, so a
/// reserve file is deleted when almost nothing is left. A second file, the drop reserve, is deleted only to drop a
/// table or a replica, so that nothing else has used its space.
public struct DiskSpace: Sendable {
    public enum Step: Sendable { case giveUpReserve, makeReserve }

    public static let reserveBytesMax: UInt64 = 128 << 20
    private static let floorMax: UInt64 = 1 << 30

    public static func reserveBytes(of total: UInt64) -> UInt64 { min(reserveBytesMax, total / 64) }
    public static func dropReserveBytes(of total: UInt64) -> UInt64 {
        min(16 << 20, reserveBytes(of: total))
    }
    /// Returns the free bytes below which client writes are refused, for a file system of `total` bytes.
    public static func floor(of total: UInt64) -> UInt64 { min(floorMax, total / 16) }
    /// Returns the free bytes below which work that can wait is paused, for a file system of `total` bytes. Such work
    /// is spooling backup changes and restoring tables.
    public static func spare(of total: UInt64) -> UInt64 { 2 * floor(of: total) }

    public private(set) var isFull = false
    public private(set) var isSpent = false
    /// Whether so little space is free that a follower accepts no writes, not even to reach a later log entry that
    /// drops a table.
    public private(set) var isExhausted = false
    /// Whether the reserve file exists, as of the last `Step`; nil before the first.
    private var hasReserve: Bool?
    private var total: UInt64 = 0
    private var free: UInt64 = 0
    /// The bytes logged since free space was last measured.
    private var loggedBytes = 0
    private var loggedBytesMax = Int.max

    public init() {}

    /// Whether a follower on a full disk should accept writes in order to reach a later drop command in the log. True
    /// if space is not exhausted and all entries up to `commit` are likely to fit, judging by the average size of
    /// `entries`.
    public func canReachDrop(through entries: [LogEntry], commit: LogIndex) -> Bool {
        guard !isExhausted else { return false }
        guard let last = entries.last, last.index < commit else { return true }
        let entryBytes = 1 + entries.reduce(0) { $0 + $1.payload.count } / entries.count
        return commit.rawValue - last.index.rawValue <= free / UInt64(entryBytes)
    }

    /// Whether `bytes` more can be written before free space falls below the level at which client writes are refused.
    /// True while the file system's size is unknown.
    public func hasRoom(for bytes: Int) -> Bool {
        total == 0 || free >= Self.floor(of: total) + UInt64(bytes)
    }

    /// Whether so many bytes were logged since the last measurement that free space must be measured early. Clients can
    /// write more in a second than is left.
    public var isMeasurementDue: Bool { loggedBytes >= loggedBytesMax }

    /// The most bytes that may be logged between two checkpoints. It is unlimited unless the file system is small or
    /// full, in which case the engines' unflushed data must fit in a reserve file's space.
    public var checkpointBytesMax: Int {
        if isFull { return Int(Self.dropReserveBytes(of: total) / 4) + 1 }
        let reserve = Self.reserveBytes(of: total)
        return total == 0 || reserve == Self.reserveBytesMax ? .max : Int(reserve / 2) + 1
    }

    public mutating func didLog(bytes: Int) { loggedBytes += bytes }

    /// Records that both reserve files were deleted, so that `update` asks for them again when there is room.
    public mutating func didGiveUpReserves() { hasReserve = false }

    /// Records the file system's size and free space in bytes, and returns whether to delete or create the reserve
    /// file, or nil for neither. `unflushed` is the bytes that the engines have yet to write, which count as used.
    public mutating func update(total: UInt64, free: UInt64, unflushed: UInt64 = 0) -> Step? {
        loggedBytes = 0
        guard total > 0 else { return nil }
        (self.total, self.free) = (total, free)
        let free = free - min(free, unflushed)
        let dropReserve = Self.dropReserveBytes(of: total)
        loggedBytesMax = Int(max(free, dropReserve) / 16) + 1
        // Unflushed records do not count, because those of the dropped table need not be written.
        isExhausted = self.free < dropReserve / 2
        let floor = Self.floor(of: total)
        let reserve = Self.reserveBytes(of: total)
        // The margin keeps `isFull` from changing with every compaction.
        let hasRecovered = free >= floor + floor / 4
        isFull = free < floor || isFull && !hasRecovered
        isSpent = free < reserve
        if hasReserve != false, free < reserve / 4 {
            hasReserve = false
            return .giveUpReserve
        }
        if hasReserve != true, free >= floor + floor / 4 + reserve + dropReserve {
            hasReserve = true
            return .makeReserve
        }
        return nil
    }
}
