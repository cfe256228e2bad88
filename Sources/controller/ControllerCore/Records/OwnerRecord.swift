// The stored owners of a quorum table's shard.

import KVBase
import QuorumCore

struct OwnerRecord: Hashable, Sendable {
    var shard: ShardID
    var placement: QuorumPlacement
    /// The replicas created with the shard. They missed no writes, so they need no initial copy.
    var initialReplicas: [ReplicaID]

    func with(_ placement: QuorumPlacement) -> OwnerRecord {
        OwnerRecord(shard: shard, placement: placement, firsts: initialReplicas)
    }

    func encode(into writer: inout ByteWriter) {
        placement.encode(into: &writer)
        writer.write(list: initialReplicas) { $0.write($1) }
    }

    init(shard: ShardID, placement: QuorumPlacement, firsts: [ReplicaID]) {
        self.shard = shard
        self.placement = placement
        self.initialReplicas = firsts
    }

    init(_ shard: ShardID, from reader: inout ByteReader) throws(DatabaseError) {
        self.shard = shard
        placement = try QuorumPlacement(from: &reader)
        initialReplicas = try reader.readList(elementBytesMin: 4) {
            (reader) throws(DatabaseError) in
            try reader.read()
        }
    }
}
