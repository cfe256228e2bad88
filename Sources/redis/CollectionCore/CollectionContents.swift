import KVBase
import ValueCore

/// An iterator over a collection of any type. It holds one leaf at a time, and the branches above those read.
public enum CollectionContents {
    case list(Elements<ByteSlice>)
    /// The members, in the order of their hashes.
    case set(Elements<ByteSlice>)
    case sortedSet(Elements<ScoredMember>)
    /// The fields that have not expired, in the order of their names' hashes.
    case hash(Elements<HashField>)
    case stream(Elements<StreamEntry>, StoredStream.History, StreamGroups)

    /// Opens the collection `value`, which is stored at `key`; only its pages are read. Nil if it is not a collection.
    public init?(_ value: NewValue, key: Bytes, in store: any RecordStore) throws(DatabaseError) {
        func record() throws(DatabaseError) -> CollectionRecord {
            try CollectionRecord(value, key: key, in: store)
        }
        switch value.kind {
        case .list: self = .list(StoredList(try record()).elements())
        case .set: self = .set(StoredSet(try record()).members())
        case .sortedSet: self = .sortedSet(StoredSortedSet(try record()).elements())
        case .pagedHash: self = .hash(try PagedHash(value, key: key, in: store).fields())
        case .stream:
            let stream = try StoredStream(record())
            self = .stream(stream.entries(), stream.history, stream.groups)
        case .string, .hash, .table, .page: return nil
        }
    }
}
