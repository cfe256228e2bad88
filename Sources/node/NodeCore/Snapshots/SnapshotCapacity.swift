// Whether the rest of a snapshot transfer fits on the target's disk.

import KVBase
import ShardCore

public struct SnapshotCapacity: Sendable {
    public enum Verdict: Sendable { case fits, fitsWithoutOldRecords, doesNotFit }

    /// The space that the rest of the copy needs.
    public var neededBytes: UInt64 = 0
    /// The free space of the file system.
    public var freeBytes: UInt64 = 0
    /// The part of `freeBytes` that the copy must not use.
    public var reservedBytes: UInt64 = 0
    /// Free space within the engine's files.
    public var reusableBytes: UInt64 = 0
    /// The disk space of the records that the copy replaces.
    public var oldBytes: UInt64 = 0
    /// Whether the engine keeps the space of deleted records for reuse, instead of returning it to the file system.
    public var engineKeepsSpace = false

    public init() {}

    public var availableBytes: UInt64 { freeBytes - min(freeBytes, reservedBytes) + reusableBytes }

    public var verdict: Verdict {
        if neededBytes <= availableBytes { return .fits }
        var after = self
        if engineKeepsSpace { after.reusableBytes += oldBytes } else { after.freeBytes += oldBytes }
        return neededBytes <= after.availableBytes ? .fitsWithoutOldRecords : .doesNotFit
    }
}

/// Decides from the free disk space, at each `SnapshotLease`, whether a snapshot transfer copies, waits, or first drops
/// the replica's old records.
public struct SnapshotAdmission: Sendable {
    /// The least space that a copy asks for, even when it has outgrown the estimate of the group's size.
    private static let neededBytesMin: UInt64 = 1 << 20
    /// How long space must be short before the old records are dropped, so that a brief shortage during a compaction
    /// does not drop them.
    private static let dropAfter = Nanoseconds.seconds(3)
    /// The shortest and longest interval between attempts to free space. The interval doubles during a shortage,
    /// because each attempt costs checkpoints.
    private static let releaseIntervals = Nanoseconds.seconds(5)...Nanoseconds.seconds(300)

    /// The disk space reserved for this transfer, which others must leave free. It is 0 while the copy does not fit.
    public private(set) var claimedBytes: UInt64 = 0
    public private(set) var shortage: SpaceShortage?
    public private(set) var shouldDropRecords = false
    /// Whether the disk should now free the space that its log and engines no longer need. They free it by themselves
    /// only when they are written to, and a replica that waits for its snapshot writes nothing.
    public private(set) var shouldReleaseSpace = false
    private var nextRelease = Instant.origin
    private var releaseInterval = releaseIntervals.lowerBound
    private var groupBytes: UInt64 = 0
    private var droppableSince: Instant?

    public init() {}

    /// Whether the copy may pull more once its `bufferedBytes` are written. A copy that outgrows its estimate could
    /// otherwise fill the disk between reviews, and leave no room to drop the old records. The last few reusable bytes
    /// do not count, because a B+ tree always has some free pages that it cannot use yet.
    public func allowsPull(room: SnapshotCapacity, bufferedBytes: Int) -> Bool {
        claimedBytes > 0 && room.availableBytes >= Self.neededBytesMin + UInt64(bufferedBytes)
    }

    /// Decides whether the rest of the snapshot fits on the disk, and updates `claimedBytes`, `shortage`,
    /// `shouldReleaseSpace` and `shouldDropRecords`. The needed space comes from `lease` and `copiedBytes`, not from
    /// `room.neededBytes`. `otherClaims` is the bytes reserved by other transfers.
    public mutating func review(
        _ lease: SnapshotLease, room: SnapshotCapacity, copiedBytes: UInt64, otherClaims: UInt64,
        now: Instant
    ) {
        groupBytes = lease.isSizeComplete ? lease.groupBytes : max(groupBytes, lease.groupBytes)
        var room = room
        room.neededBytes = max(Self.neededBytesMin, groupBytes - min(groupBytes, copiedBytes))
        let available = room.availableBytes - min(room.availableBytes, otherClaims)
        let fits = room.neededBytes <= available
        claimedBytes = fits ? room.neededBytes : 0
        shortage =
            fits ? nil : SpaceShortage(neededBytes: room.neededBytes, availableBytes: available)
        shouldReleaseSpace = !fits && now >= nextRelease
        if fits { releaseInterval = Self.releaseIntervals.lowerBound }
        if shouldReleaseSpace {
            nextRelease = now + releaseInterval
            releaseInterval = min(releaseInterval * 2, Self.releaseIntervals.upperBound)
        }
        // Other snapshot transfers free their old records when they end.
        let isDroppable =
            room.verdict == .fitsWithoutOldRecords && otherClaims == 0 && lease.hasMajority
            && lease.isSizeComplete && !lease.isPaused
        droppableSince = isDroppable ? droppableSince ?? now : nil
        shouldDropRecords = now - (droppableSince ?? now) >= Self.dropAfter
        if shouldDropRecords {
            // The drop makes the rest of the log useless.
            releaseInterval = Self.releaseIntervals.lowerBound
            nextRelease = min(nextRelease, now + releaseInterval)
        }
    }
}
