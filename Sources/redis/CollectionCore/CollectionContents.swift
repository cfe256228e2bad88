import KVBase
import ValueCore

/// An iterator over a collection of any type. It keeps one leaf page in memory at a time, plus the branch pages above
/// the leaves that it has read.
public enum CollectionContents {
    case list(Elements<ByteSlice>)
    /// The members, in the order of their hashes.
    case set(Elements<ByteSlice>)
    case sortedSet(Elements<ScoredMember>)
    /// The fields that have not expired, in the order of their names' hashes.
    case hash(Elements<HashField>)
    case stream(Elements<StreamEntry>, StoredStream.History, StreamGroups)

    /// Opens the collection `value`, which is stored at `key`. Only its pages are read from `store`, not the key's
    /// record. Nil if `value` is not a paged collection; an inline hash also gives nil.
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
