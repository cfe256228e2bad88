import KVBase
import ShardCore

/// Dropped tables that groups may still serve. Routers learn of a drop one by one, so only the
/// groups can end a table for all at once. Until then, the drop is not acknowledged and the name is
/// not reused.
struct LingeringTables: Sendable {
    private struct Entry: Sendable {
        var table: TableID
        var name: String
        var serial: UInt64
        /// The deadline for the table's groups to confirm the drop. Nil until they have been told of the drop.
        var until: Instant?
    }

    /// The dropped tables, sorted by `serial`, their order of arrival. Each waiting request in `followers` gets the
    /// serial of the newest table dropped before it, and waits for no later table, so that later drops cannot starve
    /// it.
    private var entries: [Entry] = []
    private var followers:
        [(waiter: TableProcedure.Waiter, request: TableRequest, serial: UInt64)] = []
    private var lastSerial: UInt64 = 0

    var isEmpty: Bool { entries.isEmpty }
    var followerCount: Int { followers.count }
    var waiters: [TableProcedure.Waiter] { followers.map(\.waiter) }

    func table(named name: String) -> TableID? { entries.last { $0.name == name }?.table }

    /// Adds a dropped table. If it never served requests, it is kept only until the drop is stored.
    mutating func add(_ table: Table, hasServed: Bool) {
        lastSerial += 1
        entries.append(
            Entry(
                table: table.id, name: table.name, serial: lastSerial,
                until: hasServed ? nil : .origin))
    }

    /// Returns the deadline for the groups to confirm the table's drop, and sets it to `latest` if there is none yet.
    /// Returns nil if the table is not in this list.
    mutating func settleEnd(of table: TableID, _ latest: Instant) -> Instant? {
        guard let index = entries.firstIndex(where: { $0.table == table }) else { return nil }
        entries[index].until = entries[index].until ?? latest
        return entries[index].until
    }

    /// Makes a request wait until all tables now in this list have been removed. The list must not be empty.
    mutating func follow(_ waiter: TableProcedure.Waiter, _ request: TableRequest) {
        followers.append((waiter, request, lastSerial))
    }

    /// Removes a dropped table from the list. Returns the waiting requests that no remaining table blocks, and stops
    /// tracking them.
    mutating func remove(_ table: TableID) -> [(TableProcedure.Waiter, TableRequest)] {
        entries.removeAll { $0.table == table }
        let oldest = entries.first?.serial ?? .max
        let free = followers.prefix { $0.serial < oldest }.map { ($0.waiter, $0.request) }
        followers.removeFirst(free.count)
        return free
    }
}
