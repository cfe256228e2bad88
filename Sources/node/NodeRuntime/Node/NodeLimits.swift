// Size limits that are not settings. The simulator lowers them, so that a few records reach the paths of large data.

import BackupCore
import NodeCore
import ReplicationCore
import StorageAPI

struct NodeLimits {
    /// The setting `log.retain` overrides `retainedBytesMax`.
    var tuning = Tuning()
    /// Most entry bytes that a replica applies in one turn, except for a single larger entry: about 5 ms of work, so
    /// that heartbeats and votes stay on time. More than a turn under full load brings.
    var applyBytesMax = 256 << 10
    /// Beyond it a follower accepts no more entries, so a stalled engine causes lag and does not exhaust memory.
    var backlogBytesMax = 256 << 20
    /// The most bytes of one step of background work, whatever the disk's budget allows.
    var grantBytesMax = Int.max
    /// The most bytes of a bulk transfer that are ingested at once.
    var sliceBytesMax = SliceSize.bytesMax
    /// A shard copy of up to this size goes through the log, not in slices.
    var loggedCopyBytesMax = RecordBlock.bytesTarget
    /// Request bytes per turn from which reads use lanes.
    var laneTurnBytesMin = LaneScheduler.turnBytesMin
    /// The bytes of records in one page of the data backup.
    var backupPageBytesMax = PageReading.bytesMax
    /// The bytes of changes below which a backup page is not copied again.
    var backupChangedBytesMin = PageIndex.changedBytesMin
}
