/// Measures how many of a B+ tree's free pages a snapshot copy cannot use, because a reader still sees them or they are
/// too scattered. The tree takes a free page whenever it can, so pages that stay free while its file grows are unusable.
///
/// A measurement holds until the oldest reader ends. It applies only on a nearly full file system, since elsewhere a
/// copy loses nothing by trying.
public struct UnusablePages: Sendable {
    private struct Observation {
        let fileBytes: UInt64
        let reusableBytes: UInt64
        var reusableBytesMin: UInt64

        init(fileBytes: UInt64, reusableBytes: UInt64) {
            (self.fileBytes, self.reusableBytes) = (fileBytes, reusableBytes)
            reusableBytesMin = reusableBytes
        }
    }

    /// An observation ends when the file has grown by this much. A transaction cannot use the pages that its
    /// predecessor has freed, so this is more than one transaction of a copy writes.
    private static let growthBytes: UInt64 = 8 << 20
    /// If the tree takes this many bytes of free pages during an observation, they are usable. The file then grows only
    /// because some of them are holes.
    private static let reusedBytesMin: UInt64 = 1 << 20

    /// Whether the last result lacked pages that an open reader may hold. Dropping records then frees nothing either.
    public private(set) var awaitsReader = false
    private var unusableBytes: UInt64 = 0
    private var observation: Observation?
    private var oldestReader: UInt64?

    public init() {}

    /// Returns `room` without the unusable pages. `fileBytes` is the disk space of the tree's file, and `oldestReader`
    /// identifies its oldest open view.
    public mutating func subtracting(
        from room: SnapshotCapacity, fileBytes: UInt64, oldestReader: UInt64?
    ) -> SnapshotCapacity {
        if self.oldestReader != nil, self.oldestReader != oldestReader { self = UnusablePages() }
        self.oldestReader = oldestReader
        observe(Observation(fileBytes: fileBytes, reusableBytes: room.reusableBytes))
        let withheldBytes = room.freeBytes < 2 * room.reservedBytes ? unusableBytes : 0
        awaitsReader = withheldBytes > 0 && oldestReader != nil
        var room = room
        room.reusableBytes -= withheldBytes
        return room
    }

    private mutating func observe(_ now: Observation) {
        unusableBytes = min(unusableBytes, now.reusableBytes)
        guard var current = observation, now.fileBytes >= current.fileBytes else {
            observation = now
            return
        }
        current.reusableBytesMin = min(current.reusableBytesMin, now.reusableBytes)
        if now.fileBytes - current.fileBytes >= Self.growthBytes {
            let isReusing = current.reusableBytes - current.reusableBytesMin >= Self.reusedBytesMin
            (unusableBytes, current) = (isReusing ? 0 : current.reusableBytesMin, now)
        }
        observation = current
    }
}
