import KVBase
import ShardCore

/// A table creation or drop in progress.
struct TableProcedure: Sendable {
    enum Phase: Sendable {
        /// The initial records of the table and its shards are being stored.
        case storing
        /// Commands are sent to the group leaders, one for each shard.
        case commanding
        /// Commands that reserve or release table names are sent to `_keys`, one for each name.
        case naming
        /// The final state is being stored.
        case finishing

        /// Whether commands are being sent to nodes, and nothing is being stored.
        var isSendingCommands: Bool { self == .commanding || self == .naming }
    }

    struct Waiter: Sendable {
        var request: RequestID
        var deadline: Instant
        /// The user of the client that sent the request. Nil for an operator, or for a router's own request.
        var user: String?
        /// The error to respond with once the table has been removed, such as why its creation was abandoned.
        var refusal: DatabaseError?
    }

    /// A shard whose group has yet to confirm that it has created or dropped it.
    struct Pending: Sendable {
        var shard: Shard
        /// The ID of the command in flight, or 0.
        var command: UInt64 = 0
        var sentTo: NodeID = .none
        var sendAgainAt: Instant = .origin
    }

    /// A table name that has yet to be reserved or released in `_keys`.
    struct PendingName: Sendable {
        var name: String
        var table: TableID
        /// The id of the command in flight, or 0.
        var command: UInt64 = 0
        var sendAgainAt: Instant = .origin
    }

    var table: Table
    var isDrop: Bool
    /// Whether the new table takes over the fields of the inline Redis hash with the same name, and so starts in that
    /// hash's group.
    var takesHash = false
    var phase: Phase
    /// The shards whose creation or drop has not been confirmed yet, in order of ID.
    var pending: [Pending]
    /// The names still to be reserved or released in `_keys`: the table's own name or, when `_keys` itself is created,
    /// the names of all other tables.
    var names: [PendingName] = []
    /// All shards of the table that is being created or dropped.
    var shards: [Shard]
    /// The operation that restored the table, or `.none`. An operator must resolve any conflict
    /// over a restored table's name.
    var operation = OperationID.none
    /// Groups formed for this table, stored with it.
    var newGroups: [GroupRecord] = []
    /// The owners of the shards of a new quorum table.
    var owners: [OwnerRecord] = []
    /// The requests that wait for the creation.
    var waiters: [Waiter] = []
    /// The requests that wait for the drop, which may have arrived during the creation.
    var dropWaiters: [Waiter] = []
}

public struct Tables: RecordOwner, Sendable {
    /// All stored tables, whatever their state.
    public private(set) var records = SortedRecords<TableID, Table>()
    /// The tables by name, including those being created but not those being dropped.
    private var names: [String: TableID] = [:]
    private(set) var procedures = SortedRecords<TableID, TableProcedure>()
    /// The tables whose creation or drop must be advanced in the controller's current step, sorted by ID.
    private var woken: [TableID] = []
    /// The requests that wait until enough nodes have joined a new cluster.
    private(set) var parked: [(waiter: TableProcedure.Waiter, request: TableRequest)] = []
    var lingering = LingeringTables()
    var claims = StaleClaims()
    /// The colocated sets of active tables that are not being dropped.
    public private(set) var colocated = ColocatedSets()
    /// When an operator last took each table out of its set of colocated tables.
    private var releases = SortedRecords<TableID, Instant>()

    /// Loads the stored tables, and resumes unfinished creations and drops. Marks the shards of a table that is being
    /// dropped as `dropping`, because only the table's record stores that state.
    init(_ tables: [Table], _ shards: inout Shards) {
        // Collects the shards of all unfinished tables in a single scan. For look-up only.
        var found: [TableID: [Shard]] = [:]
        for table in tables where table.state == .creating || table.state == .dropping {
            found[table.id] = []
        }
        if !found.isEmpty {
            for shard in shards.elements { found[shard.table]?.append(shard) }
        }
        for table in tables {
            applyStored(table)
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

    /// The number of tables, including those being created or dropped.
    public var total: Int { names.count + procedures.elements.count(where: \.isDrop) }

    func id(named name: String) -> TableID? { names[name] }

    /// Whether a table has this ID, whatever its state.
    func has(_ id: TableID) -> Bool {
        records[id] != nil || procedures[id] != nil || names.values.contains(id)
    }

    /// The tables in order of ID, including those being created, but not those being dropped or restored.
    var named: [Table] {
        records.elements.filter { $0.state != .restoring && names[$0.name] == $0.id }
    }

    /// Returns the keys in table `id` that may be reserved as table names: the names of all tables other than
    /// databases, including tables being created or dropped. It is empty unless `id` is `_keys`, the table of database
    /// 0.
    func claimedNames(in id: TableID) -> [Bytes] {
        guard records[id]?.database == .zero else { return [] }
        return records.elements.filter { $0.database == nil }.map { Bytes($0.name.utf8) }
    }

    /// Whether the table is there, and neither being created nor dropped.
    func isActive(_ id: TableID) -> Bool {
        records[id]?.state == .active && procedures[id] == nil
    }

    /// Reserves a table's name in memory while its record is being stored, for a table that has no `TableProcedure`.
    mutating func reserve(_ table: Table) { names[table.name] = table.id }

    /// Reserves a restored table's name and its place in a set of colocated tables. `group` is the group that holds the
    /// table, or nil if it spans several groups.
    mutating func reserve(_ table: Table, in group: GroupID?) {
        reserve(table)
        colocated.reserve(table, in: group)
    }

    /// Whether the table is being restored, and so is hidden from the map.
    func isHidden(_ id: TableID) -> Bool {
        procedures[id] == nil && records[id]?.state != .active
    }

    mutating func applyStored(_ table: Table) {
        records.set(table, for: table.id)
        if procedures[table.id]?.isDrop != true { colocated.update(table) }
    }

    mutating func didRelease(_ id: TableID, now: Instant) { releases.set(now, for: id) }

    func wasReleased(_ id: TableID, within time: Nanoseconds, now: Instant) -> Bool {
        releases[id].map { now - $0 < time } ?? false
    }

    // MARK: Procedures

    /// Registers a table creation or drop. A creation reserves the table's name. A drop frees the name at once, and
    /// replaces a running creation of the table.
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

    /// Ends the procedure once the table has been created or removed.
    mutating func end(_ procedure: TableProcedure) {
        procedures.remove(procedure.table.id)
        if procedure.isDrop { records.remove(procedure.table.id) }
    }

    mutating func wake(_ id: TableID) { woken.insert(inOrder: id) }

    /// Schedules advancing the table creations and drops that wait for `group`. Call when the group has a new leader or
    /// begins to serve.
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

    /// Returns a table whose shards are being created in the group.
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
