// Who holds a shard of a quorum table, as the metadata store has it.

import KVBase
import QuorumCore
import ShardCore

struct OwnerRecord: Hashable, Sendable {
    var shard: ShardID
    var placement: QuorumPlacement
    /// Replicas that were made with the shard. Nothing was written before them, so they take writes without being filled.
    var firsts: [ReplicaID]

    func with(_ placement: QuorumPlacement) -> OwnerRecord {
        OwnerRecord(shard: shard, placement: placement, firsts: firsts)
    }

    func encode(into writer: inout ByteWriter) {
        placement.encode(into: &writer)
        writer.write(list: firsts) { $0.write($1) }
    }

    init(shard: ShardID, placement: QuorumPlacement, firsts: [ReplicaID]) {
        self.shard = shard
        self.placement = placement
        self.firsts = firsts
    }

    init(_ shard: ShardID, from reader: inout ByteReader) throws(DatabaseError) {
        self.shard = shard
        placement = try QuorumPlacement(from: &reader)
        firsts = try reader.readList(elementBytesMin: 4) { (reader) throws(DatabaseError) in
            try reader.read()
        }
    }
}
