import KVBase
import SecurityCore

/// Assigns numeric cursors to the scan positions that `ScanCursor` cannot encode. It is bounded, and evicts the oldest
/// cursor of the user that holds the most.
public struct CursorTable: Sendable {
    private struct Entry: Sendable {
        var table: Bytes
        var position: Bytes
        /// The only user who may use the cursor, because its position is the start of a key that this user may read.
        var user: UserKey

        var byteCount: Int { table.count + position.count }
    }

    private static let countMax = 65_536
    private static let bytesMax = 64 << 20

    private var entries: [UInt64: Entry] = [:]
    /// The cursors of each user, oldest first. The dictionary is never iterated.
    private var cursors: [UserKey: ArraySlice<UInt64>] = [:]
    private var counts = FairShares<UserKey>()
    private var byteCounts = FairShares<UserKey>()
    private var next: UInt64

    /// `seed` chooses the first cursor to assign, above the 32-bit cursors of collections and far below the numbers of
    /// `ScanCursor`. It must be random, so that a cursor of one router is unknown to the other routers instead of
    /// naming a wrong position there.
    public init(seed: UInt64) { next = 1 << 32 + seed % (ScanCursor.numbers.lowerBound / 2) }

    /// Stores a position among the keys of `table`, and returns its new cursor, which is never zero.
    mutating func remember(_ position: Bytes, of table: Bytes, for user: UserKey = .default)
        -> UInt64
    {
        let entry = Entry(table: table, position: position, user: user)
        while counts.total >= Self.countMax, let largest = counts.largest { evict(of: largest) }
        while byteCounts.total + entry.byteCount > Self.bytesMax, let largest = byteCounts.largest {
            evict(of: largest)
        }
        entries[next] = entry
        cursors[user, default: []].append(next)
        counts.add(1, to: user)
        byteCounts.add(entry.byteCount, to: user)
        next += 1
        return next - 1
    }

    private mutating func evict(of user: UserKey) {
        let entry = entries.removeValue(forKey: cursors[user]!.removeFirst())!
        counts.add(-1, to: user)
        byteCounts.add(-entry.byteCount, to: user)
        if counts[user] == 0 { cursors[user] = nil }
    }

    /// Returns the key position stored under `cursor`; nil if it was evicted or never assigned for `table` and `user`.
    func position(of cursor: UInt64, table: Bytes, for user: UserKey = .default) -> Bytes? {
        guard let entry = entries[cursor], entry.table == table, entry.user == user else {
            return nil
        }
        return entry.position
    }
}
