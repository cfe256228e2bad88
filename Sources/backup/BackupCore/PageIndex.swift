// Finds keys to back up: those in no page, and those whose page has many later changes.

import KVBase

/// Tracks a group's latest backup pages (full copies of key ranges) and the bytes changed since each, to decide which
/// ranges to copy again.
///
/// A page is copied again once its changes exceed its object's size. A backup therefore stores at most about two bytes
/// per byte written, and a restore reads at most about twice the data.
public struct PageIndex: Sendable {
    /// A page is not copied again for fewer changed bytes than this. They are quick to read, and a
    /// small shard would otherwise be copied after every write.
    public static let changedBytesMin: UInt64 = 4 << 20

    /// A key range whose newest copy is in one backup page. `changed` counts the bytes of changes since that copy.
    private struct Piece {
        var range: KeyRange
        /// The size of the page's object in bytes, or 0 if the range has no page.
        var bytes: UInt64
        var changed: UInt64 = 0
    }

    /// The pieces of each table, in key order and without overlaps.
    private var pieces: [TableID: [Piece]] = [:]

    public init() {}

    /// Records an uploaded page as the newest copy of its key range, with no changes since.
    public mutating func add(_ page: StoredPage) {
        insert(Piece(range: page.header.range, bytes: page.bytes), page.header.table)
    }

    /// Records a key range of a newly created table. It needs no page (full copy) yet, because the backed-up log has
    /// its whole history.
    public mutating func create(_ range: KeyRange, of table: TableID) {
        insert(Piece(range: range, bytes: 0), table)
    }

    /// Marks `range` as due for a new page (full copy), because its existing pages and the later changes no longer
    /// yield its records.
    public mutating func renew(_ range: KeyRange, of table: TableID) {
        insert(Piece(range: range, bytes: 0, changed: .max), table)
    }

    private mutating func insert(_ piece: Piece, _ table: TableID) {
        forget(piece.range, of: table)
        let index = pieces[table]?.firstIndex {
            compareBytes(piece.range.start, $0.range.start) < 0
        }
        pieces[table, default: []].insert(piece, at: index ?? pieces[table]?.count ?? 0)
    }

    /// Forgets a range that has left the group, or whose pages are unknown.
    public mutating func forget(_ range: KeyRange, of table: TableID) {
        pieces[table] = pieces[table]?.flatMap { piece in
            piece.range.without(range).map {
                Piece(range: $0, bytes: piece.bytes, changed: piece.changed)
            }
        }
        if pieces[table]?.isEmpty == true { pieces[table] = nil }
    }

    /// Records an already uploaded page as the copy of those keys in `range` that it covers and that have no page yet.
    /// Precondition: pages are passed newest first.
    public mutating func adopt(_ page: StoredPage, in range: KeyRange) {
        for hole in holes(in: range, of: page.header.table) {
            let part = hole.intersection(page.header.range)
            if !part.isEmpty { insert(Piece(range: part, bytes: page.bytes), page.header.table) }
        }
    }

    /// Adds `bytes` to the volume of changes since the backup page that covers `key` was copied.
    public mutating func count(_ key: UnsafeRawBufferPointer, of table: TableID, bytes: UInt64) {
        guard let index = position(of: key, in: table) else { return }
        let changed = pieces[table]?[index].changed ?? 0
        let (sum, isTooMuch) = changed.addingReportingOverflow(bytes)
        pieces[table]?[index].changed = isTooMuch ? .max : sum
    }

    private func position(of key: UnsafeRawBufferPointer, in table: TableID) -> Int? {
        guard let list = pieces[table] else { return nil }
        let index = Self.firstIndex(in: list, notBelow: key)
        return index < list.count && list[index].range.contains(key) ? index : nil
    }

    /// Returns the index of the first key range in `list` that contains `key` or lies after it; `list.count` if there
    /// is none.
    private static func firstIndex(in list: [Piece], notBelow key: UnsafeRawBufferPointer) -> Int {
        list.partitioningIndex { piece in
            piece.range.end?.withUnsafeBytes { compareBytes($0, key) > 0 } ?? true
        }
    }

    private func pieces(of table: TableID, in range: KeyRange) -> some Sequence<Piece> {
        let list = pieces[table] ?? []
        let first = range.start.withUnsafeBytes { Self.firstIndex(in: list, notBelow: $0) }
        return list[first...].prefix { $0.range.overlaps(range) }
    }

    /// Returns the parts of `range` for which no page is known.
    public func holes(in range: KeyRange, of table: TableID) -> [KeyRange] {
        pieces(of: table, in: range).reduce([range]) { rest, piece in
            // Pieces come in key order, so only the last remaining range can overlap the next
            // piece.
            rest.dropLast() + (rest.last?.without(piece.range) ?? [])
        }
    }

    /// Returns the first subrange of `range` that needs a new page (full copy), or nil. Keys need one if they have no
    /// page, or if the bytes changed since their page exceed both its size and `changedBytesMin`.
    public func due(
        in range: KeyRange, of table: TableID, changedBytesMin: UInt64 = PageIndex.changedBytesMin
    ) -> KeyRange? {
        var start: Bytes?
        /// The keys below this one have been examined.
        var reached = range.start
        for piece in pieces(of: table, in: range) {
            let isDue = piece.changed > max(piece.bytes, changedBytesMin)
            if isDue || compareBytes(reached, piece.range.start) < 0 {
                start = start ?? reached
            }
            if !isDue, let start { return KeyRange(start: start, end: piece.range.start) }
            guard let end = piece.range.end else {
                return start.map { KeyRange(start: $0, end: range.end) }
            }
            reached = end
        }
        if range.end.map({ compareBytes(reached, $0) < 0 }) ?? true { start = start ?? reached }
        return start.map { KeyRange(start: $0, end: range.end) }
    }
}

extension KeyRange {
    /// Returns the parts of this range that `other` does not cover, in order.
    func without(_ other: KeyRange) -> [KeyRange] {
        guard overlaps(other) else { return [self] }
        var rest = [KeyRange(start: start, end: other.start)]
        if let end = other.end { rest.append(KeyRange(start: end, end: self.end)) }
        return rest.filter { !$0.isEmpty }
    }
}
