// The file system of a data directory: its free space, and the reserve files that `DiskSpace` asks for.

import Daemon
import Glibc
import KVBase
import NodeCore
import ReplicatedLog
import StorageAPI

struct Inodes: Sendable {
    var total: UInt64 = 0
    var free: UInt64 = 0

    var areUsedUp: Bool { total > 0 && free == 0 }
}

/// The file system of a data directory. All calls block, and may be made on any thread.
protocol Volume: Sendable {
    /// The size and free space of the file system, or nil if it does not report them.
    var space: (totalBytes: UInt64, freeBytes: UInt64)? { get }
    /// The file system's number of inodes, and how many are free. Both are zero if it has no fixed number.
    var inodes: Inodes { get }
    /// An ID of the file system, equal for directories that share one.
    var fileSystem: UInt64? { get }

    func createReserves(forFileSystemOf total: UInt64)
    func removeFirstReserve()
    func removeReserves()
}

extension Volume {
    var inodes: Inodes { Inodes() }

    /// Whether the file system is known to have less than `bytes` free.
    func lacks(_ bytes: UInt64) -> Bool { space.map { $0.freeBytes < bytes } ?? false }
}

/// The volume of a real data directory, which it keeps locked for as long as it exists.
struct DirectoryVolume: Volume {
    let fileSystem: UInt64?
    private let path: String
    private let lock: DirectoryLock
    private let reserve: String
    private let dropReserve: String

    init(path: String) throws(DatabaseError) {
        self.path = path
        lock = try DirectoryLock(directory: path)
        fileSystem = MountedDevice.number(of: path)
        reserve = path + "/reserve"
        dropReserve = path + "/reserve-for-drops"
    }

    var space: (totalBytes: UInt64, freeBytes: UInt64)? {
        FileSystemSize(at: path).map { ($0.totalBytes, $0.freeBytes) }
    }

    var inodes: Inodes {
        var status = statvfs()
        guard statvfs(path, &status) == 0 else { return Inodes() }
        return Inodes(total: UInt64(status.f_files), free: UInt64(status.f_favail))
    }

    func createReserves(forFileSystemOf total: UInt64) {
        Self.allocate(dropReserve, bytes: DiskSpace.dropReserveBytes(of: total))
        Self.allocate(reserve, bytes: DiskSpace.reserveBytes(of: total))
    }

    func removeFirstReserve() { unlink(reserve) }

    func removeReserves() {
        unlink(reserve)
        unlink(dropReserve)
    }

    /// Preallocates a reserve file. If the file system cannot do that, there is no reserve.
    private static func allocate(_ path: String, bytes: UInt64) {
        let file = open(path, O_WRONLY | O_CREAT | O_CLOEXEC, 0o640)
        guard file >= 0 else { return }
        // One that was copied from a larger file system is cut: given up, it would pass for room.
        if ftruncate(file, off_t(bytes)) != 0 || posix_fallocate(file, 0, off_t(bytes)) != 0 {
            unlink(path)
        }
        close(file)
    }
}
