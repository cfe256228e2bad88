// Faults that a test injects between a node of the fleet and the controller.

import KVBase
import ShardCore

struct NodeFaults {
    /// It runs and reaches its peers, but no controller.
    var isCutOff = false
    var refusesReplicas = false
    var refusesHandovers = false
    /// It does not respond to requests to create a learner.
    var isStuck = false
    var loopDelay = Nanoseconds.zero
    /// The groups in which it refuses `ACKS ALL` writes.
    var blockedGroups: [GroupID] = []

    /// Reported for each disk. If nil, it reports no disks.
    var freeBytes: UInt64?
    var dataBytes: UInt64 = 0
    /// The space for replicas on one shared file system of 20 GiB. The disks fail when it is used up.
    var capacity: UInt64?
    var diskFailed = false

    /// Since when uploads to the data backup fail.
    var backupFailsSince: Instant?
    /// The backup has lost changes, and the copies that repair that are still to be taken.
    var hasBackupGap = false

    func apply(to heartbeat: inout NodeHeartbeat, isFull: Bool) {
        heartbeat.loopDelay = loopDelay
        for slot in heartbeat.replicas.indices where diskFailed {
            heartbeat.replicas[slot].state = .failed
        }
        heartbeat.disks = heartbeat.disks.compactMap { disk in
            guard let freeBytes else { return nil }
            return DiskReport(
                path: disk.path, state: diskFailed ? .failed : isFull ? .full : .healthy,
                fileSystem: capacity == nil ? 0 : 7,
                totalBytes: capacity == nil ? disk.totalBytes : 20 << 30, freeBytes: freeBytes,
                dataBytes: dataBytes)
        }
    }
}
