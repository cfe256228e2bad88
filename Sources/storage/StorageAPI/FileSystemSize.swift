// How large a file system is, and how much of it may still be written.

import Glibc

public struct FileSystemSize: Sendable {
    public let totalBytes: UInt64
    /// The free space, without what is reserved for root.
    public let freeBytes: UInt64

    /// Reads the size of the file system at `path`; nil if it reports none.
    public init?(at path: String) {
        var status = statvfs()
        guard statvfs(path, &status) == 0, status.f_frsize > 0 else { return nil }
        // File systems without a bound report as many blocks as can be counted.
        let blockBytes = UInt64(status.f_frsize)
        totalBytes = min(UInt64(status.f_blocks), .max / blockBytes) * blockBytes
        freeBytes = min(UInt64(status.f_bavail), .max / blockBytes) * blockBytes
    }

    /// Whether the file system at `path` is known to have less than `bytes` free.
    public static func lacks(_ bytes: some BinaryInteger, at path: String) -> Bool {
        FileSystemSize(at: path).map { $0.freeBytes < bytes } ?? false
    }
}
