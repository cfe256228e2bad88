import KVBase
import ShardCore

/// Indexes the sets of colocated tables, whose shards must stay in one group (docs/internals/rules.md#colocation). A
/// method that changes sets only returns the table records to store; they take effect when passed to `update`.
public struct ColocatedSets: Sendable {
    /// The tables of each colocated set in order of ID, keyed by set number. The dictionary's iteration order is never
    /// used.
    private var members: [UInt32: [TableID]] = [:]
    private var tables = SortedRecords<TableID, Table>()
    /// The tables whose shards must be moved back into one group with their set, in order of ID.
    private var separated: [TableID] = []
    /// The highest set number in use, including those of tables that are still being restored.
    private var highestSet: UInt32 = 0
    /// The set number and group reserved for each table that is being restored and whose record is not stored yet. The
    /// dictionary's iteration order is never used.
    private var reservations: [TableID: (set: UInt32, group: GroupID?)] = [:]

    var unusedSet: UInt32 { highestSet + 1 }

    func reservation(of id: TableID) -> (set: UInt32, group: GroupID?)? { reservations[id] }

    /// Registers a table that is being restored in its colocated set before its record is stored, so that other tables
    /// restored into the set can find it. `group` is nil if the table spans several groups.
    mutating func reserve(_ table: Table, in group: GroupID?) {
        guard let set = table.colocation?.set else { return }
        reservations[table.id] = (set, group)
        highestSet = max(highestSet, set)
    }

    /// Whether all shards of the table's set must be moved into one group, wherever they were created.
    public func isDisplaced(_ id: TableID) -> Bool {
        members(with: id).contains { $0.colocation?.isDisplaced == true }
    }

    /// Returns the tables that are colocated with table `id`, including that table. The result is empty if it is in no
    /// set.
    public func members(with id: TableID) -> [Table] {
        memberIDs(with: id).compactMap { tables[$0] }
    }

    func memberIDs(with id: TableID) -> [TableID] { set(of: id).flatMap { members[$0] } ?? [] }

    func set(of id: TableID) -> UInt32? { tables[id]?.colocation?.set }

    func awaitsReunion(_ id: TableID) -> Bool {
        set(of: id).map { number in separated.contains { set(of: $0) == number } } ?? false
    }

    /// The tables that are colocated only because of their transactions, in order of ID.
    var inferred: [Table] { tables.elements.filter { $0.colocation?.isDeclared == false } }

    /// One table of each set whose shards must be moved back together.
    public var awaitingReunion: [Table] {
        var seen: Set<UInt32?> = []
        return separated.compactMap { tables[$0] }.filter {
            seen.insert($0.colocation?.set).inserted
        }
    }

    mutating func update(_ table: Table) {
        reservations[table.id] = nil
        highestSet = max(highestSet, table.colocation?.set ?? 0)
        guard let colocation = table.colocation, table.state == .active else {
            return remove(table.id)
        }
        if set(of: table.id) != colocation.set {
            remove(table.id)
            members[colocation.set, default: []].insert(inOrder: table.id)
        }
        tables.set(table, for: table.id)
        separated.removeAll { $0 == table.id }
        if colocation.awaitsReunion { separated.insert(inOrder: table.id) }
    }

    mutating func remove(_ id: TableID) {
        guard let set = set(of: id) else { return }
        members[set]?.removeAll { $0 == id }
        if members[set]?.isEmpty == true { members[set] = nil }
        separated.removeAll { $0 == id }
        tables.remove(id)
    }

    // MARK: Changes

    /// Returns the table records that change when the tables `joined` and their colocated sets are merged into one set.
    /// `mark` edits the colocation of each table in `joined`. A table that was in no set records `client` as the cause
    /// of its colocation.
    func joining(_ joined: [Table], client: String, mark: (inout Colocation) -> Void) -> [Table] {
        // The largest set keeps its number, so that the fewest records change.
        let largest = joined.max { memberIDs(with: $0.id).count < memberIDs(with: $1.id).count }
        let number = largest?.colocation?.set ?? unusedSet
        var changed = SortedRecords<TableID, Table>()
        var absorbed: Set<UInt32?> = [number, nil]
        for table in joined where absorbed.insert(set(of: table.id)).inserted {
            for var member in members(with: table.id) {
                member.colocation?.set = number
                changed.set(member, for: member.id)
            }
        }
        for var table in joined {
            var colocation = table.colocation ?? Colocation(set: number)
            if table.colocation == nil { colocation.client = client }
            colocation.set = number
            mark(&colocation)
            guard colocation != table.colocation else { continue }
            table.colocation = colocation
            changed.set(table, for: table.id)
        }
        return Array(changed.elements)
    }

    func endingReunion(of id: TableID) -> [Table] {
        members(with: id).filter { $0.colocation?.awaitsReunion == true }.map { member in
            var table = member
            table.colocation?.awaitsReunion = false
            table.colocation?.isDisplaced = false
            return table
        }
    }
}
