import BackupCore
import KVBase

/// Reads a shard of a database across gaps in the backup, keeping each collection intact. Calls block. Every reader of
/// a shard yields the same records, wherever it starts.
public struct GapSkippingReader {
    private static let recordsPerPoll = 4_096

    private var rollback: CollectionRollback
    private var versions: VersionReader

    /// Reads the whole shard once to choose which version of each collection to restore. This also finds any damaged
    /// object before a record is returned. `plan` covers the whole shard, skipping gaps. `start` is the first routed
    /// key to return. `poll` cancels by throwing.
    public init(
        _ archive: DataArchive, _ plan: RestorePlan, _ shardBreak: ShardBreak, from start: Bytes,
        poll: () throws(DatabaseError) -> Void
    ) throws(DatabaseError) {
        rollback = CollectionRollback(plan.partitioning, gaps: shardBreak.gaps)
        var all = VersionReader(archive, earlier: shardBreak.earlier, later: plan)
        var count = 0
        while let next = try all.next() {
            if count % Self.recordsPerPoll == 0 { try poll() }
            count += 1
            rollback.examine(next)
        }
        rollback.decide()
        versions = VersionReader(
            archive, earlier: shardBreak.earlier?.suffix(from: start),
            later: plan.suffix(from: start))
    }

    public var incomplete: [IncompleteCollection] { rollback.incomplete }

    /// Passes about `bytesMax` bytes of the next records to `emit`, in key order. It passes none once the shard is
    /// exhausted.
    public mutating func read(_ bytesMax: Int, into emit: (ChangeList.Change) -> Void)
        throws(DatabaseError)
    {
        var bytes = 0
        while bytes < bytesMax, let next = try versions.next() {
            guard let record = rollback.select(next) else { continue }
            record.withUnsafeChange(emit)
            bytes += record.byteCount
        }
    }
}

/// Reads an earlier and a later state of a shard side by side, and returns both versions of each record in key order.
private struct VersionReader {
    private struct Cursor {
        private static let batchBytes = 1 << 20

        var reader: StateReader?
        var records: ArraySlice<RecordChange> = []

        mutating func fetch() throws(DatabaseError) {
            guard records.isEmpty else { return }
            records = try reader?.next(Self.batchBytes)[...] ?? []
            if records.isEmpty { reader = nil }
        }
    }

    private var earlier: Cursor
    private var later: Cursor

    init(_ archive: DataArchive, earlier: RestorePlan?, later: RestorePlan) {
        self.earlier = Cursor(reader: earlier.map { StateReader(archive, $0) })
        self.later = Cursor(reader: StateReader(archive, later))
    }

    mutating func next() throws(DatabaseError) -> RecordVersions? {
        try earlier.fetch()
        try later.fetch()
        let order: Int
        switch (earlier.records.first, later.records.first) {
        case (nil, nil): return nil
        case (_, nil): order = -1
        case (nil, _): order = 1
        case (let left?, let right?): order = compareBytes(left.key, right.key)
        }
        return RecordVersions(
            earlier: order <= 0 ? earlier.records.removeFirst() : nil,
            later: order >= 0 ? later.records.removeFirst() : nil)
    }
}
