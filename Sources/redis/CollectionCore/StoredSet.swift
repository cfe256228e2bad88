import KVBase
import ValueCore

/// A Redis set, stored as a `MemberTree` with empty values. Changes take effect with `save`.
public struct StoredSet {
    private let record: CollectionRecord

    init(_ record: CollectionRecord) { self.record = record }

    /// Opens the set at `key`, or an empty one if the key is missing.
    public init(_ key: Bytes, in store: any RecordStore) throws(DatabaseError) {
        record = try .open(.set, key: key, in: store)
    }

    public init(replacing key: Bytes, in store: any RecordStore) throws(DatabaseError) {
        record = try .replacing(.set, key: key, in: store)
    }

    public var count: Int { record.primary.count }

    public func contains(_ member: ByteSlice) throws(DatabaseError) -> Bool {
        try record.primary.seek(MemberKey.of(member)).isMatch
    }

    /// Returns the members in the order of their hashes.
    public func members() -> Elements<ByteSlice> { tree.all() }

    public func scan(from cursor: UInt64, count: Int) throws(DatabaseError) -> ScanPage<ByteSlice> {
        try tree.scan(from: cursor, count: count)
    }

    public func draws(repeats: Bool) -> Elements<ByteSlice> { tree.draws(repeats: repeats) }

    /// Adds `member` to the set. Returns false if it was already present.
    @discardableResult
    public func insert(_ member: ByteSlice) throws(DatabaseError) -> Bool {
        try CollectionLimits.check(member: member.count)
        let key = MemberKey.of(member)
        let cursor = try record.primary.seek(key)
        if !cursor.isMatch { try record.primary.insert(key: key, value: [], at: cursor) }
        return !cursor.isMatch
    }

    /// Removes `member` from the set. Returns false if it was missing.
    @discardableResult
    public func remove(_ member: ByteSlice) throws(DatabaseError) -> Bool {
        let cursor = try record.primary.seek(MemberKey.of(member))
        if cursor.isMatch { try record.primary.remove(at: cursor.position) }
        return cursor.isMatch
    }

    public func save() throws(DatabaseError) { try record.save() }

    private var tree: MemberTree<ByteSlice> { MemberTree(record) { member, _ in member } }
}
