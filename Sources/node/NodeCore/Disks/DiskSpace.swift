// Who may use the last free space of a file system.

import KVBase
import ReplicationCore

/// How much of a file system is left for what clients write.
///
/// The last part is kept for what makes room: deletions, the log, flushes and compactions. Clients write nothing
/// there; leaders on other disks do, but not to the end. Others may fill the file system all the same, so a
/// file, the reserve, holds some of it back; it is given up when nothing else is left. As much as that is kept free
/// of the records of others: what an engine has yet to write must have room, or nothing can be deleted. A second
/// file, the drop reserve, is given up only to delete a table or a replica, so that nothing else has used its space.
public struct DiskSpace: Sendable {
    public enum Step: Sendable { case giveUpReserve, makeReserve }

    public static let reserveBytesMax: UInt64 = 128 << 20
    private static let floorMax: UInt64 = 1 << 30

    public static func reserveBytes(of total: UInt64) -> UInt64 { min(reserveBytesMax, total / 64) }
    public static func dropReserveBytes(of total: UInt64) -> UInt64 {
        min(16 << 20, reserveBytes(of: total))
    }
    /// With less free space than this, client writes are refused.
    public static func floor(of total: UInt64) -> UInt64 { min(floorMax, total / 16) }
    /// With less free space than this, work that can wait is paused: spooling backup changes and restoring tables.
    public static func spare(of total: UInt64) -> UInt64 { 2 * floor(of: total) }

    public private(set) var isFull = false
    public private(set) var isSpent = false
    /// Not even the writes that precede a drop in the log are accepted.
    public private(set) var isExhausted = false
    /// Whether the reserve file exists, as of the last `Step`; nil before the first.
    private var hasReserve: Bool?
    private var total: UInt64 = 0
    private var free: UInt64 = 0
    /// The bytes logged since free space was last measured.
    private var loggedBytes = 0
    private var loggedBytesMax = Int.max

    public init() {}

    /// A drop may stand in the log after the writes that filled the disk. A follower accepts those if all of them are
    /// likely to fit, going by the size of `entries`.
    public func canReachDrop(through entries: [LogEntry], commit: LogIndex) -> Bool {
        guard !isExhausted else { return false }
        guard let last = entries.last, last.index < commit else { return true }
        let entryBytes = 1 + entries.reduce(0) { $0 + $1.payload.count } / entries.count
        return commit.rawValue - last.index.rawValue <= free / UInt64(entryBytes)
    }

    /// Whether free space must be measured early, because clients can write more in a second than is left.
    public var isMeasurementDue: Bool { loggedBytes >= loggedBytesMax }

    /// The most bytes of entries between two checkpoints. Where the reserve is smaller than the engines' own bound, or space is short,
    /// what they have yet to write must fit in a reserve.
    public var checkpointBytesMax: Int {
        if isFull { return Int(Self.dropReserveBytes(of: total) / 4) + 1 }
        let reserve = Self.reserveBytes(of: total)
        return total == 0 || reserve == Self.reserveBytesMax ? .max : Int(reserve / 2) + 1
    }

    public mutating func didLog(bytes: Int) { loggedBytes += bytes }

    /// Both reserves are made again when there is room.
    public mutating func didGiveUpReserves() { hasReserve = false }

    /// Records a measurement of the file system, and returns what to do with the reserve. `unflushed` is what the engines have
    /// yet to write, which counts as used.
    public mutating func update(total: UInt64, free: UInt64, unflushed: UInt64 = 0) -> Step? {
        loggedBytes = 0
        guard total > 0 else { return nil }
        (self.total, self.free) = (total, free)
        let free = free - min(free, unflushed)
        let dropReserve = Self.dropReserveBytes(of: total)
        loggedBytesMax = Int(max(free, dropReserve) / 16) + 1
        isExhausted = free < dropReserve / 2
        let floor = Self.floor(of: total)
        let reserve = Self.reserveBytes(of: total)
        // With a distance, so that it does not change with every compaction.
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
