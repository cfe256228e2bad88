import BackupCore
import KVBase
import ShardCore
import ValueCore

/// Checks the catalog's table names against the backup of `_keys`, the table of database 0, in which a Redis key
/// reserves the name of each table. The two can disagree, because they can have different recovery points.
public struct NameCheck {
    public enum Verdict: Equatable {
        case consistent
        /// The table is empty and an ordinary Redis key has its name, so its creation or its conversion from a hash had
        /// not finished. It is not restored.
        case unfinished
        /// The catalog lacks the table's name, but `_keys` reserves this name for it.
        case claimed(String)
        /// The table's name is unknown or taken by a Redis key, so it can be restored only as `recovered-ID`. `problem`
        /// is the message for the operator.
        case nameless(problem: String)
    }

    private let assessment: RestoreAssessment
    private let names: Set<String>
    private let named: Set<TableID>
    private var claims: [TableID: String] = [:]
    /// The table names that `_keys` holds as ordinary, unexpired Redis keys. No table can be restored under these
    /// names.
    private var values: Set<String> = []

    /// Reads the backup of `_keys`, following the restore plan `keyspace`, and collects the table names in it; with a
    /// nil plan it reads nothing. `now` is in milliseconds since 1970. `poll` cancels by throwing.
    public init(
        _ assessment: RestoreAssessment, keyspace: RestorePlan?, in archive: DataArchive,
        now: UInt64,
        _ poll: () throws(DatabaseError) -> Void
    ) throws(DatabaseError) {
        self.assessment = assessment
        names = Set(assessment.tables.map(\.table.name))
        named = Set(assessment.archive.tables.map(\.table.id))
        guard let keyspace else { return }
        var reader = StateReader(archive, keyspace)
        var hasMore = true
        while exchange(&hasMore, with: false) {
            try poll()
            try reader.read(4 << 20) { change in
                hasMore = true
                record(change, now: Timestamp(milliseconds: now))
            }
        }
    }

    private mutating func record(_ change: ChangeList.Change, now: Timestamp) {
        guard let body = change.record, let flags = body.first,
            let value = try? StoredValue(
                flags: flags, UnsafeRawBufferPointer(rebasing: body.dropFirst()))
        else { return }
        let name = String(decoding: change.key, as: UTF8.self)
        if let table = try? value.table() {
            claims[table] = name
        } else if names.contains(name), !value.isExpired(at: now) {
            values.insert(name)
        }
    }

    public func verdict(on table: Table, isEmpty: Bool) -> Verdict {
        let remedy = "can be restored as recovered-\(table.id)"
        // A database's table claims no name, so a key may share it.
        if table.database == nil, values.contains(table.name) {
            let text = "the backup has both a Redis key and a table named \(table.name)"
            return isEmpty ? .unfinished : .nameless(problem: "\(text); the table \(remedy)")
        }
        guard !named.contains(table.id) else { return .consistent }
        if let claimed = claims[table.id], !names.contains(claimed) { return .claimed(claimed) }
        let text = "the backup lacks the name and options of table \(table.id)"
        return isEmpty ? .consistent : .nameless(problem: "\(text); it \(remedy)")
    }

    /// Returns the name of, and a message about, each table that `_keys` refers to but whose records the backup lacks.
    /// The key in `_keys` can be the only trace of a table that is newer than the catalog and `metadata`.
    public func vanishedTables(_ metadata: MetadataTables?) -> [(name: String, problem: String)] {
        let lastNamed = named.max() ?? .none
        let events = assessment.archive.sets.flatMap(\.runs).flatMap(\.events)
        let explained = Set(
            assessment.tables.map(\.table.id) + events.filter { $0.kind == .dropped }.map(\.table))
        return claims.sorted { $0.key < $1.key }.compactMap { id, name in
            guard id > lastNamed, id >= metadata?.nextID ?? .none, !explained.contains(id) else {
                return nil
            }
            return (name, "the backup has the name of table \(name), but not its records")
        }
    }
}
