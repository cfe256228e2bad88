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

    /// A step of drawing random records from one shard (`FormatVersion.expiryCounts`). It ignores the key bounds.
    public enum Sampling: Hashable, Sendable {
        /// Asks for the shard's number of records at its last size scan. The page has `hasMore` if that is unknown.
        case estimate
        /// Asks for `limit` independent draws, of which earlier pages have handled the first `done`. The page's `count`
        /// is the number that it handles. A draw may find no record.
        case draws(seed: UInt64, done: UInt32)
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
    public var sampling: Sampling?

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
        switch sampling {
        case nil: writer.write(UInt8(isRoutedCount ? 2 : isCountOnly ? 1 : 0))
        case .estimate: writer.write(UInt8(3))
        case .draws(let seed, let done):
            writer.write(UInt8(4))
            writer.write(seed)
            writer.write(done)
        }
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
        (isCountOnly, isRoutedCount) = (kind == 1 || kind == 2, kind == 2)
        switch kind {
        case 0...2: sampling = nil
        case 3: sampling = .estimate
        case 4: sampling = .draws(seed: try reader.readUInt64(), done: try reader.readUInt32())
        default:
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

/// The keys that have a TTL, among those that were counted.
public struct ExpiringKeys: Hashable, Sendable {
    public private(set) var count: UInt64 = 0
    /// The sum of their expiry times, in milliseconds since 1970.
    private var deadlineSum: UInt128 = 0

    public init() {}

    /// Counts a key, unless `deadline` is `.never`.
    public mutating func add(_ deadline: Timestamp) {
        guard deadline != .never else { return }
        count += 1
        deadlineSum += UInt128(deadline.milliseconds)
    }

    public mutating func add(_ other: ExpiringKeys) {
        count &+= other.count
        deadlineSum &+= other.deadlineSum
    }

    /// The mean time that the keys have left at `now`, in milliseconds; 0 if there are none.
    public func averageTTL(at now: Timestamp) -> UInt64 {
        guard count > 0 else { return 0 }
        return max(UInt64(clamping: deadlineSum / UInt128(count)), now.milliseconds)
            - now.milliseconds
    }

    fileprivate func encode(into writer: inout ByteWriter) {
        writer.write(count)
        writer.write(UInt64(deadlineSum >> 64))
        writer.write(UInt64(truncatingIfNeeded: deadlineSum))
    }

    fileprivate init(from reader: inout ByteReader) throws(DatabaseError) {
        count = try reader.readUInt64()
        let (high, low) = (try reader.readUInt64(), try reader.readUInt64())
        deadlineSum = UInt128(high) << 64 | UInt128(low)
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
    /// For a routed count, the counted keys that have a TTL (`FormatVersion.expiryCounts`). It ends the encoding, and
    /// is left out if there are none.
    public var expiring = ExpiringKeys()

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
        if expiring.count > 0 { expiring.encode(into: &writer) }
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
        if !reader.isAtEnd { expiring = try ExpiringKeys(from: &reader) }
    }
}
