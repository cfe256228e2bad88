// Records which tables existed when, for restores by name.

import KVBase
import QuorumCore
import ShardCore

extension Table {
    /// When the table got its name by swapping names with another table; nil if it never did.
    var swapTime: Sequencer? {
        renamedAt == 0 ? nil : Sequencer(endOf: renamedAt * 1_000_000 + 999_999)
    }
}

extension Archive {
    /// Updates the list of table names to `present`, the tables that exist at `recoveryPoint`. Adds entries for new or
    /// renamed tables, ends the entries of dropped or renamed ones, and updates the options of the rest that can change.
    /// Returns false if the list already matched.
    public mutating func recordTables(_ present: [Table], at recoveryPoint: Sequencer) -> Bool {
        // Tables that existed when the backup began count as having existed from the start.
        let since = tables.isEmpty ? .zero : recoveryPoint
        var isNew = false
        var known: Set<TableID> = []
        let current = Dictionary(present.map { ($0.id, $0) }, uniquingKeysWith: { $1 })
        for index in tables.indices where tables[index].until == nil {
            let entry = tables[index].table
            if let table = current[entry.id], table.name == entry.name {
                known.insert(entry.id)
                tables[index].table.engine = table.engine
                tables[index].table.replicas = table.replicas
                tables[index].table.colocation = table.colocation
                tables[index].table.transactionScope = table.transactionScope
                isNew = isNew || tables[index].table != entry
            } else {
                tables[index].until = current[entry.id]?.swapTime ?? recoveryPoint
                isNew = true
            }
        }
        for table in present where !known.contains(table.id) {
            tables.append(TableEntry(table: table, since: table.swapTime ?? since))
            isNew = true
        }
        recordCreations()
        return isNew
    }

    /// Backdates each table's first entry in `tables` to the creation event in the backed-up log, because a name is
    /// recorded some time after the creation.
    public mutating func recordCreations() {
        var creations = creations
        for index in tables.indices {
            let entry = tables[index]
            // Only a table's first name dates from its creation.
            guard let creation = creations.removeValue(forKey: entry.table.id),
                creation < entry.since, entry.table.swapTime == nil
            else { continue }
            tables[index].since = creation
            for other in tables.indices where tables[other].table.name == entry.table.name {
                let former = tables[other]
                if former.since < creation, creation < former.until ?? .highest {
                    tables[other].until = creation
                }
            }
        }
    }

    /// For each table, the time at which the last of its initial shards was created.
    var creations: [TableID: Sequencer] {
        var creations: [TableID: Sequencer] = [:]
        for event in sets.lazy.flatMap(\.runs).flatMap(\.events) {
            let table: TableID
            switch event.kind {
            case .created where !event.table.isStream: table = event.table
            // Later replicas and restored shards are placed too, but with a higher epoch.
            case .placed(let ownership) where ownership.placement.epoch == Epoch(1):
                table = StreamKey.table(of: event.range.start)
            default: continue
            }
            creations[table] = max(creations[table] ?? .zero, event.sequencer)
        }
        return creations
    }

    /// Returns the IDs of the tables in `present` that a restore or restore drill was still filling. Such a table has
    /// neither an entry in the catalogue nor a creation event in a backed-up log.
    public func unfinished(among present: [Table]) -> Set<TableID> {
        guard !catalogue.isEmpty else { return [] }
        return Set(present.map(\.id)).subtracting(tables.map(\.table.id)).subtracting(
            creations.keys)
    }

    /// Returns the tables that existed at `recoveryPoint` or, for nil, are not known to be dropped. A
    /// table without a known name is called `recovered-ID`.
    public func tables(at recoveryPoint: Sequencer?) -> [Table] {
        let named = tables.filter { entry in
            guard let recoveryPoint else { return entry.until == nil }
            return entry.since <= recoveryPoint && entry.until.map { recoveryPoint < $0 } ?? true
        }.map(\.table)
        let known = Set(tables.map(\.table.id))
        var unnamed: [TableID: Partitioning] = [:]
        for header in pages.map(\.header)
        where !known.contains(header.table) && !header.table.isStream {
            unnamed[header.table] = header.partitioning
        }
        var dropped: Set<TableID> = []
        for event in sets.flatMap(\.runs).flatMap(\.events)
        where !known.contains(event.table) && !event.table.isStream
            && event.sequencer <= recoveryPoint ?? .highest
        {
            switch event.kind {
            case .created(let partitioning): unnamed[event.table] = partitioning
            case .dropped: dropped.insert(event.table)
            default: break
            }
        }
        return named
            + unnamed.filter { !dropped.contains($0.key) }.sorted { $0.key < $1.key }.map {
                Table(
                    id: $0.key, name: "recovered-\($0.key)", partitioning: $0.value, engine: .lsm,
                    replicas: 3, state: .active)
            } + unnamedInStreams(besides: known, at: recoveryPoint ?? .highest)
    }

    /// Returns the quorum tables whose IDs are not in `known` and that some replica still had at `recoveryPoint`. Their
    /// names are unknown, so each is called `recovered-ID`.
    private func unnamedInStreams(besides known: Set<TableID>, at recoveryPoint: Sequencer)
        -> [Table]
    {
        /// The partitioning, keyed by `[table ID, ID of a replica's backup stream]`.
        var partitionings: [[TableID]: Partitioning] = [:]
        var terms: [TableID: QuorumPolicy] = [:]
        var dropped: Set<[TableID]> = []
        for page in pages where page.header.table.isStream && page.header.floor <= recoveryPoint {
            let table = StreamKey.table(of: page.header.range.start)
            partitionings[[table, page.header.table]] = page.header.partitioning
            terms[table] = page.header.ownership?.policy
        }
        for event in sets.lazy.flatMap(\.runs).flatMap(\.events)
        where event.table.isStream && event.sequencer <= recoveryPoint {
            let table = StreamKey.table(of: event.range.start)
            switch event.kind {
            case .created(let partitioning): partitionings[[table, event.table]] = partitioning
            case .placed(let ownership): terms[table] = ownership.policy
            case .dropped: dropped.insert([table, event.table])
            default: break
            }
        }
        var tables: [TableID: Table] = [:]
        for (pair, partitioning) in partitionings where !dropped.contains(pair) {
            let id = pair[0]
            guard !known.contains(id), let policy = terms[id] else { continue }
            tables[id] = Table(
                id: id, name: "recovered-\(id)", partitioning: partitioning, engine: .lsm,
                replicas: UInt8(policy.copies), state: .active, quorum: policy)
        }
        return tables.values.sorted { $0.id < $1.id }
    }

    /// Returns the periods in which tables had this name, oldest first.
    public func entries(named name: String) -> [TableEntry] {
        tables.filter { $0.table.name == name }.sorted { $0.since < $1.since }
    }
}
