// The request and response for one page of a sorted listing from one group.

import KVBase

/// Asks a group for one page of the records of some of its shards, merged in key order. For a RANGE table the request
/// names one shard; for a HASH table, all of the table's shards in the group.
public struct ListRequest: Hashable, Sendable {
    public struct Part: Hashable, Sendable {
        public var shard: ShardID
        public var epoch: Epoch

        public init(shard: ShardID, epoch: Epoch) {
            self.shard = shard
            self.epoch = epoch
        }
    }

    public var parts: [Part]
    /// First key of the page (the user's key, not the routed one).
    public var from: Bytes
    /// Whether the page excludes the key `from`, as when `from` is the last key of the previous page.
    public var isFromExclusive: Bool
    /// The exclusive end of the range, or nil for no end.
    public var to: Bytes?
    /// The page's limits on the number of records, and on the bytes of keys and values.
    public var limit: UInt32
    public var bytesMax: UInt32
    /// Whether to return only the number of records and the last key.
    public var isCountOnly: Bool
    /// Whether to count to the end of the shards in the order of routed keys, which lets a node
    /// skip unchanged data (`FormatVersion.incrementalCounts`). `from` and the page's `lastKey` are
    /// then routed keys, both inclusive, and the count may exceed `limit`.
    public var isRoutedCount: Bool

    public init(
        parts: [Part], from: Bytes, isFromExclusive: Bool, to: Bytes?, limit: UInt32,
        bytesMax: UInt32 = UInt32(Limits.listPageBytesMax), isCountOnly: Bool = false,
        isRoutedCount: Bool = false
    ) {
        self.parts = parts
        self.from = from
        self.isFromExclusive = isFromExclusive
        self.to = to
        self.limit = limit
        self.bytesMax = bytesMax
        self.isCountOnly = isCountOnly
        self.isRoutedCount = isRoutedCount
    }

    public func encode(into writer: inout ByteWriter) {
        writer.write(list: parts) { writer, part in
            writer.write(part.shard)
            writer.write(part.epoch)
        }
        writer.write(from)
        writer.write(isFromExclusive)
        writer.write(to)
        writer.write(limit)
        writer.write(bytesMax)
        writer.write(UInt8(isRoutedCount ? 2 : isCountOnly ? 1 : 0))
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        parts = try reader.readList(elementBytesMin: 8) { (reader) throws(DatabaseError) in
            Part(shard: try reader.read(), epoch: try reader.read())
        }
        from = try reader.readBytes()
        isFromExclusive = try reader.readBool()
        to = try reader.readOptionalBytes()
        limit = try reader.readUInt32()
        bytesMax = try reader.readUInt32()
        let kind = try reader.readUInt8()
        (isCountOnly, isRoutedCount) = (kind != 0, kind == 2)
        guard kind <= 2 else {
            throw DatabaseError(.malformed, "protocol error: unknown list request type \(kind)")
        }
        guard !isRoutedCount || to == nil && !isFromExclusive else {
            throw DatabaseError(
                .malformed,
                "protocol error: a count request may specify only an inclusive start key")
        }
    }
}

/// One record of a list.
public struct ListedRecord: Hashable, Sendable {
    public var key: Bytes
    public var value: Bytes
    public var sequencer: Sequencer

    public init(key: Bytes, value: Bytes, sequencer: Sequencer) {
        self.key = key
        self.value = value
        self.sequencer = sequencer
    }
}

/// The response to a `ListRequest`.
public struct ListPage: Hashable, Sendable {
    /// The number of records found. Equals `records.count`, unless the request asked only for the count.
    public var count: UInt32
    /// Whether more records may follow. If so, the next request continues after `lastKey`.
    public var hasMore: Bool
    /// The last key that the node examined for this page. Meaningful only if `hasMore` is true.
    public var lastKey: Bytes
    /// The records, in key order.
    public var records: [ListedRecord]

    public init(count: UInt32, hasMore: Bool, lastKey: Bytes, records: [ListedRecord]) {
        self.count = count
        self.hasMore = hasMore
        self.lastKey = lastKey
        self.records = records
    }

    public func encode(into writer: inout ByteWriter) {
        writer.write(count)
        writer.write(hasMore)
        writer.write(lastKey)
        writer.write(list: records) { writer, record in
            writer.write(record.sequencer)
            writer.write(record.key)
            writer.write(record.value)
        }
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        count = try reader.readUInt32()
        hasMore = try reader.readBool()
        lastKey = try reader.readBytes()
        records = try reader.readList(elementBytesMin: 24) { (reader) throws(DatabaseError) in
            let sequencer = try reader.readSequencer()
            return ListedRecord(
                key: try reader.readBytes(), value: try reader.readBytes(), sequencer: sequencer)
        }
    }
}
