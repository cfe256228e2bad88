// The state of a node that the fleet does not model, because forecasts do not need it.

import KVBase
import NodeCore
import ShardCore

@testable import ControllerCore

struct NodeShell {
    var connection: ConnectionID?
    var isAdmitted = false
    /// The stored shards of quorum tables, by replica. For look-up only.
    var ranges: [ReplicaID: SortedRecords<ShardID, SimulatedRange>] = [:]
    /// What it was told to upload to the data backup.
    var assignments: [UploadAssignment]?
    /// The latest request for each shard, which cancels earlier ones.
    var digestsAsked: [ShardID: LogIndex] = [:]
    /// The highest format version that its program supports.
    var highest = FormatVersion.highest
    var formatVersions = NodeFormatUpgrade(DiskFormatVersions())
    /// Keeps announcements of format versions in order.
    var hearsAfter = Instant.origin
}
