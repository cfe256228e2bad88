// A step of an operation, before it is stored.

import KVBase
import ShardCore

/// What one step of an operation changes, in one transaction.
struct OperationChange: Sendable {
    var record: OperationRecord
    var group: GroupRecord?
    /// Who holds the shards of a group without a leader from now on.
    var owners: [OwnerRecord] = []
    var nodes: [Node] = []
    var retired: [RetiredReplica] = []
    /// What a finished move leaves in the group that the shard came from.
    var former: FormerShard?
    /// Nodes to which no replica is given any more, or again.
    var held: NodeID = .none
    var released: NodeID = .none
    /// Shards as they are from now on, and those that are no more.
    var shards: [Shard] = []
    var removedShards: [Shard] = []
    /// Of a table that is being restored, and that table where it is new: no map shows them.
    var hidden: [Shard] = []
    var hiddenTable: Table?
    /// Both tables of a swap, with the names under which they resume service.
    var swappedTables: [Table] = []
    var newGroups: [GroupRecord] = []
    var usesIDs = false

    /// Adds all but the operation itself and the counters of ids.
    func write(into transaction: inout MetadataTransaction) {
        if let group { transaction.put(group) }
        for owners in owners { transaction.put(owners) }
        for node in nodes { transaction.put(node) }
        for shard in shards { transaction.put(shard) }
        for shard in removedShards {
            transaction.changes.append(.delete(key: StoreKey.shard(shard.id)))
        }
        if let hiddenTable { transaction.put(hiddenTable) }
        for table in swappedTables { transaction.put(table) }
        for shard in hidden { transaction.put(shard) }
        for group in newGroups { transaction.put(group) }
        for replica in retired {
            transaction.put(StoreKey.retired(replica.replica)) { replica.encode(into: &$0) }
        }
        if let former {
            transaction.put(StoreKey.former(record.id)) { former.encode(into: &$0) }
        }
        if held != .none { transaction.put(StoreKey.held(held)) { _ in } }
        if released != .none {
            transaction.changes.append(.delete(key: StoreKey.held(released)))
        }
    }
}
