import AdminAPI
import BackupCore
import DataBackup
import EventLoop
import KVBase
import RPC
import RecordFiles
import ReplicationCore
import RestoreCore
import ShardCore
import ValueCore

/// The Redis keys that matched a pattern at a recovery point, read from the data backup in storage order. Calls block.
/// After an error, the next call reloads the catalog and continues at the same record.
struct ArchivedKeys {
    struct Query: Sendable {
        var database = DatabaseID.zero
        var pattern: GlobPattern
        var recoveryPoint: Sequencer
        /// If set, keys are read as of just before this flush or drop of the database, and not at `recoveryPoint`.
        var deletion: DeletionQuery?
        /// The cluster's clock if the recovery point was given as a time; otherwise nil.
        var clock: ClusterClock?
        var cluster: UInt64
        /// The tables that are active in the cluster now. If the backup lacks one that the query needs, the backup is
        /// out of date and the read fails.
        var liveTables: [Table]
        var includesStreamCounters = true
    }

    private struct Scan {
        var table: Table
        /// The keys not read yet.
        var range: KeyRange
        var reader: StateReader?
    }

    private struct Catalog {
        var coverage: Coverage
        /// The tables that existed at the recovery point.
        var tables: [Table]
    }

    /// The size in bytes of one batch of records read from the backup, and the size at which a response is complete.
    private static let batchBytes = 256 << 10
    /// The most bytes of collection pages to hold in memory when the pages of many collections are loaded together.
    /// `ownPagesBytesMax` is the limit for a single collection.
    private static let sharedPagesBytesMax = 64 << 20
    private static let ownPagesBytesMax = 512 << 20

    private var query: Query
    private let archive: DataArchive
    private var catalog: Catalog?
    /// The recovery points of the database's table, fixed when the read begins. Other tables are read at the earliest
    /// of them.
    private var points: RecoveryPoints
    private var deletion: Deletion?
    private var hasBegun = false
    private var keyspace: Scan?
    /// The records of the database's table that match the pattern and are not processed yet.
    private var matches: ArraySlice<RecordChange> = []
    /// The tables whose names matched the pattern. They are read in full before the next record of `matches`.
    private var tables: [Scan] = []
    /// The table that holds the database's keys, which `keyspace` scans. It stays set after the scan has ended.
    private var keyspaceTable: Table?
    /// The collection pages in memory, which are incomplete while `pageScan` is loading them.
    private var pages: ArchivedPages?
    private var pageScan: Scan?
    /// A key range with too many collection pages to load at once.
    private var oversizedRange: KeyRange?
    /// The collection being read, which must be finished before the next record of `matches` is processed.
    private var collection: ArchivedCollection?
    /// The key file lines of the next response.
    private var lines: Bytes = []
    private var omitted: [String] = []

    init(_ query: Query, in archive: DataArchive) {
        self.query = query
        self.archive = archive
        points = RecoveryPoints(query.recoveryPoint)
    }

    /// Sets the commit positions that the backup must reach to include a flush or drop. Call it before the first
    /// `advance`.
    mutating func expect(_ committed: [GroupID: LogPosition]) {
        query.deletion?.committed = committed
    }

    /// Does a bounded amount of work, and returns the next response once it is complete. Keys for which `mayRead` is
    /// false are skipped.
    mutating func advance(mayRead: (Bytes) -> Bool) throws(DatabaseError) -> KeyPageView? {
        do throws(DatabaseError) {
            try step(mayRead)
        } catch {
            // Compaction may have replaced an object, or another may cover for a damaged one.
            catalog = nil
            throw error
        }
        var page = KeyPageView()
        page.isLast = keyspace == nil && matches.isEmpty && tables.isEmpty && collection == nil
        guard page.isLast || lines.count >= Self.batchBytes else { return nil }
        page.lines = String(decoding: exchange(&lines, with: []), as: UTF8.self)
        page.omitted = exchange(&omitted, with: [])
        page.deletion = deletion?.pointName
        return page
    }

    private var recoveryPoint: Sequencer { points.earliest }
    private var time: Timestamp { Timestamp(recoveryPoint) }

    private mutating func step(_ mayRead: (Bytes) -> Bool) throws(DatabaseError) {
        if !hasBegun {
            try begin(mayRead)
            hasBegun = true
        } else if !tables.isEmpty {
            try readTable(mayRead)
        } else if collection != nil {
            try readCollection(mayRead)
        } else if pageScan != nil {
            try loadPages()
        } else if let record = matches.first {
            if mayRead(record.key) { try add(record) }
            // The record is added again when its pages are loaded.
            if pageScan == nil { matches.removeFirst() }
        } else if var scan = keyspace.take() {
            var hasEnded = false
            defer { keyspace = hasEnded ? nil : scan }
            var records = try read(&scan)
            hasEnded = records.isEmpty
            for index in records.indices {
                records[index].key.removeFirst(scan.table.partitioning.prefixByteCount)
            }
            matches =
                records.filter {
                    query.pattern.matches($0.key) && !$0.key.withUnsafeBytes(ReservedKey.isReserved)
                        && !CollectionWrites.isStaging($0.key)
                }[...]
        }
    }

    /// Sets `points` to the recovery points to read at. Returns the table that held the database's keys at that time,
    /// or nil if there was none.
    private mutating func resolveRecoveryPoint() throws(DatabaseError) -> Table? {
        points = RecoveryPoints(query.recoveryPoint)
        let loaded = try loadedCatalog()
        var table = loaded.tables.first { $0.database == query.database }
        if let wanted = query.deletion {
            let found = try loaded.coverage.deletion(of: query.database.tableName, wanted)
            (deletion, table, points) = (found, found.table, found.precedingPoints)
        } else if let table {
            points = loaded.coverage.points(of: table, containing: query.recoveryPoint)
        }
        let tables = loaded.coverage.archive.tables(at: recoveryPoint)
        catalog?.tables = tables
        return table
    }

    private mutating func begin(_ mayRead: (Bytes) -> Bool) throws(DatabaseError) {
        let table = try resolveRecoveryPoint()
        let catalog = try loadedCatalog()
        if let table {
            let prefix = table.partitioning == .range ? Bytes(query.pattern.prefix) : []
            keyspaceTable = table
            keyspace = Scan(table: table, range: Self.range(ofPrefix: prefix))
            return
        }
        // Until its first string or inline hash, a cluster has only tables, and no keyspace records that list their
        // names.
        let (pattern, database) = (query.pattern, query.database)
        func isWanted(_ table: Table) -> Bool {
            let key = Bytes(table.name.utf8)
            if let own = table.database { return own == database }
            return database.hasTables && pattern.matches(key) && mayRead(key)
        }
        let named = Set(catalog.coverage.archive.tables.map(\.table.id))
        let present = named.intersection(catalog.tables.map(\.id))
        for table in query.liveTables where isWanted(table) && !present.contains(table.id) {
            // Only its first changes tell whether it was created after the recovery point.
            guard named.contains(table.id), catalog.coverage.span(of: table) != nil else {
                throw Self.missing(table.name)
            }
        }
        for table in catalog.tables.filter(isWanted).sorted(by: { $0.name < $1.name }) {
            enqueue(table)
        }
    }

    private static func range(ofPrefix prefix: Bytes) -> KeyRange {
        let end = prefix.lastIndex { $0 < 0xFF }.map { Bytes(prefix[..<$0]) + [prefix[$0] + 1] }
        return KeyRange(start: prefix, end: end)
    }

    // MARK: Entries

    private mutating func add(_ record: RecordChange) throws(DatabaseError) {
        let time = time
        var claim: TableID?
        var root: (value: NewValue, owner: UInt64)?
        let entry = try Self.withValue(of: record) { (value) throws(DatabaseError) -> KeyEntry? in
            guard !value.isExpired(at: time) else { return nil }
            switch value.kind {
            case .string:
                return KeyEntry(
                    key: record.key, .string(Bytes(value.content)), expires: value.deadline.finite)
            case .hash:
                let hash = try InlineHash(value)
                var (stored, fields) = (hash.fields(at: time), [KeyEntry.Field]())
                while let field = try stored.next() {
                    fields.append(KeyEntry.Field(Bytes(field.name), field.value))
                }
                return KeyEntry(key: record.key, .hash(fields), expires: hash.deadline.finite)
            case .table:
                claim = try value.table()
                return nil
            case .list, .set, .sortedSet, .stream, .pagedHash:
                root = (NewValue(value), value.pageOwner)
                return nil
            case .page: return nil
            }
        }
        if let entry { KeyLine.append(entry, to: &lines) }
        if let root { try open(root.value, owner: root.owner, key: record.key) }
        if let claim { try follow(claim, named: String(decoding: record.key, as: UTF8.self)) }
    }

    private mutating func follow(_ claim: TableID, named name: String) throws(DatabaseError) {
        let catalog = try loadedCatalog()
        // A claim, the keyspace record that reserves a table's name, lags behind a swap of tables. Any other mismatch
        // means that the catalog is out of date.
        if let table = catalog.tables.first(where: { $0.name == name }),
            table.id == claim || table.renamedAt != 0
        {
            return enqueue(table)
        }
        // A claim can outlive its table.
        let wasDropped = catalog.coverage.archive.entries(named: name).contains {
            $0.table.id == claim && $0.until ?? .highest <= recoveryPoint
        }
        guard wasDropped else { throw Self.missing(name) }
    }

    private mutating func enqueue(_ table: Table) {
        guard table.partitioning == .range, table.engine == .lsm, table.acks == .majority else {
            return omitted.append(table.name)
        }
        tables.append(Scan(table: table, range: .all))
    }

    private mutating func readTable(_ mayRead: (Bytes) -> Bool) throws(DatabaseError) {
        var scan = tables.removeFirst()
        var hasEnded = false
        defer { if !hasEnded { tables.insert(scan, at: 0) } }
        let (key, time) = (Bytes(scan.table.name.utf8), time)
        guard mayRead(key) else {
            throw DatabaseError(.refused, "read permission on \(scan.table.name) was revoked")
        }
        let records = try read(&scan)
        var fields: [KeyEntry.Field] = []
        for record in records {
            try Self.withValue(of: record) { value in
                if !value.isExpired(at: time) { fields.append(KeyEntry.Field(record.key, value)) }
            }
        }
        hasEnded = records.isEmpty
        KeyLine.append(KeyEntry(key: key, .table(fields), hasMore: !hasEnded), to: &lines)
    }

    /// Decodes the record's value and passes it to `body`. Any error is rethrown as `.refused`, which callers do not
    /// retry, because a retry would skip the invalid record.
    private static func withValue<Result>(
        of record: RecordChange, _ body: (StoredValue) throws(DatabaseError) -> Result
    ) throws(DatabaseError) -> Result {
        do throws(DatabaseError) {
            return try (record.record ?? []).withRawBytes { (bytes) throws(DatabaseError) in
                var reader = ByteReader(bytes)
                let flags = try reader.readUInt8()
                return try body(try StoredValue(flags: flags, try reader.readRaw(reader.remaining)))
            }
        } catch {
            throw DatabaseError(
                .refused,
                "the backup has an invalid record of table \(record.table): \(error.message)")
        }
    }

    // MARK: Collections

    /// Starts reading the collection, or first starts loading its pages if they are not in memory.
    private mutating func open(_ value: NewValue, owner: UInt64, key: Bytes) throws(DatabaseError) {
        guard let keyspaceTable else {
            preconditionFailure("internal error: a key was read without its table")
        }
        var store = ArchivedPages(of: owner, key: key, in: keyspaceTable.partitioning, at: time)
        if owner != 0 {
            let shared = ArchivedPages(of: nil, key: key, in: keyspaceTable.partitioning, at: time)
            guard let pages, pages.range == store.range || pages.range == shared.range else {
                // Each scan looks through all recent changes, so from the second collection on, one scan loads the
                // pages of many.
                let next = pages == nil || oversizedRange == shared.range ? store : shared
                (pages, pageScan) = (next, Scan(table: keyspaceTable, range: next.range))
                return
            }
            store = pages
        }
        do throws(DatabaseError) {
            collection = try ArchivedCollection(value, key: key, in: store)
        } catch {
            throw Self.invalid(key, error)
        }
    }

    private mutating func loadPages() throws(DatabaseError) {
        guard let pages, var scan = pageScan.take() else { return }
        var hasEnded = false
        defer { pageScan = hasEnded ? nil : scan }
        let records = try read(&scan)
        for record in records {
            let key = Bytes(record.key.dropFirst(scan.table.partitioning.prefixByteCount))
            try Self.withValue(of: record) { pages.add($0, key: key) }
        }
        hasEnded = records.isEmpty
        if pages.owner == nil, pages.byteCount > Self.sharedPagesBytesMax {
            (oversizedRange, self.pages, hasEnded) = (pages.range, nil, true)
        } else if pages.byteCount > Self.ownPagesBytesMax {
            throw DatabaseError(
                .refused,
                "key '\(Self.shown(matches.first?.key ?? []))' takes more than \(Self.ownPagesBytesMax >> 20) MiB: "
                    + "use a pattern without it, or restore its whole database with kvctl table restore"
            )
        }
    }

    private mutating func readCollection(_ mayRead: (Bytes) -> Bool) throws(DatabaseError) {
        guard var current = collection.take() else { return }
        guard mayRead(current.key) else {
            throw DatabaseError(
                .refused, "read permission on \(Self.shown(current.key)) was revoked")
        }
        do throws(DatabaseError) {
            let entry = try current.advance(withStreamCounters: query.includesStreamCounters)
            if let entry { KeyLine.append(entry, to: &lines) }
        } catch {
            throw Self.invalid(current.key, error)
        }
        if !current.isAtEnd { collection = current }
    }

    /// Returns the error for an invalid value. It is `.refused`, so that the read is not retried.
    private static func invalid(_ key: Bytes, _ error: DatabaseError) -> DatabaseError {
        DatabaseError(
            .refused, "the backup has an invalid value for key '\(shown(key))': \(error.message)")
    }

    private static func shown(_ key: Bytes) -> String {
        String(decoding: key.prefix(100), as: UTF8.self)
    }

    // MARK: Records

    /// Returns the next batch of the scan, which is empty at the end.
    private mutating func read(_ scan: inout Scan) throws(DatabaseError) -> [RecordChange] {
        if scan.reader == nil { scan.reader = StateReader(archive, try plan(scan)) }
        var reader = scan.reader.take()!
        let records = try reader.next(Self.batchBytes)
        scan.reader = reader
        if let last = records.last { scan.range.start = last.key + [0] }
        return records
    }

    private mutating func plan(_ scan: Scan) throws(DatabaseError) -> RestorePlan {
        let coverage = try loadedCatalog().coverage
        let clock = query.clock.map { $0.time + Watermarks.clockDifferenceMax }
        let ahead = clock.flatMap {
            coverage.archive.ahead(of: $0, scan.table.id, scan.range, at: recoveryPoint)
        }
        let isHome = scan.table.id == keyspaceTable?.id
        let wanted = isHome ? points : RecoveryPoints(recoveryPoint)
        if ahead == nil, let plan = try? coverage.plan(scan.table.id, scan.range, at: wanted) {
            return plan
        }
        // Throws the cause and the nearest recovery points. It is too slow to run for each of many tables.
        _ = try RestoreInquiry(
            table: scan.table.name, recoveryPoint: recoveryPoint,
            deletion: isHome ? query.deletion : nil,
            name: scan.table.name, keys: scan.range,
            cluster: query.cluster, groups: 1, clock: clock
        ).plan(in: coverage.archive)
        throw Self.missing(scan.table.name)
    }

    private mutating func loadedCatalog() throws(DatabaseError) -> Catalog {
        if let catalog { return catalog }
        let known = try archive.load()
        let loaded = Catalog(coverage: Coverage(known), tables: known.tables(at: recoveryPoint))
        catalog = loaded
        return loaded
    }

    private static func missing(_ table: String) -> DatabaseError {
        DatabaseError(
            .unavailable,
            "the backup has no table \(table) at that point in time; see: kvctl backup points")
    }
}

extension Timestamp {
    /// This deadline in Unix milliseconds, or nil if it is `.never`.
    var finite: UInt64? { self == .never ? nil : milliseconds }
}

extension KeyEntry.Field {
    fileprivate init(_ name: Bytes, _ value: StoredValue) {
        self.init(name: name, value: Bytes(value.content), expires: value.deadline.finite)
    }
}
