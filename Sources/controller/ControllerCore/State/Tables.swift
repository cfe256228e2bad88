// Tables, by id and by name, and those that are being created or removed.

import KVBase
import ShardCore

/// The creation or removal of one table on its way.
struct TableProcedure: Sendable {
    enum Phase: Sendable {
        /// Table and shards, in their first state, are on their way to the store.
        case storing
        /// Group leaders are told, shard by shard.
        case commanding
        /// The table of names is told, name by name.
        case naming
        /// The last state is on its way to the store.
        case finishing

        /// Nodes are told something, and nothing is on its way to the store.
        var isTelling: Bool { self == .commanding || self == .naming }
    }

    struct Waiter: Sendable {
        var request: RequestID
        var deadline: Instant
        /// Why the creation that it asked for was given up; told with those who wait for the removal.
        var refusal: DatabaseError?
    }

    /// A shard whose group has yet to confirm.
    struct Pending: Sendable {
        var shard: Shard
        /// The command under way; 0 for none.
        var command: UInt64 = 0
        var sentTo: NodeID = .none
        var sendAgainAt: Instant = .origin
    }

    /// A name that the table of names has yet to take as claimed, or as free.
    struct PendingName: Sendable {
        var name: String
        var table: TableID
        /// As in `Pending`.
        var command: UInt64 = 0
        var sendAgainAt: Instant = .origin
    }

    var table: Table
    var isDrop: Bool
    /// It takes in the inline hash of its name, so its shard is in the group that has the hash.
    var takesHash = false
    var phase: Phase
    /// In order of shard id.
    var pending: [Pending]
    /// The own one; of the table of names those of all others.
    var names: [PendingName] = []
    /// All shards of the table, for a creation (a removal keeps them in the committed records).
    var shards: [Shard]
    /// The operation that has restored it: what bars the name is for an operator to settle.
    var operation = OperationID.none
    /// Groups formed for this table, stored with it.
    var newGroups: [GroupRecord] = []
    /// Who holds the shards of a new quorum table.
    var owners: [OwnerRecord] = []
    /// Who waits for a creation.
    var waiters: [Waiter] = []
    /// Who waits for the removal, which may have been asked for during the creation.
    var dropWaiters: [Waiter] = []
}

public struct Tables: RecordOwner, Sendable {
    /// As stored, whatever their state.
    public private(set) var records = SortedRecords<TableID, Table>()
    /// Those that are not being dropped; those being created included. For look-up only.
    private var names: [String: TableID] = [:]
    private(set) var procedures = SortedRecords<TableID, TableProcedure>()
    /// Procedures whose commands want a look in this step; sorted.
    private var woken: [TableID] = []
    /// Requests that wait until enough nodes are there, while the cluster starts.
    private(set) var parked: [(waiter: TableProcedure.Waiter, request: TableRequest)] = []
    var lingering = LingeringTables()
    var claims = StaleClaims()
    /// Of active tables that are not being dropped.
    public private(set) var colocated = ColocatedSets()
    /// When an operator last took tables out of their sets.
    private var releases = SortedRecords<TableID, Instant>()

    /// As the store has them. Procedures that it shows unfinished are taken up; the shards of a table that is
    /// being dropped are marked by the table alone.
    init(_ tables: [Table], _ shards: inout Shards) {
        // Of unfinished tables, for look-up only: one walk over all shards, however many tables were dropped at once.
        var found: [TableID: [Shard]] = [:]
        for table in tables where table.state == .creating || table.state == .dropping {
            found[table.id] = []
        }
        if !found.isEmpty {
            for shard in shards.elements { found[shard.table]?.append(shard) }
        }
        for table in tables {
            keep(table)
            if table.state != .dropping { names[table.name] = table.id }
            guard var own = found.removeValue(forKey: table.id) else { continue }
            if table.state == .dropping {
                lingering.add(table, hasServed: true)
                for index in own.indices {
                    own[index].state = .dropping
                    shards.set(own[index])
                }
            }
            procedures.set(
                TableProcedure(
                    table: table, isDrop: table.state == .dropping, phase: .commanding,
                    pending: own.map { TableProcedure.Pending(shard: $0) }, shards: own),
                for: table.id)
        }
    }

    /// Those included that are on their way in or out. A table that is dropped has no name any more.
    public var total: Int { names.count + procedures.elements.count(where: \.isDrop) }

    func id(named name: String) -> TableID? { names[name] }

    /// Whether a table has the number, whatever its state.
    func has(_ id: TableID) -> Bool {
        records[id] != nil || procedures[id] != nil || names.values.contains(id)
    }

    /// In order of id. Those being created included, but not those being dropped or restored.
    var named: [Table] {
        records.elements.filter { $0.state != .restoring && names[$0.name] == $0.id }
    }

    /// The keys of a database's table that may hold claims, including those of tables being created or dropped.
    func claimedNames(in id: TableID) -> [Bytes] {
        guard records[id]?.database == .zero else { return [] }
        return records.elements.filter { $0.database == nil }.map { Bytes($0.name.utf8) }
    }

    /// Whether the table is there, and neither being created nor dropped.
    func isActive(_ id: TableID) -> Bool {
        records[id]?.state == .active && procedures[id] == nil
    }

    /// Keeps a name for a table that is on its way to the store and has no procedure.
    mutating func reserve(_ table: Table) { names[table.name] = table.id }

    /// The same for a restored table, which also keeps its place in its set. `group`: nil if it has several.
    mutating func reserve(_ table: Table, in group: GroupID?) {
        reserve(table)
        colocated.reserve(table, in: group)
    }

    /// Whether the name is that of a table which is being restored.
    func isHidden(_ id: TableID) -> Bool {
        procedures[id] == nil && records[id]?.state != .active
    }

    /// Takes in a stored table.
    mutating func keep(_ table: Table) {
        records.set(table, for: table.id)
        if procedures[table.id]?.isDrop != true { colocated.update(table) }
    }

    mutating func didRelease(_ id: TableID, now: Instant) { releases.set(now, for: id) }

    func wasReleased(_ id: TableID, within time: Nanoseconds, now: Instant) -> Bool {
        releases[id].map { now - $0 < time } ?? false
    }

    // MARK: Procedures

    /// A removal frees the name at once; it takes the place of a creation.
    mutating func begin(_ procedure: TableProcedure) {
        names[procedure.table.name] = procedure.isDrop ? nil : procedure.table.id
        procedures.set(procedure, for: procedure.table.id)
        guard procedure.isDrop else { return }
        colocated.remove(procedure.table.id)
        releases.remove(procedure.table.id)
    }

    mutating func update(_ id: TableID, _ body: (inout TableProcedure) -> Void) {
        procedures.update(id, body)
    }

    /// The table is there, or gone.
    mutating func end(_ procedure: TableProcedure) {
        procedures.remove(procedure.table.id)
        if procedure.isDrop { records.remove(procedure.table.id) }
    }

    mutating func wake(_ id: TableID) { woken.insert(inOrder: id) }

    /// The group has another leader, or it began to serve.
    mutating func wake(waitingFor group: GroupID) {
        for procedure in procedures.elements
        where procedure.pending.contains(where: { $0.shard.group == group }) {
            wake(procedure.table.id)
        }
    }

    mutating func takeWoken() -> [TableID] {
        defer { woken.removeAll() }
        return woken
    }

    /// A table of which shards are being made in the group.
    func creating(in group: GroupID) -> Table? {
        procedures.elements.first { procedure in
            !procedure.isDrop && procedure.shards.contains { $0.group == group }
        }?.table
    }

    // MARK: Requests that wait

    mutating func park(_ waiter: TableProcedure.Waiter, _ request: TableRequest) {
        parked.append((waiter, request))
    }

    mutating func takeParked() -> [(waiter: TableProcedure.Waiter, request: TableRequest)] {
        defer { parked.removeAll() }
        return parked
    }
}
