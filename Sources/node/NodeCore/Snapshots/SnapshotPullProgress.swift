// How far a snapshot transfer has come. Its target pulls it: docs/internals/snapshots.md.
//
// The keys of a snapshot transfer are storage keys without the store id.

import KVBase
import ReplicationCore

/// The progress of a snapshot transfer, from which any replica can answer the next pull.
///
/// Invariant: outside `missing`, the target differs from any view at or after `newestView` only in what the entries
/// after `position` have changed, and in records that have no effect: tombstones of owned shards, and records ingested
/// ahead of an import's cursor.
public struct SnapshotPullProgress: Hashable, Sendable {
    /// A partly sent round of changes. The records that the log entries after `position`, up to `through`, have changed
    /// were sent for the keys below `nextKey`.
    public struct Round: Hashable, Sendable {
        var through: LogIndex
        var nextKey: Bytes
    }

    /// The key range that covers the records of all tables, without the store id.
    public static let allKeys = KeyRangeSet([StorageLayout.records(StoreID(0)).withoutStore])

    /// The log index after which changes are still to be sent; `.none` before the first response.
    public internal(set) var position = LogIndex.none
    public internal(set) var round: Round?
    public internal(set) var newestView = LogPosition()
    /// The key ranges that are still to be scanned.
    public internal(set) var missing = Self.allKeys
    /// Key ranges that cover all tombstones sent, for the target to sweep. The source may have swept its own tombstones
    /// by the time the transfer ends.
    public internal(set) var tombstones = KeyRangeSet()
    /// Whether the first scan has ended. From then on the source keeps one view, so that the snapshot transfer ends at
    /// any rate of writes.
    public internal(set) var isSettling = false
    /// The bytes transferred by the scan, plus the bytes of the changes that were sent after the first scan ended.
    public internal(set) var bytes: UInt64 = 0

    public init() {}

    public var hasBegun: Bool { position != .none }

    public func encode(into writer: inout ByteWriter) {
        writer.write(position)
        writer.write(round?.nextKey)
        if let round { writer.write(round.through) }
        writer.write(newestView.index)
        writer.write(newestView.term)
        missing.encode(into: &writer)
        tombstones.encode(into: &writer)
        writer.write(isSettling)
        writer.write(bytes)
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        position = try reader.read()
        if let key = try reader.readOptionalBytes() {
            round = Round(through: try reader.read(), nextKey: key)
        }
        newestView = LogPosition(index: try reader.read(), term: try reader.read())
        missing = try KeyRangeSet(from: &reader)
        tombstones = try KeyRangeSet(from: &reader)
        isSettling = try reader.readBool()
        bytes = try reader.readUInt64()
        let through = round?.through ?? position
        guard position <= through, through <= newestView.index, bytes < 1 << 60,
            missing.union(tombstones).subtracting(Self.allKeys).isEmpty
        else {
            throw DatabaseError(
                .malformed, "corrupt snapshot progress file: its fields are inconsistent")
        }
    }
}

extension KeyRange {
    /// The range with the store id removed from both bounds. Precondition: both bounds lie in one store.
    public var withoutStore: KeyRange {
        let count = StorageLayout.storeByteCount
        return KeyRange(
            start: Bytes(start.dropFirst(count)), end: end.map { Bytes($0.dropFirst(count)) })
    }

    /// Returns the range with the id of `store` prefixed to both bounds. It is the inverse of `withoutStore`.
    public func inStore(_ store: StoreID) -> KeyRange {
        let prefix = StorageLayout.range(store).start
        return KeyRange(start: prefix + start, end: end.map { prefix + $0 })
    }
}
