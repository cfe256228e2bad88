import StorageAPI

public struct BTreeOptions: Sendable {
    /// Whether to refuse to start without the files of an earlier run.
    public var expectExisting = false
    /// The size of each of the tree's two maps, which limits its size. Reserving takes no disk
    /// space; if the system refuses, half is tried, and so on down to 1 GiB. Nil derives it from
    /// the size of the file system.
    public var mapBytes: Int?
    /// The memory limit for unwritten changes, beyond which `apply` writes some to the tree and
    /// waits.
    public var overlayBytesMax = 256 << 20
    /// The approximate limit on the pages that one transaction changes, which LMDB keeps in memory.
    /// Only a single larger batch exceeds it.
    public var transactionBytesMax = 64 << 20
    /// The rate limiter of background writes. While it is active, transactions are small and
    /// followed by pauses.
    public var rateLimiter: WriteRateLimiter?
    /// The most snapshots that may be open at once.
    public var snapshotsMax = 500
    /// The percentage of free space in the file system below which the pages of deleted ranges are given back to the
    /// file system.
    public var releaseBelowFreePercent: UInt64 = 15

    public init() {}

    /// Returns the address space to reserve for a tree on a file system of `totalBytes`, with a margin in case the file
    /// system is enlarged while the tree is open. The result is at most 64 TiB, because a process has about 127 TiB of
    /// address space for all of its disks, and some file systems report an unlimited size.
    static func mapBytes(forFileSystemOf totalBytes: UInt64) -> Int {
        let spareBytesMin = 512 << 30
        let tebibytes = (Int(min(totalBytes, 63 << 40)) + spareBytesMin) >> 40 + 1
        return tebibytes << 40
    }
}
