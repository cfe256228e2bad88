// How records and a replica's own state lie in an engine.
//
// Record:  key   = store 4 (big-endian) | table 4 (big-endian) | routed key
//          value = sequencer 16 | flags 1 | [deadline 8] | value
// Part:    key   = store 4 | 00 00 00 00 | shard 4 | part 4, value as of a record (`LargeCommit`).
// State:   key   = store 4 | FF FF FF FF | one letter
// Catalog: key   = 00 00 00 00 | "g" | group 4 | replica 4, value = store 4
// Removed: key   = 00 00 00 00 | "x" | group 4 | replica 4, value = ranges still to be deleted
// Range:   key   = store 4 | FF FF FF FF | "q" | shard 4, value = `HeldRange`, of a replica that follows no leader.
//          Behind the shard 1 and a routed key: sum 8 and count 8 of a part (`KeySums`).
//          Behind the shard 2 and a sequencer, 16, in its order: the routed key of that delete.
//          "q" alone stands in every store of such a replica.
// Journal: key   = store 4 | FF FF FF FF | "j" | index 8, value: JournalRecord.swift. "j" alone marks a store that keeps one.
// Owed:    key   = 00 00 00 00 | "o" | group 4 | replica 4, value = index 8 | term 8
// Frozen:  key   = store 4 | FF FF FF FF | "h" | shard 4, value = epoch 4.
// Span:    key   = 00 00 00 00 | "m" | first key, value = physical store 4 | end key (`StoreMap`).
//
// A *store* is one replica's place in the engine of its disk. A snapshot is received into a new
// store, and the catalog switches to it in one batch. Overhead per record: 8 + 17 bytes, 2 more in
// HASH tables; a deadline takes 8 more.

import KVBase
import ReplicationCore
import ShardCore
import ValueCore

public struct StoreID: IntegerIdentity {
    public let rawValue: UInt32
    public init(rawValue: UInt32) { self.rawValue = rawValue }
}

public enum StorageLayout {
    public static let storeByteCount = 4
    public static let keyPrefixByteCount = 8
    public static let recordHeaderByteCount = Sequencer.byteCount + 1
    /// Record overhead in bytes, the virtual range of HASH tables included.
    public static let recordOverheadMax = keyPrefixByteCount + 2 + recordHeaderByteCount

    /// The bit of a record's flags that marks a tombstone. The others describe the value's format (`StoredValue`).
    public static let tombstoneFlag: UInt8 = 1

    /// Allocates the storage key of a routed key, for range bounds. Hot paths use `StorageKey` instead.
    public static func key(_ store: StoreID, _ table: TableID, _ routedKey: Bytes) -> Bytes {
        bigEndian(store.rawValue) + bigEndian(table.rawValue) + routedKey
    }

    /// Returns the range of storage keys that holds the table's records with routed keys in `range`.
    public static func range(_ store: StoreID, _ table: TableID, _ range: KeyRange) -> KeyRange {
        KeyRange(
            start: key(store, table, range.start),
            end: range.end.map { key(store, table, $0) }
                ?? key(store, TableID(table.rawValue + 1), []))
    }

    /// The storage keys of a key range in a quorum replica's backup stream (`StreamKey`).
    public static func range(_ store: StoreID, ofStream range: KeyRange) -> KeyRange {
        KeyRange(
            start: bigEndian(store.rawValue) + StreamKey.stored(range.start),
            end: range.end.map { bigEndian(store.rawValue) + StreamKey.stored($0) })
    }

    /// The key of a part of a large commit. Parts lie among the records, under a table ID that is never used, so that
    /// snapshots carry them.
    public static func partKey(_ store: StoreID, _ shard: ShardID, ofCommit part: UInt32) -> Bytes {
        key(store, .none, bigEndian(shard.rawValue) + bigEndian(part))
    }

    /// Returns the range of storage keys that holds the parts of the shard's large commit.
    public static func commitParts(_ store: StoreID, of shard: ShardID) -> KeyRange {
        KeyRange(
            start: partKey(store, shard, ofCommit: 0), end: partKey(store, shard, ofCommit: .max))
    }

    /// Returns the range of storage keys that holds the records of all tables in the store.
    public static func records(_ store: StoreID) -> KeyRange {
        KeyRange(start: key(store, TableID(0), []), end: key(store, TableID(UInt32.max), []))
    }

    /// Returns the range of all storage keys of the store, including its state records.
    public static func range(_ store: StoreID) -> KeyRange {
        KeyRange(start: bigEndian(store.rawValue), end: bigEndian(store.rawValue + 1))
    }

    /// Returns the store ID at the start of a storage key, or nil if the key is too short to have one.
    public static func store(of key: UnsafeRawBufferPointer) -> StoreID? {
        guard key.count >= 4 else { return nil }
        return StoreID(UInt32(bigEndian: key.loadUnaligned(as: UInt32.self)))
    }

    /// The key of the record with the store's applied index, term and sequencer floor.
    public static func appliedKey(_ store: StoreID) -> Bytes { stateKey(store, "a") }
    /// The key of the encoded `GroupState`.
    public static func stateKey(_ store: StoreID) -> Bytes { stateKey(store, "s") }
    /// The key of the cursors that `GroupState.encodeCursors` writes.
    public static func cursorsKey(_ store: StoreID) -> Bytes { stateKey(store, "c") }
    /// The key of the list of ranges whose tombstones are still to be deleted.
    public static func sweepKey(_ store: StoreID) -> Bytes { stateKey(store, "t") }
    /// The key of the list of ranges whose records are still to be deleted.
    public static func garbageKey(_ store: StoreID) -> Bytes { stateKey(store, "g") }
    /// The key that exists while the store's records may differ from those of the other replicas (Resync.swift).
    public static func suspectKey(_ store: StoreID) -> Bytes { stateKey(store, "d") }
    /// The key of the store's encoded `ImportHints`, which is absent if there are none.
    public static func importHintsKey(_ store: StoreID) -> Bytes { stateKey(store, "i") }
    /// The key of the store's encoded `RetainedRanges`, which is absent if there are none. From format version 8.
    public static func retainedKey(_ store: StoreID) -> Bytes { stateKey(store, "l") }

    /// Returns the key that marks a fenced shard whose records can be handed over: this store applied the fence itself,
    /// and still has the records.
    public static func frozenKey(_ store: StoreID, _ shard: ShardID) -> Bytes {
        stateKey(store, "h") + bigEndian(shard.rawValue)
    }

    /// Returns the key that marks a fenced shard whose records another store has taken in a handover, so that the
    /// shard's range is empty in this store.
    public static func givenKey(_ store: StoreID, _ shard: ShardID) -> Bytes {
        stateKey(store, "e") + bigEndian(shard.rawValue)
    }

    /// The key of the log position of the snapshot from which the store was created, or the initial position if it
    /// began empty. Stores created by release 0.1 get it when a later release opens them.
    public static func snapshotKey(_ store: StoreID) -> Bytes { stateKey(store, "p") }

    /// Returns the key range of the store's change journal, which lists changed keys for snapshot transfers. A record
    /// at the range's first key marks a store that keeps a journal.
    public static func journal(_ store: StoreID) -> KeyRange {
        KeyRange(start: stateKey(store, "j"), end: stateKey(store, "k"))
    }
    /// Returns the key of the change journal record for the batch that ends at the log index `index`.
    public static func journalKey(_ store: StoreID, _ index: LogIndex) -> Bytes {
        stateKey(store, "j") + bigEndian(index.rawValue)
    }

    /// Returns the key prefix of a quorum replica's shard metadata. A record at exactly this key marks the store as
    /// belonging to a quorum replica.
    public static func rangesKey(_ store: StoreID) -> Bytes { stateKey(store, "q") }
    public static func rangeKey(_ store: StoreID, _ shard: ShardID) -> Bytes {
        rangesKey(store) + bigEndian(shard.rawValue)
    }
    /// Returns the key that stores the checksum and count of the leaf (`KeySums`) of a quorum shard that begins at the
    /// routed key `start`.
    public static func partKey(_ store: StoreID, _ shard: ShardID, _ start: Bytes) -> Bytes {
        rangeKey(store, shard) + [1] + start
    }
    /// Returns the key that indexes a quorum shard's delete of `key` by its sequencer. It ends with a hash of `key`,
    /// because two deletes of one batch may have the same sequencer.
    public static func deleteKey(
        _ store: StoreID, _ shard: ShardID, _ sequencer: Sequencer, of key: Bytes
    ) -> Bytes {
        deletesStart(store, shard, at: sequencer)
            + bigEndian(key.withUnsafeBytes { stableHash($0) })
    }

    /// The lower bound of the keys of a quorum shard's recorded deletes with this sequencer or a higher one.
    public static func deletesStart(
        _ store: StoreID, _ shard: ShardID, at sequencer: Sequencer
    ) -> Bytes {
        rangeKey(store, shard) + [2] + bigEndian(sequencer.time) + bigEndian(sequencer.counter)
            + bigEndian(sequencer.node.rawValue)
    }

    /// Returns the sequencer in a `deleteKey`, or nil if `key` does not have the length of one.
    public static func deleteSequencer(_ key: UnsafeRawBufferPointer) -> Sequencer? {
        let offset = rangesKey(StoreID(0)).count + 5
        guard key.count == offset + Sequencer.byteCount + 8 else { return nil }
        return Sequencer(
            time: UInt64(
                bigEndian: key.loadUnaligned(fromByteOffset: offset, as: UInt64.self)),
            counter: UInt32(
                bigEndian: key.loadUnaligned(fromByteOffset: offset + 8, as: UInt32.self)),
            node: NodeID(
                UInt32(bigEndian: key.loadUnaligned(fromByteOffset: offset + 12, as: UInt32.self))))
    }

    public static func catalogKey(_ group: GroupID, _ replica: ReplicaID) -> Bytes {
        catalogPrefix + bigEndian(group.rawValue) + bigEndian(replica.rawValue)
    }

    public static let catalogRange = KeyRange(
        start: catalogPrefix, end: [0, 0, 0, 0, UInt8(ascii: "g") + 1])

    /// The key that marks a removed replica for ever, so that it is never created again.
    public static func tombstoneKey(_ group: GroupID, _ replica: ReplicaID) -> Bytes {
        tombstonePrefix + bigEndian(group.rawValue) + bigEndian(replica.rawValue)
    }

    /// The key of the last position of a log that the replica had to discard (`RestoredState.owed`).
    public static func owedKey(_ group: GroupID, _ replica: ReplicaID) -> Bytes {
        [0, 0, 0, 0, UInt8(ascii: "o")] + bigEndian(group.rawValue) + bigEndian(replica.rawValue)
    }

    public static let tombstoneRange = KeyRange(
        start: tombstonePrefix, end: [0, 0, 0, 0, UInt8(ascii: "x") + 1])

    /// The range of the keys under which an engine stores the spans of its `StoreMap`.
    public static let spanRange = KeyRange(
        start: [0, 0, 0, 0, UInt8(ascii: "m")], end: [0, 0, 0, 0, UInt8(ascii: "m") + 1])

    /// Returns the group and replica in a `catalogKey` or `tombstoneKey`, or nil if `key` does not have the length of
    /// one.
    public static func parseCatalogKey(_ key: UnsafeRawBufferPointer) -> (GroupID, ReplicaID)? {
        guard key.count == catalogPrefix.count + 8 else { return nil }
        func integer(_ offset: Int) -> UInt32 {
            UInt32(bigEndian: key.loadUnaligned(fromByteOffset: offset, as: UInt32.self))
        }
        let start = catalogPrefix.count
        return (GroupID(integer(start)), ReplicaID(integer(start + 4)))
    }

    public static func encodeApplied(_ position: LogPosition, floor: Sequencer, time: Timestamp?)
        -> Bytes
    {
        var writer = ByteWriter(reserving: 40)
        writer.write(position.index)
        writer.write(position.term)
        writer.write(floor)
        if let time { writer.write(time.milliseconds) }
        return writer.bytes
    }

    public static func decodeApplied(_ bytes: Bytes) throws(DatabaseError) -> (
        LogPosition, floor: Sequencer, time: Timestamp?
    ) {
        try ByteReader.decode(bytes) { (reader) throws(DatabaseError) in
            let index: LogIndex = try reader.read()
            let term: Term = try reader.read()
            let floor = try reader.readSequencer()
            let time = reader.isAtEnd ? nil : Timestamp(milliseconds: try reader.readUInt64())
            return (LogPosition(index: index, term: term), floor, time)
        }
    }

    public static func encode(_ position: LogPosition) -> Bytes {
        var writer = ByteWriter(reserving: 16)
        writer.write(position.index)
        writer.write(position.term)
        return writer.bytes
    }

    public static func decodePosition(_ bytes: Bytes) throws(DatabaseError) -> LogPosition {
        try ByteReader.decode(bytes) { (reader) throws(DatabaseError) in
            LogPosition(index: try reader.read(), term: try reader.read())
        }
    }

    private static let catalogPrefix: Bytes = [0, 0, 0, 0, UInt8(ascii: "g")]
    private static let tombstonePrefix: Bytes = [0, 0, 0, 0, UInt8(ascii: "x")]

    private static func stateKey(_ store: StoreID, _ letter: Unicode.Scalar) -> Bytes {
        bigEndian(store.rawValue) + bigEndian(UInt32.max) + [UInt8(ascii: letter)]
    }

    static func bigEndian(_ value: some FixedWidthInteger) -> Bytes {
        withUnsafeBytes(of: value.bigEndian) { Bytes($0) }
    }
}

/// A record in the engine's format, decoded in place.
public struct StoredRecord {
    public var sequencer: Sequencer
    /// The flags byte and everything after it, which is what is copied with a record to another group.
    public var body: UnsafeRawBufferPointer
    public var isTombstone: Bool
    /// The record's value, which is empty for a tombstone.
    public var value: StoredValue

    public var version: RecordVersion {
        RecordVersion(sequencer: sequencer, isTombstone: isTombstone, deadline: value.deadline)
    }

    /// Decodes an engine value, or returns nil if it is damaged.
    @inlinable
    public init?(_ bytes: UnsafeRawBufferPointer) {
        guard bytes.count >= StorageLayout.recordHeaderByteCount else { return nil }
        let sequencer = Sequencer(
            time: UInt64(littleEndian: bytes.loadUnaligned(as: UInt64.self)),
            counter: UInt32(
                littleEndian: bytes.loadUnaligned(fromByteOffset: 8, as: UInt32.self)),
            node: NodeID(
                UInt32(littleEndian: bytes.loadUnaligned(fromByteOffset: 12, as: UInt32.self))))
        self.init(
            sequencer, body: UnsafeRawBufferPointer(rebasing: bytes[Sequencer.byteCount...]))
    }

    /// Decodes a record from its sequencer and `body`, the flags byte and everything after it. Returns nil if `body` is
    /// invalid.
    @inlinable
    public init?(_ sequencer: Sequencer, body: UnsafeRawBufferPointer) {
        guard let flags = body.first else { return nil }
        let content = UnsafeRawBufferPointer(rebasing: body[1...])
        self.sequencer = sequencer
        self.body = body
        isTombstone = flags & StorageLayout.tombstoneFlag != 0
        if flags <= StorageLayout.tombstoneFlag {
            value = StoredValue(content: content)
        } else {
            guard let read = try? StoredValue(flags: flags, content) else { return nil }
            value = read
        }
    }

    /// Whether key listings and record counts skip the record, because it is a tombstone or a page of a collection.
    public var isUnlisted: Bool { isTombstone || value.kind == .page }

    /// The expiry time that `TTL` reports for the key, which ignores those of a hash's fields. It is `.never` for a
    /// damaged hash.
    public var keyDeadline: Timestamp {
        switch value.kind {
        case .hash: (try? InlineHash(value).deadline) ?? .never
        case .pagedHash: (try? PagedHashExpiry(value).own) ?? .never
        default: value.deadline
        }
    }

    /// Returns whether the record is visible at `time`: it is neither a tombstone nor expired.
    public func isThere(at time: Timestamp) -> Bool { !isTombstone && !value.isExpired(at: time) }

    /// Returns the payload of the response to the read `operation`. It does not apply to a read of the fields of an
    /// inline hash (`ClientOperation.fieldNames`).
    public func response(to operation: ClientOperation) -> UnsafeRawBufferPointer {
        let namesFields = operation.code == .readRecord && !operation.value.isEmpty
        // TTL asks for no fields, and needs the `PagedHashExpiry` in the content.
        if namesFields, value.kind == .pagedHash, value.deadline != .never { return body }
        return response(
            to: operation.code, withoutValue: operation.flags.contains(.withoutValue) || namesFields
        )
    }

    /// Returns the response payload for a read with `code`: the record's body for `readRecord`, and otherwise the
    /// value's content. `withoutValue` omits the content, except in a `readRecord` of a table's record.
    public func response(to code: OperationCode, withoutValue: Bool) -> UnsafeRawBufferPointer {
        guard code == .readRecord else {
            return withoutValue ? UnsafeRawBufferPointer(start: nil, count: 0) : value.content
        }
        guard withoutValue, value.kind != .table else { return body }
        return UnsafeRawBufferPointer(rebasing: body[..<headByteCount])
    }

    /// The bytes of `body` that precede the value's content.
    public var headByteCount: Int { body.count - value.content.count }
}

/// A buffer in which storage keys are put together without allocation.
public final class StorageKey {
    private let buffer: UnsafeMutableRawBufferPointer
    private var count = 0

    public init(keyBytesMax: Int = Limits.keyBytesMax) {
        buffer = .allocate(
            byteCount: StorageLayout.keyPrefixByteCount + 2 + keyBytesMax, alignment: 8)
    }

    deinit { buffer.deallocate() }

    /// The whole key; valid until the next `set`.
    @inlinable
    public var bytes: UnsafeRawBufferPointer { content }

    /// The routed key, which is the storage key without its store and table IDs. It is valid until the next `set`.
    public var routedKey: UnsafeRawBufferPointer {
        UnsafeRawBufferPointer(rebasing: content[StorageLayout.keyPrefixByteCount...])
    }

    @usableFromInline
    var content: UnsafeRawBufferPointer { UnsafeRawBufferPointer(rebasing: buffer[..<count]) }

    /// Builds the key of a record. Precondition: `key` is within `keyBytesMax`.
    public func set(
        _ store: StoreID, _ table: TableID, _ partitioning: Partitioning,
        key: UnsafeRawBufferPointer
    ) {
        buffer.storeBytes(of: store.rawValue.bigEndian, toByteOffset: 0, as: UInt32.self)
        buffer.storeBytes(of: table.rawValue.bigEndian, toByteOffset: 4, as: UInt32.self)
        var offset = StorageLayout.keyPrefixByteCount
        if case .hash = partitioning {
            let range = partitioning.virtualRange(of: key)
            buffer.storeBytes(of: range.bigEndian, toByteOffset: offset, as: UInt16.self)
            offset += 2
        }
        count = offset + key.count
        UnsafeMutableRawBufferPointer(rebasing: buffer[offset..<count]).copyMemory(from: key)
    }
}
