import KVBase
import ValueCore

/// A Redis list, stored as one tree with empty keys. Changes take effect with `save`; positions must be in the list.
public struct StoredList {
    private let record: CollectionRecord

    init(_ record: CollectionRecord) { self.record = record }

    /// Opens the list at `key`, or an empty one if the key is missing.
    public init(_ key: Bytes, in store: any RecordStore) throws(DatabaseError) {
        record = try .open(.list, key: key, in: store)
    }

    public init(replacing key: Bytes, in store: any RecordStore) throws(DatabaseError) {
        record = try .replacing(.list, key: key, in: store)
    }

    public var count: Int { record.primary.count }

    public func element(at position: Int) throws(DatabaseError) -> ByteSlice {
        try record.primary.seek(position: position).entry().value
    }

    public func elements(_ range: Range<Int>? = nil, reversed: Bool = false) -> Elements<ByteSlice>
    {
        Elements(record.primary.entries(range, reversed: reversed)) { $0.value }
    }

    public func insert(_ element: ByteSlice, at position: Int) throws(DatabaseError) {
        try CollectionLimits.check(element: element.count)
        let tree = record.primary
        try tree.insert(key: [], value: element, at: tree.seek(position: position))
    }

    public func replace(at position: Int, with element: ByteSlice) throws(DatabaseError) {
        try CollectionLimits.check(element: element.count)
        try record.primary.setValue(element, at: record.primary.seek(position: position))
    }

    public func remove(_ range: Range<Int>) throws(DatabaseError) {
        try record.primary.remove(range)
    }

    /// Removes the elements whose positions are outside `range`. Afterwards only `save` may be called.
    public func keepOnly(_ range: Range<Int>) throws(DatabaseError) {
        guard !record.discardsWhole(removing: count - range.count) else { return }
        try remove(range.upperBound..<count)
        try remove(0..<range.lowerBound)
    }

    public func save() throws(DatabaseError) { try record.save() }
}
