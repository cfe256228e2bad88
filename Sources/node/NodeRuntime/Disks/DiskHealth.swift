// What an error of a disk means, told apart here alone, and how much room is left on it.
//
// Slow, full and exhausted pass by themselves and end nothing: the caller retries, and the threads
// of log and engines wait. Only what does not pass ends a disk.

import KVBase
import NodeCore
import ShardCore

extension Disk {
    /// Handles any storage error of this disk, and fails the disk if the error is permanent.
    func report(_ error: DatabaseError) {
        if error.fault?.isTransient != true { fail(error) }
    }

    /// The disk's state, as it is reported to controllers.
    var state: DiskReport.State {
        if failure != nil { return .failed }
        if lackOfSpace != nil { return .full }
        return probes.isSlow ? .slow : .healthy
    }

    /// The reason why restores are paused on this disk, which is that its free space is reserved for client writes. It
    /// is nil if there is enough space.
    var lackOfSpareSpace: String? {
        guard size.freeBytes < DiskSpace.spare(of: size.totalBytes) else { return nil }
        return
            "not enough disk space: the disk \(path) has \(size.freeBytes >> 20) MiB free,"
            + " which is reserved for client writes"
    }

    /// The error with which to refuse all client writes but deletions while the disk is full, or nil if it has space.
    var lackOfSpace: DatabaseError? {
        guard space.isFull || probes.obstacle?.fault == .full else { return nil }
        let (left, remedy) =
            inodes.areUsedUp
            ? ("no inodes", "files are removed") : ("\(size.freeBytes >> 20) MiB", "space is freed")
        return DatabaseError(
            .full,
            "the disk \(path) is full (\(left) free): only deletions are accepted until \(remedy)")
    }

    /// Returns the error with which to refuse a large commit if the disk has no room for `bytes` more bytes, and
    /// otherwise nil.
    func lackOfSpace(for bytes: Int) -> DatabaseError? {
        guard lackOfSpace != nil || !space.hasRoom(for: bytes) else { return nil }
        return DatabaseError(
            .full,
            "the disk \(path) has too little space (\(size.freeBytes >> 20) MiB free) for the changes"
                + " of this script or transaction; nothing was applied")
    }
}
