// The files that hold space back for a full disk; `DiskSpace` decides when they come and go.

import Glibc
import NodeCore

/// All calls block.
struct ReserveFiles: Sendable {
    private let reserve: String
    private let dropReserve: String

    init(in directory: String) {
        reserve = directory + "/reserve"
        dropReserve = directory + "/reserve-for-drops"
    }

    func create(forFileSystemOf total: UInt64) {
        Self.allocate(dropReserve, bytes: DiskSpace.dropReserveBytes(of: total))
        Self.allocate(reserve, bytes: DiskSpace.reserveBytes(of: total))
    }

    func removeFirst() { unlink(reserve) }

    func removeBoth() {
        unlink(reserve)
        unlink(dropReserve)
    }

    /// Where the file system cannot reserve there is none.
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
