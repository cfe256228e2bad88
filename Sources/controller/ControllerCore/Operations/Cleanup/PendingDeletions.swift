import KVBase
import ShardCore

/// The data that is still to be deleted: retired replicas, and former copies of shards that have moved.
public struct PendingDeletions: Sendable {
    /// The retired replicas, which are deleted once their nodes respond.
    public private(set) var retired = SortedRecords<ReplicaID, RetiredReplica>()
    /// The last reported log end of each retired replica.
    private(set) var ends = SortedRecords<ReplicaID, LogEnd>()
    /// The former copies of moved shards, by the operation that moved each.
    public private(set) var former = SortedRecords<OperationID, FormerShardRelease>()
    /// When the sweep of retired replicas is next due. `formerSweepAt` is the same for former copies of shards.
    var retiredSweepAt: Instant = .origin
    var formerSweepAt: Instant = .origin

    init(_ retired: [RetiredReplica], _ former: [FormerShard]) {
        for replica in retired { add(replica) }
        for shard in former { add(shard) }
    }

    func retired(on node: NodeID) -> [RetiredReplica] {
        retired.elements.filter { $0.node == node }
    }

    mutating func add(_ replica: RetiredReplica) { retired.set(replica, for: replica.replica) }

    /// Stops tracking a retired replica that has been deleted, or never will be, and returns its record.
    @discardableResult
    mutating func remove(_ replica: ReplicaID) -> RetiredReplica? {
        ends.remove(replica)
        return retired.remove(replica)
    }

    mutating func recordLogEnd(_ end: LogEnd, of replica: ReplicaID) { ends.set(end, for: replica) }

    mutating func add(_ shard: FormerShard) {
        former.set(FormerShardRelease(record: shard), for: shard.operation)
        if shard.departure == .handedOver { formerSweepAt = .origin }
    }

    mutating func update(_ id: OperationID, _ body: (inout FormerShardRelease) -> Void) {
        former.update(id, body)
    }

    mutating func remove(_ id: OperationID) { former.remove(id) }
}
