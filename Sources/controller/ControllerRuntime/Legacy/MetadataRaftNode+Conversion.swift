import KVBase
import MetadataCore
import Threads

extension MetadataRaftNode {
    /// The cluster ID in the state of a single-process store, or a new ID if it has none.
    static func cluster(in state: RevisionedState) throws(DatabaseError) -> UInt64 {
        guard let record = state.get(Bytes("controller/cluster".utf8)) else {
            return Host.randomSeed()
        }
        return try ByteReader.decode(record.value) { (reader) throws(DatabaseError) in
            try reader.readUInt64()
        }
    }
}
