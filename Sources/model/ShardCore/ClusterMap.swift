import KVBase
import QuorumCore

extension Revision {
    /// Formats a map revision as `1.17`: the controller term, and the sequence number within it.
    public var mapText: String { "\(rawValue >> 32).\(rawValue & 0xFFFF_FFFF)" }
}

/// The cluster's routing information at one revision: tables with their shards, groups with their leaders, and nodes.
///
/// Records are kept sorted by ID, and active tables by name with their shards packed (`ShardIndex`), so that iteration
/// always has the same order.
public struct ClusterMap: Sendable {
    public private(set) var revision: Revision = .none
    public private(set) var tables = SortedRecords<TableID, Table>()
    public private(set) var groups = SortedRecords<GroupID, Group>()
    public private(set) var nodes = SortedRecords<NodeID, Node>()
    public private(set) var leaders = SortedRecords<GroupID, GroupLeader>()
    /// The owners of the shards of quorum tables.
    public private(set) var owners = SortedRecords<ShardID, QuorumPlacement>()
    /// The active tables, in byte order of their names.
    public private(set) var activeTables: [NamedTable] = []
    /// The shards of each table that is not in `activeTables`, because the table is unknown, not active, or not
    /// completely covered by shards.
    private var loose = SortedRecords<TableID, LooseShards>()
    /// The ids of the tables that are being created, by name. It is never iterated, so its order
    /// does not matter.
    private var appearing: [Bytes: TableID] = [:]
    /// The map update that is being received in several messages, until the last one arrives.
    private var incoming: Incoming?
    private let scope: MapScope

    /// An active table with its shard index.
    public struct NamedTable: Sendable {
        public var name: Bytes
        public var table: Table
        public var index: ShardIndex

        /// Returns the shard, epoch and group that hold `key`.
        public func locate(key: UnsafeRawBufferPointer) -> ShardLocation {
            guard case .hash = table.partitioning else { return index.locate(key) }
            // Shards are split only between virtual ranges, so the rest of the key does not matter.
            let prefix = table.partitioning.virtualRange(of: key).bigEndian
            return withUnsafeBytes(of: prefix) { index.locate($0) }
        }
    }

    /// The shard, group and leader to which requests for one key go.
    public struct Route: Hashable, Sendable {
        public var table: TableID
        public var location: ShardLocation
        /// The acknowledgements that a write on this route needs.
        public var acks: WriteAcks
        /// Whether the group is a Raft group (`Group.isRaftGroup`).
        public var isRaftGroup: Bool

        public init(
            table: TableID, location: ShardLocation, acks: WriteAcks = .majority,
            isRaftGroup: Bool = true
        ) {
            self.table = table
            self.location = location
            self.acks = acks
            self.isRaftGroup = isRaftGroup
        }
    }

    private struct Incoming: Sendable {
        var update: MapUpdate
        var nextPiece: UInt32
        /// The full map that is being assembled from the update's messages, as the only element. Empty for an
        /// incremental update. It is an array because a struct cannot contain itself.
        var map: [ClusterMap]
    }

    /// Creates an empty map. If `scope` excludes shards, the map ignores any that an update contains.
    public init(_ scope: MapScope = .whole) { self.scope = scope }

    // MARK: Updates

    /// Applies an update. An update that is split over several messages takes effect with the last message. Returns
    /// false if the update does not start at this map's revision or leaves a table's keys uncovered; the caller must
    /// then request the whole map.
    public mutating func apply(_ update: MapUpdate) -> Bool {
        guard update.piece == 0, update.isLast else { return applyPiece(update) }
        if let incoming, update.to >= incoming.update.to { self.incoming = nil }
        if update.isFull {
            var whole = ClusterMap(scope)
            let isConsistent = whole.applyChanges(update.changes)
            replace(with: whole, at: update.to)
            return isConsistent
        }
        guard update.from == revision else { return false }
        revision = update.to
        return applyChanges(update.changes)
    }

    private mutating func applyPiece(_ piece: MapUpdate) -> Bool {
        // If two senders interleave, the one with the newer revision wins.
        if let incoming, piece.to < incoming.update.to { return true }
        if piece.piece == 0 {
            incoming = nil
            guard piece.isFull || piece.from == revision else { return false }
            incoming = Incoming(
                update: MapUpdate(
                    isFull: piece.isFull, from: piece.from, to: piece.to, changes: []),
                nextPiece: 0, map: piece.isFull ? [ClusterMap(scope)] : [])
        }
        // Ignore the remaining pieces of an update whose first piece was refused.
        guard var held = incoming, held.nextPiece == piece.piece,
            held.update.isFull == piece.isFull, held.update.to == piece.to,
            held.update.from == piece.from
        else { return true }
        // Drop the second reference, so that the change below does not copy the map.
        incoming = nil
        held.nextPiece += 1
        if !piece.isFull {
            guard held.nextPiece <= MapUpdate.stepPiecesMax else { return false }
            held.update.changes += piece.changes
            if piece.isLast { return apply(held.update) }
            incoming = held
            return true
        }
        let isConsistent = held.map[0].applyChanges(piece.changes)
        if piece.isLast {
            replace(with: held.map[0], at: piece.to)
        } else {
            incoming = held
        }
        return isConsistent
    }

    private mutating func replace(with whole: consuming ClusterMap, at revision: Revision) {
        // Leaders are soft state: the newest term wins, whatever its source.
        let known = leaders
        let awaited = incoming
        self = whole
        self.revision = revision
        incoming = awaited
        for leader in known.elements { observeLeader(leader) }
    }

    /// Applies a batch of changes. Returns false if the shards of an active table then have a gap or overlap; the
    /// changes are not undone.
    private mutating func applyChanges(_ changes: [MapChange]) -> Bool {
        var touched: [(table: TableID, position: Int)] = []
        for (index, change) in changes.enumerated() {
            switch change {
            case .table(let table):
                setTable(table)
                touched.append((table.id, index))
            case .tableRemoved(let id):
                removeTable(id)
                touched.append((id, index))
            case .shard(let shard): touched.append((shard.table, index))
            case .shardRemoved(let id, let table):
                owners.remove(id)
                touched.append((table, index))
            case .group(let group): groups.set(group, for: group.id)
            case .groupRemoved(let id):
                groups.remove(id)
                leaders.remove(id)
            case .node(let node): nodes.set(node, for: node.id)
            case .nodeRemoved(let id): nodes.remove(id)
            case .leader(let leader): observeLeader(leader)
            case .owners(let shard, let placement):
                if scope == .whole { owners.set(placement, for: shard) }
            }
        }
        guard scope == .whole else { return true }
        touched.sort { ($0.table, $0.position) < ($1.table, $1.position) }
        var isConsistent = true
        var rest = touched[...]
        while let table = rest.first?.table {
            let own = rest.prefix { $0.table == table }
            rest = rest.dropFirst(own.count)
            let shards = own.compactMap { entry -> ShardChange? in
                switch changes[entry.position] {
                case .shard(let shard): .set(shard)
                case .shardRemoved(let id, _): .removed(id)
                default: nil
                }
            }
            if !applyChanges(shards, of: table) { isConsistent = false }
        }
        return isConsistent
    }

    /// Records the leader of a group. Returns false if the map already has this or newer
    /// information.
    @discardableResult
    public mutating func observeLeader(_ leader: GroupLeader) -> Bool {
        if let known = leaders[leader.group] {
            if known.term > leader.term { return false }
            if known.term == leader.term, known.node == leader.node { return false }
        }
        leaders.set(leader, for: leader.group)
        return true
    }

    // MARK: Look-up

    public func table(named name: UnsafeRawBufferPointer) -> NamedTable? {
        activeTables.firstIndex(named: name).map { activeTables[$0] }
    }

    /// Whether a table of that name is being created.
    public func isCreatingTable(named name: UnsafeRawBufferPointer) -> Bool {
        !appearing.isEmpty && appearing[Bytes(name)] != nil
    }

    /// Routes `key` in the active table of that name; nil if there is no such table.
    public func route(tableNamed name: UnsafeRawBufferPointer, key: UnsafeRawBufferPointer)
        -> Route?
    {
        activeTables.route(tableNamed: name, key: key)
    }

    public var shardCount: Int { activeTables.reduce(0) { $0 + $1.index.count } }

    public func leader(of group: GroupID) -> GroupLeader? { leaders[group] }

    // MARK: - Tables

    private mutating func setTable(_ table: Table) {
        let index = tables[table.id].flatMap { indexOfActive($0) }
        if let old = tables[table.id] { endAppearance(of: old) }
        if table.state == .creating { appearing[Bytes(table.name.utf8)] = table.id }
        tables.set(table, for: table.id)
        guard let index else { return }
        if table.state == .active, activeTables[index].name == Bytes(table.name.utf8) {
            activeTables[index].table = table
        } else {
            // The table was renamed or is no longer active.
            loose.set(LooseShards(activeTables.remove(at: index).index), for: table.id)
        }
    }

    private mutating func removeTable(_ id: TableID) {
        guard let table = tables.remove(id) else { return }
        if let index = indexOfActive(table) { activeTables.remove(at: index) }
        loose.remove(id)
        endAppearance(of: table)
    }

    private mutating func endAppearance(of table: Table) {
        let name = Bytes(table.name.utf8)
        if appearing[name] == table.id { appearing[name] = nil }
    }

    /// Applies changes to one table's shards, and updates `activeTables`. Returns false if the table is active and its
    /// shards then have a gap or overlap.
    private mutating func applyChanges(_ changes: [ShardChange], of id: TableID) -> Bool {
        let table = tables[id]
        if let position = table.flatMap({ indexOfActive($0) }) {
            if activeTables[position].index.apply(changes) { return true }
            loose.set(LooseShards(activeTables.remove(at: position).index), for: id)
        }
        var shards = loose[id] ?? LooseShards()
        // Remove it first, or the change would trigger a copy-on-write.
        loose.remove(id)
        for change in changes { shards.add(change) }
        guard let table else {
            if shards.compact() { loose.set(shards, for: id) }
            return true
        }
        guard table.state == .active else {
            loose.set(shards, for: id)
            return true
        }
        guard let index = shards.tiling() else {
            loose.set(shards, for: id)
            return false
        }
        let name = Bytes(table.name.utf8)
        let position = name.withUnsafeBytes { activeTables.position(of: $0) }
        activeTables.insert(NamedTable(name: name, table: table, index: index), at: position)
        return true
    }

    /// Returns the table's index in `activeTables`, or nil if it is not listed there.
    private func indexOfActive(_ table: Table) -> Int? {
        let index = Bytes(table.name.utf8).withUnsafeBytes { activeTables.firstIndex(named: $0) }
        guard let index, activeTables[index].table.id == table.id else { return nil }
        return index
    }
}

extension [ClusterMap.NamedTable] {
    /// Returns the shard and group for `key` in the active table `name`, or nil if there is no such table. Routers call
    /// it for each operation, and unlike `ClusterMap.route` it avoids copying the map.
    public func route(tableNamed name: UnsafeRawBufferPointer, key: UnsafeRawBufferPointer)
        -> ClusterMap.Route?
    {
        guard let index = firstIndex(named: name) else { return nil }
        return ClusterMap.Route(
            table: self[index].table.id, location: self[index].locate(key: key),
            acks: self[index].table.acks, isRaftGroup: self[index].table.quorum == nil)
    }

    fileprivate func firstIndex(named name: UnsafeRawBufferPointer) -> Int? {
        let position = position(of: name)
        guard position < count,
            self[position].name.withUnsafeBytes({ compareBytes($0, name) }) == 0
        else { return nil }
        return position
    }

    /// The index of the first table whose name is not below `name`.
    fileprivate func position(of name: UnsafeRawBufferPointer) -> Int {
        var low = 0
        var high = count
        while low < high {
            let middle = (low + high) / 2
            let order = self[middle].name.withUnsafeBytes { compareBytes($0, name) }
            if order < 0 { low = middle + 1 } else { high = middle }
        }
        return low
    }
}
