// What a backup has of a table: the source of shards that are restored.

import KVBase

/// Records of a table as they were at a moment. Only their names: whoever reads them finds the objects that have them,
/// and by whichever objects, the same records come out.
public struct ArchivedRecords: Hashable, Sendable {
    /// The cluster that stored them.
    public var cluster: UInt64
    /// Of that cluster.
    public var table: TableID
    /// Of each key the highest version up to here counts.
    public var moment: Sequencer
    /// Only these of the users' keys. All, unless some of a HASH table's are wanted: a shard of a RANGE table has no
    /// others.
    public var keys: KeyRange

    public init(cluster: UInt64, table: TableID, moment: Sequencer, keys: KeyRange = .all) {
        self.cluster = cluster
        self.table = table
        self.moment = moment
        self.keys = keys
    }

    public func encode(into writer: inout ByteWriter) {
        writer.write(cluster)
        writer.write(table)
        writer.write(moment)
        writer.write(keys)
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        cluster = try reader.readUInt64()
        table = try reader.read()
        moment = try reader.readSequencer()
        keys = try reader.readKeyRange()
    }
}
