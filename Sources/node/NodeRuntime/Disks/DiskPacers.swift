// Connects a disk's `WritePacing` to the threads of its engines.

import KVBase
import NodeCore
import ShardCore
import StorageAPI

/// The rate limiters for a disk's background writes, one for each pace in `WritePacing.Paces`.
struct DiskPacers {
    let tableFiles = WriteRateLimiter()
    let compactions = WriteRateLimiter()
    let tree = WriteRateLimiter()
    /// Deletes obsolete log segments on its own thread, because deleting them would stall the log's writer.
    let logDeleter: RateLimitedDeleter

    init() throws(DatabaseError) {
        logDeleter = try RateLimitedDeleter(
            compactions, threadName: "log-delete", descriptorsMax: 8)
    }

    func follow(_ paces: WritePacing.Paces) {
        tableFiles.follow(paces.tableFiles)
        compactions.follow(paces.compactions)
        tree.follow(paces.tree)
    }
}

extension WriteRateLimiter {
    fileprivate func follow(_ pace: WritePace?) {
        guard let pace else { return clear() }
        set(stepBytes: pace.stepBytes, restPercent: pace.restPercent)
    }
}

extension WritePacing.Conditions {
    init(of disk: Disk) {
        self.init()
        let (lsm, tree) = (disk.engine(.lsm).statistics, disk.engine(.btree).statistics)
        hasRequests = disk.scheduler.hasClients
        lsmMemtablePercent = lsm.memtablePercent
        treeMemtablePercent = tree.memtablePercent
        treeChanges = tree.appliedChanges
        oldestTreeView = tree.oldestView
        levelZeroFiles = lsm.levelZeroFiles
        compactionPendingBytes = lsm.compactionPendingBytes
        totalBytes = disk.size.totalBytes
        freeBytes = disk.lackOfSpace == nil ? disk.size.freeBytes : 0
    }
}
