// Completes the catalog's table names and options from the metadata, which is often more recent.

import KVBase
import ShardCore

/// The tables in a cluster's metadata.
public struct MetadataTables: Hashable, Sendable {
    /// All tables, whatever their state.
    public var tables: [Table]
    /// The next table ID to be issued; tables with this or a higher ID were created after `asOf`.
    public var nextID: TableID
    public var asOf: Sequencer

    public init(_ tables: [Table], nextID: TableID, asOf: Sequencer) {
        self.tables = tables
        self.nextID = nextID
        self.asOf = asOf
    }

    public func encode(into writer: inout ByteWriter) {
        writer.write(list: tables)
        writer.write(nextID)
        writer.write(asOf)
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        tables = try reader.readList(elementBytesMin: 13)
        nextID = try reader.read()
        asOf = try reader.readSequencer()
    }
}

extension Archive {
    /// Corrects the table list for `recoveryPoint` with the tables, renames and drops in `metadata`. The archive is
    /// then valid only for that point, and must not be stored.
    public mutating func adopt(_ metadata: MetadataTables, at recoveryPoint: Sequencer?) {
        let end = recoveryPoint ?? .highest
        let changes = tables.flatMap { [$0.since, $0.until ?? .zero] } + [oldest ?? .zero]
        // Unless the metadata is newer, the catalog is right about the tables that it has.
        let isNewer =
            metadata.asOf <= end && !changes.contains { metadata.asOf < $0 && $0 <= end }
        if isNewer { applyRenamesAndDrops(metadata, at: end) }

        let (known, creations) = (Set(tables.map(\.table.id)), creations)
        let present = tables.filter { $0.exists(at: end) }.map(\.table)
        let (ids, names) = (Set(present.map(\.id)), Set(present.map(\.name)))
        for var table in metadata.tables where !(isNewer ? ids : known).contains(table.id) {
            let since = table.swapTime ?? creations[table.id] ?? metadata.asOf
            guard since <= end else { continue }
            switch table.state {
            case .creating where creations[table.id] == nil: break
            case .active, .creating:
                guard !names.contains(table.name) else { continue }
                table.state = .active
                tables.append(TableEntry(table: table, since: since))
            case .restoring, .dropping:
                guard metadata.asOf <= end else { continue }
                // An empty lifetime keeps its pages from appearing as an unnamed table.
                tables.append(TableEntry(table: table, since: .zero, until: .zero))
            }
        }
    }

    private mutating func applyRenamesAndDrops(_ metadata: MetadataTables, at end: Sequencer) {
        let current = Dictionary(metadata.tables.map { ($0.id, $0) }, uniquingKeysWith: { $1 })
        for index in tables.indices where tables[index].exists(at: end) {
            let id = tables[index].table.id
            if var table = current[id], table.state != .dropping {
                table.state = .active
                if table.renamedAt >= tables[index].table.renamedAt { tables[index].table = table }
            } else if id < metadata.nextID {
                tables[index].until = metadata.asOf
            }
        }
    }
}

extension TableEntry {
    fileprivate func exists(at recoveryPoint: Sequencer) -> Bool {
        since <= recoveryPoint && until.map { recoveryPoint < $0 } ?? true
    }
}
