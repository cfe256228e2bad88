/// Limits the disk space for spilled log entries, which are kept in separate files so that lagging replicas can catch
/// up. Their only benefit is to avoid a snapshot, so they never take space that anything else may need.
public struct SpillBudget: Sendable {
    /// Even a small group may spill this many bytes.
    public static let groupBytesMin = 1 << 30

    /// The bytes that all groups together may still spill. It is negative if spilled entries must be deleted.
    private let headroom: Int

    /// Computes a disk's budget for spilled log entries. `configured` is the setting `log.spill`, and `used` the bytes
    /// that the disk's groups have spilled. `shortfall` is the space that an incoming snapshot lacks; all spilled
    /// entries must be deleted if that would make the snapshot fit.
    public init(
        configured: Int, used: Int, totalBytes: UInt64, freeBytes: UInt64, shortfall: UInt64 = 0
    ) {
        let room = Int(clamping: freeBytes) - Int(DiskSpace.spare(of: totalBytes))
        let mustShrink = room < 0 || (shortfall > 0 && shortfall <= UInt64(used))
        headroom = mustShrink ? -used : min(min(configured, Int(totalBytes / 10)) - used, room)
    }

    /// Returns the most bytes of log entries that a group may keep spilled in total, given that it has `kept` bytes
    /// now. The limit is at most the group's size, beyond which a snapshot is cheaper, or `groupBytesMin` if that is
    /// larger. `groupBytes` is called only when the size may matter.
    public func limit(kept: Int, groupBytes: () -> UInt64) -> Int {
        let size = kept > Self.groupBytesMin / 2 ? Int(clamping: groupBytes()) : 0
        return max(0, min(kept + headroom, max(size, Self.groupBytesMin)))
    }
}
