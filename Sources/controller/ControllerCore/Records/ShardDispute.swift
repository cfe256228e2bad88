import KVBase
import ShardCore

/// Replicas that have different records of a shard, and form no majority.
struct ShardDispute: Hashable, Sendable {
    let group: GroupID
    let shard: ShardID
    let replicas: [ReplicaID]
    /// The first operation that began after the dispute was reported.
    let knownFrom: OperationID
}

extension ShardDispute {
    func encode(into writer: inout ByteWriter) {
        writer.write(group)
        writer.write(shard)
        writer.write(list: replicas) { writer, replica in writer.write(replica) }
        writer.write(knownFrom)
    }

    init(from reader: inout ByteReader) throws(DatabaseError) {
        group = try reader.read()
        shard = try reader.read()
        replicas = try reader.readList(elementBytesMin: 4) { (reader) throws(DatabaseError) in
            try reader.read()
        }
        knownFrom = try reader.read()
    }
}
