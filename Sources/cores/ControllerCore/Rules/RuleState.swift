// What the rules remember between two looks. Durable are only the histories and, roughly,
// for how long seams have been cold.

import KVBase
import ShardCore

struct RuleState: Sendable {
    /// A group above its rating, and since when without a break.
    struct HotGroup: Sendable {
        var group: GroupID
        var since: Instant
    }

    /// A boundary between two shards that a split has made.
    struct Seam: Hashable, Sendable {
        var lower: ShardID
        var upper: ShardID
    }

    /// Two shards at a seam that are cold. Stored every few minutes, so that another controller counts
    /// on. Wall clock in milliseconds since 1970.
    struct ColdSeam: Hashable, Sendable {
        /// In the key, not in the value.
        var upper: ShardID
        var since: UInt64
        /// The last time when they were known to be cold.
        var seen: UInt64
        /// `seen` as it is in the store; 0 for not there.
        var stored: UInt64 = 0

        func encode(into writer: inout ByteWriter) {
            writer.write(since)
            writer.write(seen)
        }

        init(_ upper: ShardID, since: UInt64) {
            self.upper = upper
            self.since = since
            seen = since
        }

        init(_ upper: ShardID, from reader: inout ByteReader) throws(DatabaseError) {
            self.upper = upper
            since = try reader.readUInt64()
            seen = try reader.readUInt64()
            stored = seen
        }
    }

    /// The next look of all rules.
    var checkAt: Instant = .origin
    /// Settings in the store that are not allowed, for the decision log.
    var objections: [String] = []
    /// As the controller before stored them, by the wall clock that it had; empty once this one has its own.
    var maintenances: [(node: NodeID, until: UInt64)] = []
    /// What that clock showed last; nil when it is not known.
    var clockBefore: UInt64?
    /// The next time that maintenances are stored, with what is left of them.
    var maintenancesStoreAt: Instant = .origin
    /// What shards have been through, for those that any operation has worked on.
    var histories = SortedRecords<ShardID, ShardHistory>()
    /// The histories have changed since `seams` were found.
    var isOrderOld = true
    var hot = SortedRecords<GroupID, HotGroup>()
    /// Shards above `split.bytes`, sorted.
    var large: [ShardID] = []
    /// In order of tables and keys; found anew when `isOrderOld`.
    var seams: [Seam] = []
    /// The seam that was looked at last.
    var seamCursor = 0
    /// Seams of which the two sides are cold without a break, by the upper shard.
    var cold = SortedRecords<ShardID, ColdSeam>()
    /// Followers that are behind their leaders, and groups where most are.
    var lags = SortedRecords<ReplicaID, Lag>()
    var burdened: [GroupID] = []
    var lagCheckAt: Instant = .origin
    /// Since when groups have no shards without a break, and nothing is about to give them any.
    var empty = SortedRecords<GroupID, Instant>()
    var balanceAt: Instant = .origin
    var bytesLookAt: Instant = .origin
    /// The next look at who sends changes to the backup of the data.
    var dutiesAt: Instant = .origin
    /// Since when the load of the groups is far apart.
    var unevenSince: Instant?
    /// The next look at how leaders are spread, and the one that is on its way for that.
    var leadersLookAt: Instant = .origin
    var leaderMove: (group: GroupID, to: NodeID, command: UInt64)?
    /// The next look of repair, and of that at zones.
    var repairLookAt: Instant = .origin
    var zonesLookAt: Instant = .origin
    var substitutesLookAt: Instant = .origin
    /// What its last look found: why it waits, and the groups that it mends soon, with the damaged nodes.
    var repairWait: Repair.Wait?
    var repairClaims: [(group: GroupID, node: NodeID)] = []
    /// When no node could take a replica of a group last. For look-up only.
    var repairTriedAt: [GroupID: Instant] = [:]
    /// Replicas on nodes that are down here, while their leader heard them less than `repair.after` ago: when that was.
    /// For look-up only.
    var heardByLeaderAt: [ReplicaID: Instant] = [:]
}
