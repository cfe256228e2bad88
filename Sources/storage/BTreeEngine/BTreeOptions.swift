// The options of the B+ tree engine.

import StorageAPI

public struct BTreeOptions: Sendable {
    /// Refuse to start without the files of an earlier run.
    public var expectExisting = false
    /// Address space reserved for the tree, and so the most it can grow to. Reserving takes no disk
    /// space; when the system refuses, half is tried, and so on down to 1 GiB. Nil: by the size of
    /// the file system.
    public var mapBytes: Int?
    /// Beyond this much memory of unwritten changes, `apply` writes some to the tree and waits.
    public var overlayBytesMax = 256 << 20
    /// The approximate limit on the pages that one transaction changes, which LMDB keeps in memory.
    /// Only a single larger batch exceeds it.
    public var transactionBytesMax = 64 << 20
    /// While the pacer limits the rate, transactions are small and followed by pauses.
    public var pacer: WritePacer?
    /// Snapshots open at once.
    public var snapshotsMax = 500
    /// With less of the file system free, the pages of deleted ranges are returned to it.
    public var releaseBelowFreePercent: UInt64 = 15

    public init() {}

    /// With room for a file system that is enlarged while the tree is open. A process has about 127 TiB of address space
    /// for all of its disks, and some file systems report no bound.
    static func mapBytes(forFileSystemOf totalBytes: UInt64) -> Int {
        let spareBytesMin = 512 << 30
        let tebibytes = (Int(min(totalBytes, 63 << 40)) + spareBytesMin) >> 40 + 1
        return tebibytes << 40
    }
}
