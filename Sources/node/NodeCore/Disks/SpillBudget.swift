// How much of a disk may hold log entries for replicas that are behind.

/// Spilled entries only save a snapshot, so they never take space that anything else may need.
public struct SpillBudget: Sendable {
    /// Even a small group may spill this many bytes.
    public static let groupBytesMin = 1 << 30

    /// What all groups together may add. Negative if they keep too much.
    private let headroom: Int

    /// `configured`: the setting `log.spill`. `used`: what all groups on the disk keep now. `shortfall`: what a
    /// snapshot lacks to fit on the disk; the files make way if that helps.
    public init(
        configured: Int, used: Int, totalBytes: UInt64, freeBytes: UInt64, shortfall: UInt64 = 0
    ) {
        let room = Int(clamping: freeBytes) - Int(DiskSpace.spare(of: totalBytes))
        let mustShrink = room < 0 || (shortfall > 0 && shortfall <= UInt64(used))
        headroom = mustShrink ? -used : min(min(configured, Int(totalBytes / 10)) - used, room)
    }

    /// The limit for a group that keeps `kept` bytes. Beyond the group's size a snapshot is cheaper; the size is
    /// only asked for when it may matter.
    public func limit(kept: Int, groupBytes: () -> UInt64) -> Int {
        let size = kept > Self.groupBytesMin / 2 ? Int(clamping: groupBytes()) : 0
        return max(0, min(kept + headroom, max(size, Self.groupBytesMin)))
    }
}
