// Pending deletions: replaced replicas, and the data of shards that moved to another group.

import KVBase
import ShardCore

public struct PendingDeletions: Sendable {
    /// Deleted when their nodes answer.
    public private(set) var retired = SortedRecords<ReplicaID, RetiredReplica>()
    /// Where the logs of retired replicas end, as heard last.
    private(set) var ends = SortedRecords<ReplicaID, LogEnd>()
    /// By the operation that moved the shard.
    public private(set) var former = SortedRecords<OperationID, FormerShardRelease>()
    /// The next look at either.
    var retiredLookAt: Instant = .origin
    var formerLookAt: Instant = .origin

    /// As the store has them.
    init(_ retired: [RetiredReplica], _ former: [FormerShard]) {
        for replica in retired { keep(replica) }
        for shard in former { keep(shard) }
    }

    func retired(on node: NodeID) -> [RetiredReplica] {
        retired.elements.filter { $0.node == node }
    }

    mutating func keep(_ replica: RetiredReplica) { retired.set(replica, for: replica.replica) }

    /// It is deleted, or nobody will.
    @discardableResult
    mutating func remove(_ replica: ReplicaID) -> RetiredReplica? {
        ends.remove(replica)
        return retired.remove(replica)
    }

    mutating func hear(_ end: LogEnd, of replica: ReplicaID) { ends.set(end, for: replica) }

    mutating func keep(_ shard: FormerShard) {
        former.set(FormerShardRelease(record: shard), for: shard.operation)
        if shard.departure == .handedOver { formerLookAt = .origin }
    }

    mutating func update(_ id: OperationID, _ body: (inout FormerShardRelease) -> Void) {
        former.update(id, body)
    }

    mutating func remove(_ id: OperationID) { former.remove(id) }
}
