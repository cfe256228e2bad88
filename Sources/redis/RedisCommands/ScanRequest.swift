// Reads of many keys or fields, and their replies.

import KVBase
import RESP
import ShardCore
import ValueCore

public struct ScanRequest {
    public enum Selection {
        /// Selects all fields. It applies only to hashes.
        case all
        /// Selects the Redis keys that match the pattern, as for KEYS. It does not apply to the fields of a hash.
        case matching(GlobPattern)
        /// The number of entries, without the entries.
        case count
        case page(cursor: UInt64, ScanOptions)
        /// Selects a range of fields. It applies only to hashes.
        case range(ScanRange)
        /// Selects `abs(count)` random entries. A negative count allows repeats.
        case sample(count: Int, hasValues: Bool)
    }

    public var selection: Selection
    public var reply: ScanReply

    /// Writes the scan's reply for an inline hash, given all of its `fields` in sorted order. `sample` is called to
    /// draw random fields if the selection is `.sample`.
    public func writeReply(
        fields: [InlineHash.Field], sequencer: Sequencer, into writer: inout RESPWriter,
        sample: (_ count: Int) throws(DatabaseError) -> [ListedRecord]
    ) {
        var selected = fields[...]
        var lastKey: Bytes?
        switch selection {
        case .all: break
        case .count: return reply.header(ScanSummary(count: fields.count), &writer)
        case .matching(let pattern): selected = selected.filter { pattern.matches(Bytes($0.name)) }
        // One page holds all fields, whatever the cursor.
        case .page(_, let options): selected = selected.filter { options.matches(Bytes($0.name)) }
        case .range(let range):
            let within = selected.drop { range.starts(after: $0.name) }
                .prefix { range.ends(after: $0.name) }
            selected = within.prefix(range.limit)
            if selected.count < within.count { lastKey = selected.last.map { Bytes($0.name) } }
        case .sample(let count, _):
            do throws(DatabaseError) {
                return reply.write(try sample(count), into: &writer)
            } catch {
                return writer.error(error)
            }
        }
        reply.header(ScanSummary(count: selected.count, lastKey: lastKey), &writer)
        for field in selected { reply.entry((field.name, field.value.content, sequencer), &writer) }
    }
}

public struct ScanRange {
    public var from: Bytes = []
    public var isFromExclusive = false
    /// The exclusive upper bound; nil for no end.
    public var to: Bytes?
    public var limit = Limits.listPageDefault
    public var isQuorum = false

    fileprivate func starts(after key: UnsafeRawBufferPointer) -> Bool {
        from.withUnsafeBytes { compareBytes(key, $0) < (isFromExclusive ? 1 : 0) }
    }

    fileprivate func ends(after key: UnsafeRawBufferPointer) -> Bool {
        to?.withUnsafeBytes { compareBytes(key, $0) < 0 } ?? true
    }
}

public struct ScanSummary {
    public var count: Int
    /// The cursor of the next `page`, or 0 at the end.
    public var cursor: UInt64
    /// The last key returned, if a `range` scan has more entries after it.
    public var lastKey: Bytes?

    public init(count: Int, cursor: UInt64 = 0, lastKey: Bytes? = nil) {
        self.count = count
        self.cursor = cursor
        self.lastKey = lastKey
    }
}

/// The format of a scan's reply: a header followed by the entries, so that a store can write a long reply in parts.
public struct ScanReply: Sendable {
    public typealias Entry = (
        key: UnsafeRawBufferPointer, value: UnsafeRawBufferPointer, sequencer: Sequencer
    )

    public var header: @Sendable (ScanSummary, inout RESPWriter) -> Void
    public var entry: @Sendable (Entry, inout RESPWriter) -> Void

    public func write(
        _ records: [ListedRecord], cursor: UInt64 = 0, lastKey: Bytes? = nil,
        into writer: inout RESPWriter
    ) {
        header(ScanSummary(count: records.count, cursor: cursor, lastKey: lastKey), &writer)
        for record in records { write(entry: record, into: &writer) }
    }

    public func write(entry record: ListedRecord, into writer: inout RESPWriter) {
        record.key.withUnsafeBytes { key in
            record.value.withUnsafeBytes { entry((key, $0, record.sequencer), &writer) }
        }
    }

    public static let count = ScanReply(header: { $1.integer(Int64($0.count)) }, entry: { _, _ in })
    static let keys = ScanReply(header: { $1.array(count: $0.count) }, entry: { $1.bulk($0.key) })
    /// A reply that is the key of the only entry, or a null if there is none.
    static let keyOrNull = ScanReply(
        header: { if $0.count == 0 { $1.null() } }, entry: { $1.bulk($0.key) })
}

/// The most records and bytes in one reply to a client.
public enum ReplyLimits {
    @inlinable public static var recordsMax: Int { 1_000_000 }
    @inlinable public static var bytesMax: Int { 64 << 20 }
}
