/// Limits the disk space for spilled log entries, which are kept for lagging replicas. They only avoid a snapshot, so
/// they never take space that anything else may need.
public struct SpillBudget: Sendable {
    /// Even a small group may spill this many bytes.
    public static let groupBytesMin = 1 << 30

    /// The bytes that all groups together may still spill. It is negative if they must delete some.
    private let headroom: Int

    /// `configured` is the setting `log.spill`, and `used` the bytes that the disk's groups have spilled. `shortfall`
    /// is the space that an incoming snapshot lacks; all spilled entries must go if that would make it fit.
    public init(
        configured: Int, used: Int, totalBytes: UInt64, freeBytes: UInt64, shortfall: UInt64 = 0
    ) {
        let room = Int(clamping: freeBytes) - Int(DiskSpace.spare(of: totalBytes))
        let mustShrink = room < 0 || (shortfall > 0 && shortfall <= UInt64(used))
        headroom = mustShrink ? -used : min(min(configured, Int(totalBytes / 10)) - used, room)
    }

    /// The most bytes that a group may spill, given that it has spilled `kept`. Beyond the group's size a snapshot is
    /// cheaper. `groupBytes` is only called when that size may matter.
    public func limit(kept: Int, groupBytes: () -> UInt64) -> Int {
        let size = kept > Self.groupBytesMin / 2 ? Int(clamping: groupBytes()) : 0
        return max(0, min(kept + headroom, max(size, Self.groupBytesMin)))
    }
}
