// Places among keys that no number can name, remembered under one.

import KVBase

/// Where the last pages of scans ended that `ScanCursor` has no number for. Holds a bounded number of them:
/// the oldest is forgotten.
struct CursorTable: Sendable {
    private struct Entry: Sendable {
        var table: Bytes
        var position: Bytes

        var byteCount: Int { table.count + position.count }
    }

    private static let countMax = 65_536
    private static let bytesMax = 64 << 20

    /// By number; these follow each other from `oldest` up to `next`.
    private var entries: [UInt64: Entry] = [:]
    private var oldest: UInt64
    private var next: UInt64
    private var byteCount = 0

    /// `first` is from 1 to 2^51, so that no number reaches those of `ScanCursor`. Routers choose it at random:
    /// what one remembers is then unknown to others, and not another place.
    init(first: UInt64) {
        precondition((1...1 << 51).contains(first))
        oldest = first
        next = first
    }

    /// A cursor, never zero, for a position among the keys of `table`.
    mutating func remember(_ position: Bytes, of table: Bytes) -> UInt64 {
        let entry = Entry(table: table, position: position)
        entries[next] = entry
        byteCount += entry.byteCount
        next += 1
        while entries.count > Self.countMax || byteCount > Self.bytesMax {
            byteCount -= entries.removeValue(forKey: oldest)!.byteCount
            oldest += 1
        }
        return next - 1
    }

    /// Nil for a cursor that was forgotten or never given out for `table`.
    func position(of cursor: UInt64, table: Bytes) -> Bytes? {
        guard let entry = entries[cursor], entry.table == table else { return nil }
        return entry.position
    }
}
