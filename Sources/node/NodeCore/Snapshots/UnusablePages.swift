/// Measures how many of a B+ tree's free pages a snapshot copy cannot use, because a reader still sees them or they are
/// too scattered. The tree takes a free page whenever it can, so pages that stay free while its file grows are unusable.
///
/// A measurement is outdated once the reader ends, so it applies only on a nearly full file system. There a sweep turns
/// the pages into free space, and the copy continues.
public struct UnusablePages: Sendable {
    /// The growth of the file over which the free pages are observed. It exceeds the growth by one transaction, which
    /// can never use the pages that its predecessor has freed.
    private static let growthBytes: UInt64 = 8 << 20

    private var unusableBytes: UInt64 = 0
    /// The least size of the file and of its free pages since the current observation began.
    private var least: (fileBytes: UInt64, reusableBytes: UInt64)?

    public init() {}

    /// Records that the tree's file takes `fileBytes` of the disk, and returns `room` without the unusable pages.
    public mutating func subtracting(from room: SnapshotCapacity, fileBytes: UInt64)
        -> SnapshotCapacity
    {
        let current = (fileBytes: fileBytes, reusableBytes: room.reusableBytes)
        var least = least ?? current
        least = (min(least.fileBytes, fileBytes), min(least.reusableBytes, room.reusableBytes))
        if fileBytes - least.fileBytes >= Self.growthBytes {
            (unusableBytes, least) = (least.reusableBytes, current)
        }
        self.least = least
        unusableBytes = min(unusableBytes, room.reusableBytes)
        guard room.freeBytes < 2 * room.reservedBytes else { return room }
        var room = room
        room.reusableBytes -= unusableBytes
        return room
    }
}
