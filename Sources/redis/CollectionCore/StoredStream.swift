// A Redis stream. Key of its first tree: the ID, big-endian. Value: the fields and values, each after its varint length.
// The second tree has the consumer groups, if there are any; see GroupRecord.swift.
//
// Attributes of the record, big-endian: last ID 16 | greatest deleted ID 16 | entries added 8.

import KVBase
import ValueCore

public struct StreamID: Hashable, Comparable, Sendable {
    public static let min = StreamID(0, 0)
    public static let max = StreamID(.max, .max)

    public var milliseconds: UInt64
    public var sequence: UInt64

    public init(_ milliseconds: UInt64, _ sequence: UInt64) {
        self.milliseconds = milliseconds
        self.sequence = sequence
    }

    public var text: String { "\(milliseconds)-\(sequence)" }

    public var successor: StreamID? {
        if sequence < .max { return StreamID(milliseconds, sequence + 1) }
        return milliseconds < .max ? StreamID(milliseconds + 1, 0) : nil
    }

    public var predecessor: StreamID? {
        if sequence > 0 { return StreamID(milliseconds, sequence - 1) }
        return milliseconds > 0 ? StreamID(milliseconds - 1, .max) : nil
    }

    public static func < (left: StreamID, right: StreamID) -> Bool {
        (left.milliseconds, left.sequence) < (right.milliseconds, right.sequence)
    }

    init(taking bytes: inout ByteSlice) throws(DatabaseError) {
        self.init(try bytes.takeOrdered(), try bytes.takeOrdered())
    }

    var key: ByteSlice {
        var writer = ByteWriter(reserving: 16)
        writer.write(ordered: milliseconds)
        writer.write(ordered: sequence)
        return writer.take()[...]
    }
}

public struct StreamEntry: Hashable, Sendable {
    public var id: StreamID
    /// The entry's field names and values, alternating.
    public var items: [ByteSlice]
}

extension StreamEntry {
    init(_ entry: CountedTree.Entry) throws(DatabaseError) {
        var (key, value) = (entry.key, entry.value)
        var items: [ByteSlice] = []
        while !value.isEmpty { items.append(try value.takeCounted()) }
        self.init(id: try StreamID(taking: &key), items: items)
    }
}

extension StoredStream.History {
    init(attributes: ByteSlice) throws(DatabaseError) {
        var bytes = attributes
        self.init(
            lastID: try StreamID(taking: &bytes), greatestDeletedID: try StreamID(taking: &bytes),
            entriesAdded: try bytes.takeOrdered())
    }
}

/// A Redis stream. Changes take effect with `save`, and positions must lie within the stream.
public struct StoredStream {
    /// The stream's metadata that outlives its entries.
    public struct History: Hashable, Sendable {
        public var lastID = StreamID.min
        public var greatestDeletedID = StreamID.min
        public var entriesAdded: UInt64 = 0
    }

    public var history = History()
    private let storedHistory: History
    private let record: CollectionRecord

    /// Opens the stream at `key`, or an empty one if the key is missing.
    public init(_ key: Bytes, in store: any RecordStore) throws(DatabaseError) {
        try self.init(.open(.stream, key: key, in: store))
    }

    init(_ record: CollectionRecord) throws(DatabaseError) {
        self.record = record
        if record.exists { history = try History(attributes: record.attributes) }
        storedHistory = history
    }

    public var exists: Bool { record.exists }
    public var count: Int { record.primary.count }
    public var groups: StreamGroups { StreamGroups(record) }

    public func entry(_ id: StreamID) throws(DatabaseError) -> StreamEntry? {
        let cursor = try record.primary.seek(id.key)
        return cursor.isMatch ? try StreamEntry(cursor.entry()) : nil
    }

    public func count(below id: StreamID, orEqual: Bool = false) throws(DatabaseError) -> Int {
        let cursor = try record.primary.seek(id.key)
        return cursor.position + (orEqual && cursor.isMatch ? 1 : 0)
    }

    public func entries(_ range: Range<Int>? = nil, reversed: Bool = false) -> Elements<StreamEntry>
    {
        Elements(record.primary.entries(range, reversed: reversed)) {
            (entry) throws(DatabaseError) in
            try StreamEntry(entry)
        }
    }

    /// Appends an entry of alternating field names and values. Precondition: `id` is above `history.lastID`.
    public mutating func append(_ items: [ByteSlice], as id: StreamID) throws(DatabaseError) {
        var writer = ByteWriter(reserving: items.reduce(0) { $0 + $1.count + 3 })
        for item in items { writer.write(counted: item) }
        try CollectionLimits.check(element: writer.count)
        let tree = record.primary
        try tree.insert(key: id.key, value: writer.take()[...], at: tree.seek(id.key))
        history.lastID = id
        history.entriesAdded &+= 1
    }

    /// Removes the entry `id`, and raises `history.greatestDeletedID` to it. Returns false if the entry was missing.
    public mutating func remove(_ id: StreamID) throws(DatabaseError) -> Bool {
        let cursor = try record.primary.seek(id.key)
        guard cursor.isMatch else { return false }
        try record.primary.remove(at: cursor.position)
        history.greatestDeletedID = max(history.greatestDeletedID, id)
        return true
    }

    public func removeFirst(_ count: Int) throws(DatabaseError) {
        try record.primary.remove(0..<count)
    }

    public func save() throws(DatabaseError) {
        if history != storedHistory || !record.exists && record.isChanged {
            record.attributes =
                history.lastID.key + history.greatestDeletedID.key
                + ByteSlice(ordered: history.entriesAdded)
        }
        try record.save()
    }
}
