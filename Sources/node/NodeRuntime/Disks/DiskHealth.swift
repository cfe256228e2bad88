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

    /// Why restores are paused on this disk, or nil if they are not.
    var lackOfSpareSpace: String? {
        guard size.freeBytes < DiskSpace.spare(of: size.totalBytes) else { return nil }
        return
            "not enough disk space: the disk \(path) has \(size.freeBytes >> 20) MiB free,"
            + " which is reserved for client writes"
    }

    /// Why clients may write nothing but deletions here, or nil.
    var lackOfSpace: DatabaseError? {
        guard space.isFull || probes.obstacle?.fault == .full else { return nil }
        return DatabaseError(
            .full,
            "the disk \(path) is full (\(size.freeBytes >> 20) MiB free): only deletions are"
                + " accepted until space is freed")
    }

    /// Why a large commit cannot write so many more bytes here, or nil.
    func lackOfSpace(for bytes: Int) -> DatabaseError? {
        guard lackOfSpace != nil || !space.hasRoom(for: bytes) else { return nil }
        return DatabaseError(
            .full,
            "the disk \(path) has too little space (\(size.freeBytes >> 20) MiB free) for the changes"
                + " of this script or transaction; nothing was applied")
    }
}
