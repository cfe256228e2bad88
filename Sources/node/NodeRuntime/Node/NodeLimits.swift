// Size limits that are not settings. The simulator lowers them, so that a few records reach the paths of large data.

import BackupCore
import KVBase
import NodeCore
import ReplicationCore
import StorageAPI

struct NodeLimits {
    /// The Raft timings and limits. The setting `log.retain` overrides their `retainedBytesMax`.
    var tuning = Tuning()
    /// The most entry bytes that a replica applies in one turn, except for a single larger entry. That is about 5 ms of
    /// work, so that heartbeats and votes stay on time, and more than arrives in a turn under full load.
    var applyBytesMax = 256 << 10
    /// The highest cost, in bytes as `CommitParts` counts them, of a program's effects that are logged at once.
    /// Costlier effects are logged in parts, as a large commit.
    var singleCommitBytesMax = 2 << 20
    /// The most that one part of a large commit costs, except for a single larger record.
    var commitPartBytesMax = 128 << 10
    /// A follower accepts no entries beyond this many unapplied bytes, so that a stalled engine cannot exhaust memory.
    var backlogBytesMax = 256 << 20
    /// The most bytes of one step of background work, whatever the disk's budget allows.
    var grantBytesMax = Int.max
    /// The most bytes of a bulk transfer that are ingested at once.
    var sliceBytesMax = SliceSize.bytesMax
    /// A shard copy of up to this size goes through the log, not in slices.
    var loggedCopyBytesMax = RecordBlock.bytesTarget
    /// The CPU time and memory that a command, script or transaction may use on the event loop. If it needs more, it
    /// runs again on a worker thread.
    var programSlice = ProgramLimits(cpuTime: .milliseconds(2), memoryBytes: 4 << 20)
    /// The request bytes per turn at which the node starts to serve reads on several threads, with `ReadLane`s.
    var laneTurnBytesMin = LaneScheduler.turnBytesMin
    /// The size limit of the records in one page of the data backup, in bytes.
    var backupPageBytesMax = PageReading.bytesMax
    /// The bytes of changes below which a backup page is not copied again.
    var backupChangedBytesMin = PageIndex.changedBytesMin
    /// The most bytes of checkpointed log entries that the replicas of one disk keep in memory together.
    var diskRetainedBytesMax = Int.max
    /// The most bytes of entries that may wait for a disk's spill thread. Beyond that, spilled entries are dropped.
    var spillQueueBytesMax = 512 << 20
    /// The most bytes of one slice from each snapshot that a disk receives, and likewise from each shard copy. A
    /// transfer holds up to three slices.
    var diskSliceBytesMax = Int.max

    /// Derives the limits per disk from the memory that the process may use. Unlike claims on `NodeMemory`, they never
    /// make replication or a copy wait for clients.
    mutating func fit(memoryBytes: UInt64, diskCount: Int) {
        let bytes = Int(clamping: memoryBytes) / max(1, diskCount)
        diskRetainedBytesMax = bytes / 16
        spillQueueBytesMax = min(spillQueueBytesMax, bytes / 8)
        diskSliceBytesMax = bytes / 64
    }

    /// The most bytes in a slice of one of `count` snapshots, or shard copies, that a disk receives.
    func sliceShare(among count: Int) -> Int {
        max(RecordBlock.bytesTarget, diskSliceBytesMax / max(1, count))
    }
}
