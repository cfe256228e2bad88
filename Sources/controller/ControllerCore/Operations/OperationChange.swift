import KVBase
import ShardCore

/// What one step of an operation changes, in one transaction.
struct OperationChange: Sendable {
    var record: OperationRecord
    var group: GroupRecord?
    /// The new owners of shards of quorum tables.
    var owners: [OwnerRecord] = []
    var nodes: [Node] = []
    var retired: [RetiredReplica] = []
    /// The copy of the shard that a finished move leaves in its source group, to be deleted later.
    var former: FormerShard?
    /// The node to mark as held, or `.none`. A held node receives no replicas until it is released.
    var held: NodeID = .none
    var released: [NodeID] = []
    var weights: [(node: NodeID, weight: UInt8)] = []
    /// The shards to store. `removedShards` are the shards to delete.
    var shards: [Shard] = []
    var removedShards: [Shard] = []
    /// The shards of a table that is being restored. `hiddenTable` is that table, if it is new. Neither appears in the
    /// cluster map.
    var hidden: [Shard] = []
    var hiddenTable: Table?
    /// Both tables of a swap, with the names under which they resume service.
    var swappedTables: [Table] = []
    /// Tables with a new engine or replica count. They take effect before they are durable; see `OperationStore.save`.
    var alteredTables: [Table] = []
    var newGroups: [GroupRecord] = []
    /// Whether IDs were allocated for this change, so that their counters must be stored with it.
    var usesIDs = false

    /// Adds the changes to the transaction, except for the operation's record and the ID counters.
    func write(into transaction: inout MetadataTransaction) {
        if let group { transaction.put(group) }
        for owners in owners { transaction.put(owners) }
        for node in nodes { transaction.put(node) }
        for shard in shards { transaction.put(shard) }
        for shard in removedShards {
            transaction.changes.append(.delete(key: StoreKey.shard(shard.id)))
        }
        if let hiddenTable { transaction.put(hiddenTable) }
        for table in swappedTables + alteredTables { transaction.put(table) }
        for shard in hidden { transaction.put(shard) }
        for group in newGroups { transaction.put(group) }
        for replica in retired { transaction.put(replica) }
        if let former {
            transaction.put(StoreKey.former(record.id)) { former.encode(into: &$0) }
        }
        if held != .none { transaction.put(StoreKey.held(held)) { _ in } }
        for node in released { transaction.changes.append(.delete(key: StoreKey.held(node))) }
        for (node, weight) in weights { transaction.put(weight: weight, of: node) }
    }
}

extension MetadataTransaction {
    /// Adds the change that stores a node's weight. The default weight is stored as the absence of a record.
    mutating func put(weight: UInt8, of node: NodeID) {
        if weight == NodeStatus.defaultWeight {
            changes.append(.delete(key: StoreKey.weight(node)))
        } else {
            put(StoreKey.weight(node)) { $0.write(weight) }
        }
    }
}
