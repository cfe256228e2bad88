// A client's in-flight inline hash commands and DELs.
//
// A hash that outgrows its record becomes a table. Affected commands are retried on the table, and
// later commands for the same Redis key must not overtake them.

import KVBase

struct InFlightHashCommands: Sendable {
    /// A command that must run again, because its key has become a table.
    struct Refused: Equatable, Sendable {
        var slot: UInt32
        /// The command, encoded in RESP.
        var command: Bytes
        /// The table that the command's key now names.
        var table: TableID
    }

    private struct Entry {
        var slot: UInt32
        var command: Bytes
        /// The revision of the cluster map by which the command was routed, when its key did not name a table.
        var revision: Revision
        var table = TableID.none
    }

    /// Entries are in the order of their slots. Answered ones are removed lazily.
    private var entries: [Entry] = []
    /// The total size of the entries' commands.
    private var byteCount = 0
    /// Whether some commands may have to run again.
    private(set) var hasRefused = false

    var isEmpty: Bool { entries.isEmpty }

    /// Tracks the command in the newest slot of `ring`.
    mutating func track(
        _ command: Bytes, for slot: UInt32, at revision: Revision, in ring: ReplyRing
    ) {
        if entries.count > 2 * ring.count { dropAnswered(ring) }
        entries.append(Entry(slot: slot, command: command, revision: revision))
        byteCount += command.count
    }

    mutating func removeAll() {
        entries.removeAll(keepingCapacity: entries.count <= 64)
        byteCount = 0
        hasRefused = false
    }

    /// Whether the oldest command in flight was routed with a revision of the cluster map other than `revision`.
    mutating func isBehind(_ revision: Revision, in ring: ReplyRing) -> Bool {
        guard let first = entries.first, first.revision != revision else { return false }
        dropFirstAnswered(ring)
        return entries.first.map { $0.revision != revision } ?? false
    }

    /// Whether the tracked commands that are still in flight total more than `byteCountMax` bytes.
    mutating func exceeds(_ byteCountMax: Int, in ring: ReplyRing) -> Bool {
        guard byteCount > byteCountMax else { return false }
        dropAnswered(ring)
        return byteCount > byteCountMax
    }

    /// Whether a command in flight before `slot` satisfies the predicate.
    func contains(
        before slot: UInt32, in ring: ReplyRing,
        where isSuch: (_ slot: UInt32, _ command: Bytes) -> Bool
    ) -> Bool {
        entries.contains {
            Int32(bitPattern: $0.slot &- slot) < 0 && ring.isOpen($0.slot)
                && isSuch($0.slot, $0.command)
        }
    }

    /// Returns the command in reply slot `slot`, encoded in RESP. Precondition: the slot is open and tracked.
    func command(of slot: UInt32) -> Bytes { entries[index(of: slot)].command }

    /// Marks the command in reply slot `slot` for a replay, because its key now names the table `table`. Precondition:
    /// the slot is open and tracked.
    mutating func refuse(_ slot: UInt32, by table: TableID) {
        entries[index(of: slot)].table = table
        hasRefused = true
    }

    /// Returns the oldest command that must run again. Returns nil if there is none, or while an earlier command is in
    /// flight, since that may need a replay too.
    mutating func nextRefused(in ring: ReplyRing) -> Refused? {
        dropFirstAnswered(ring)
        guard let first = entries.first, first.table != .none else {
            hasRefused = entries.contains { $0.table != .none }
            return nil
        }
        return Refused(slot: first.slot, command: first.command, table: first.table)
    }

    /// Removes the command returned by `nextRefused`, which is being retried.
    mutating func removeFirst() { byteCount -= entries.removeFirst().command.count }

    /// Removes only the answered entries at the front, which is cheap enough to do for each command.
    private mutating func dropFirstAnswered(_ ring: ReplyRing) {
        let count = entries.firstIndex { ring.isOpen($0.slot) } ?? entries.count
        guard count > 0 else { return }
        for entry in entries[..<count] { byteCount -= entry.command.count }
        entries.removeFirst(count)
    }

    private mutating func dropAnswered(_ ring: ReplyRing) {
        entries.removeAll { !ring.isOpen($0.slot) }
        byteCount = entries.reduce(0) { $0 + $1.command.count }
    }

    private func index(of slot: UInt32) -> Int {
        // Serials wrap around.
        let index = entries.partitioningIndex { Int32(bitPattern: $0.slot &- slot) >= 0 }
        precondition(
            index < entries.count && entries[index].slot == slot,
            "internal error: the hash command is not tracked as in flight")
        return index
    }
}
