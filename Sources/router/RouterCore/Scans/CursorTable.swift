import KVBase

/// Assigns numeric cursors to the scan positions that `ScanCursor` cannot encode. It is bounded, and evicts the oldest.
struct CursorTable: Sendable {
    private struct Entry: Sendable {
        var table: Bytes
        var position: Bytes

        var byteCount: Int { table.count + position.count }
    }

    private static let countMax = 65_536
    private static let bytesMax = 64 << 20

    /// The positions by cursor. The cursors are consecutive, from `oldest` up to `next`.
    private var entries: [UInt64: Entry] = [:]
    private var oldest: UInt64
    private var next: UInt64
    private var byteCount = 0

    /// `first` is the first cursor to assign, from 1 to 2^51 and so below the numbers of `ScanCursor`. It must be
    /// random, so that a cursor of one router is unknown to the others instead of naming a wrong position.
    init(first: UInt64) {
        precondition((1...1 << 51).contains(first))
        oldest = first
        next = first
    }

    /// Stores a position among the keys of `table`, and returns its new cursor, which is never zero.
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

    /// Returns the key position stored under `cursor`; nil if it was evicted or never assigned for `table`.
    func position(of cursor: UInt64, table: Bytes) -> Bytes? {
        guard let entry = entries[cursor], entry.table == table else { return nil }
        return entry.position
    }
}
