import KVBase
import ReplicationCore
import ShardCore

/// One flush of a database or drop of a table. Each shard logs it separately, with a sequencer of its own.
public struct Deletion: Hashable, Sendable {
    public enum Kind: String, CaseIterable, Sendable {
        case flush
        case drop

        /// `before-flush` or `before-drop`: the name that selects the state before the latest deletion of this kind.
        public var pointName: String { "before-\(rawValue)" }
    }

    /// The longest time between the first and last shard of one flush, in nanoseconds. The shards
    /// log it within seconds, by clocks that may differ.
    private static let flushSpreadMax: UInt64 = 60_000_000_000

    public let kind: Kind
    /// The table, with the last name that it had.
    public let table: Table
    /// The event with which each shard logged this deletion, in descending order of sequencers. The events' key ranges
    /// do not overlap.
    private var events: [RangeEvent]
    private var uncovered: [KeyRange]

    /// The sequencer with which the first shard logged the deletion.
    public var sequencer: Sequencer { events[events.count - 1].sequencer }

    /// The name of the recovery point just before this deletion, such as `before-drop:SEQUENCER`.
    public var pointName: String { "\(kind.pointName):\(sequencer)" }

    /// For each shard, the recovery point just before that shard logged the deletion.
    public var precedingPoints: RecoveryPoints {
        var points = RecoveryPoints(sequencer.previous)
        for event in events { points.set(event.sequencer.previous, in: event.range) }
        return points
    }

    private init(_ kind: Kind, of table: Table, _ event: RangeEvent) {
        self.kind = kind
        self.table = table
        events = [event]
        uncovered = KeyRange.all.without(event.range)
    }

    /// Groups the per-shard flush or drop `events` into deletions of the whole table, latest first. It works backwards
    /// in time, so that an earlier flush which failed halfway is not given an event of a later one.
    fileprivate static func group(_ events: [RangeEvent], as kind: Kind, of table: Table)
        -> [Deletion]
    {
        var deletions: [Deletion] = []
        var open: [Int] = []
        // Overlapping runs repeat an event.
        let ordered = Set(events).sorted {
            $0.sequencer == $1.sequencer
                ? compareBytes($0.range.start, $1.range.start) < 0 : $0.sequencer > $1.sequencer
        }
        for event in ordered {
            open.removeAll { !deletions[$0].mayContinue(at: event.sequencer) }
            if let index = open.first(where: { deletions[$0].lacks(event.range) }) {
                deletions[index].add(event)
            } else {
                open.append(deletions.count)
                deletions.append(Deletion(kind, of: table, event))
            }
        }
        return deletions
    }

    /// Whether an event with the sequencer `earlier` may belong to this deletion: some shard's event is still missing
    /// and, for a flush, it is at most a minute before the latest event. A drop may take any time, because it waits for
    /// groups that are down.
    private func mayContinue(at earlier: Sequencer) -> Bool {
        !uncovered.isEmpty
            && (kind == .drop || events[0].sequencer.time - earlier.time <= Self.flushSpreadMax)
    }

    private func lacks(_ range: KeyRange) -> Bool {
        uncovered.contains { $0.intersection(range) == range }
    }

    private mutating func add(_ event: RangeEvent) {
        events.append(event)
        uncovered = uncovered.flatMap { $0.without(event.range) }
    }
}

/// A query for a table's last flush or drop at or before `until`.
public struct DeletionQuery: Hashable, Sendable {
    public var kind: Deletion.Kind
    /// The upper bound of the search; later deletions are ignored.
    public var until: Sequencer
    /// Each group's commit position, read after the request arrived. Unless the backup reaches these positions or
    /// `until`, the wanted deletion may not be uploaded yet. Positions are used instead of times because sequencers may
    /// be ahead of every clock.
    public var committed: [GroupID: LogPosition]
    /// The table that has the requested name in the running cluster. The backup may not know it yet.
    public var liveTable: TableID?

    public init(
        _ kind: Deletion.Kind, until: Sequencer = .highest, committed: [GroupID: LogPosition] = [:],
        liveTable: TableID? = nil
    ) {
        self.kind = kind
        self.until = until
        self.committed = committed
        self.liveTable = liveTable
    }
}

extension Coverage {
    /// The backed-up flushes and drops of all named tables, latest first. Quorum tables have none, because each replica
    /// logs a drop whenever it gives up a shard.
    public var deletions: [Deletion] {
        latestNames.flatMap { table in Deletion.Kind.allCases.flatMap { deletions($0, of: table) } }
            .sorted { ($0.sequencer, $0.table.id) > ($1.sequencer, $1.table.id) }
    }

    /// Finds the flush or drop of the table `name` that `query` selects. Throws `.unavailable`
    /// while the backup is too far behind to tell.
    public func deletion(of name: String, _ query: DeletionQuery) throws(DatabaseError) -> Deletion
    {
        let tables = latestNames.filter { $0.name == name }
        let candidates = tables.flatMap { deletions(query.kind, of: $0) }
            .filter { $0.sequencer <= query.until }
        let found = candidates.max { $0.sequencer < $1.sequencer }
        let isListed = found?.sequencer == query.until
        // If `until` is the sequencer of another table's deletion, using it as an upper bound would silently select an
        // earlier deletion of this table.
        if !isListed, let other = owner(of: query), other.name != name {
            throw DatabaseError(
                .refused,
                "that recovery point is a \(query.kind.rawValue) of table \(other.name), not of \(name)"
                    + (other.database.map { "; for its keys, use --database \($0.number)" } ?? ""))
        }
        if let lag = lag(of: tables, query, isListed: isListed) {
            throw DatabaseError(
                .unavailable,
                "the last \(query.kind.rawValue) of table \(name) is unknown: \(lag); "
                    + "choose one from kvctl backup points")
        }
        // An earlier table of the same name must not stand in for a quorum table.
        if tables.contains(where: { $0.quorum != nil && $0.id > found?.table.id ?? .none }),
            found == nil || query.until == .highest
        {
            throw DatabaseError(
                .refused,
                "table \(name) is a quorum table, whose drop is no recovery point: give a time with --at"
            )
        }
        guard let found else {
            throw DatabaseError(
                .refused,
                "the backup has no \(query.kind.rawValue) of table \(name)"
                    + (query.until == .highest ? "" : " up to \(query.until.utc)")
                    + "; see: kvctl backup points")
        }
        return found
    }

    /// Returns the table that logged a flush or drop (`query.kind`) exactly at the sequencer `query.until`, or nil.
    private func owner(of query: DeletionQuery) -> Table? {
        let events = query.kind == .flush ? flushes : drops
        return latestNames.first { events[$0.id]?.contains { $0.sequencer == query.until } == true }
    }

    /// Returns a message if the backup is too far behind to show which deletion `query` selects, and otherwise nil.
    /// `tables` all have the requested name, and are in order of ID. `isListed` means that `query.until` is exactly the
    /// sequencer of a backed-up deletion, so newer tables do not matter.
    private func lag(of tables: [Table], _ query: DeletionQuery, isListed: Bool) -> String? {
        let absent = "the table is not in the backup yet"
        if !isListed, let live = query.liveTable,
            !archive.tables.contains(where: { $0.table.id == live })
        {
            return absent
        }
        let newest = tables.last { query.kind == .flush || $0.id != query.liveTable }
        for table in tables where table.quorum == nil {
            let gaps = evaluate(table.id, .all, at: query.until).gaps
            if let lag = lag(of: table.id, endingAt: gaps.filter(\.mayClose), query.committed) {
                return lag
            }
            // The catalog can name a table before the first of its changes is stored.
            if !isListed, table.id == newest?.id,
                gaps.contains(where: { $0.reason == .noPage && $0.next == nil })
            {
                return absent
            }
        }
        return nil
    }

    /// Returns a message if the table's backup has not reached the groups' `committed` log positions, and otherwise
    /// nil. `ends` says where the backed-up changes of the table's key ranges currently stop.
    private func lag(
        of table: TableID, endingAt ends: [CoverageGap], _ committed: [GroupID: LogPosition]
    ) -> String? {
        guard !ends.isEmpty else { return nil }
        // A chain begins at its newest page, which can be stored before an earlier flush in another group's log.
        var groups = Set(basesByInterval(of: table).flatMap { $0.bases.map(\.start.group) })
        for gap in ends {
            guard case .ends(let group, _) = gap.reason else { return gap.message }
            guard committed[group] != nil else {
                return "group \(group) has no leader that responds"
            }
            groups.insert(group)
        }
        var behind = committed.filter { groups.contains($0.key) }
        for run in archive.sets.lazy.flatMap(\.runs) {
            // A recovered group has other entries at indexes that were stored before.
            if let wanted = behind[run.group],
                (run.end.term, run.through) >= (wanted.term, wanted.index)
            {
                behind[run.group] = nil
            }
        }
        return behind.keys.min().map { "the latest changes of group \($0) are not backed up yet" }
    }

    private var latestNames: [Table] {
        let entries = Dictionary(archive.tables.map { ($0.table.id, $0) }) {
            $0.since > $1.since ? $0 : $1
        }
        return entries.values.map(\.table).sorted { $0.id < $1.id }
    }

    private func deletions(_ kind: Deletion.Kind, of table: Table) -> [Deletion] {
        Deletion.group((kind == .flush ? flushes : drops)[table.id] ?? [], as: kind, of: table)
    }
}
