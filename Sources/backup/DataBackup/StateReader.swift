// The records of a restore, in order of keys, with bounded memory.

import BackupCore
import KVBase
import ObjectStore

/// Reads the records that a `RestorePlan` restores, in key order, by merging backup pages (full copies of key ranges)
/// with later changes. To bound memory, it works in passes: each loads the changes of as many keys as fit, and reads
/// their pages a few blocks at a time.
public struct StateReader {
    /// The most bytes of changes that one pass holds in memory.
    private static let changesBytesMax = 64 << 20
    /// The number of bytes fetched by one call to the store.
    private static let fetchBytes = 4 << 20

    private let archive: DataArchive
    private let plan: RestorePlan
    private let bytesMax: Int
    private var merge = StateMerge([])
    /// The key range of the current pass; nil before the first.
    private var pass: KeyRange?
    /// The index in `plan.pieces` of the next piece to open. `rows` reads the page of the piece before it.
    private var piece = 0
    private var rows: RowCursor?
    private var isDone = false
    /// Records that the last `read` produced beyond its byte limit, which the next one returns first. They arise
    /// because all changes between two records of a backup page are merged at once.
    private var surplus: ArraySlice<RecordChange> = []

    public init(_ archive: DataArchive, _ plan: RestorePlan) {
        self.init(archive, plan, changesBytesMax: Self.changesBytesMax)
    }

    init(_ archive: DataArchive, _ plan: RestorePlan, changesBytesMax: Int) {
        self.archive = archive
        self.plan = plan
        bytesMax = changesBytesMax
    }

    /// Returns about `bytesMax` bytes of the next records, or an empty array at the end. After an error the reader is
    /// unusable, but a damaged object is remembered, so that the next restore plan avoids it.
    public mutating func next(_ bytesMax: Int) throws(DatabaseError) -> [RecordChange] {
        var records: [RecordChange] = []
        try read(bytesMax) { records.append(RecordChange(copying: $0)) }
        return records
    }

    /// Passes about `bytesMax` bytes of the next records to `emit` without copying them. It passes none once all
    /// records have been read.
    public mutating func read(_ bytesMax: Int, into emit: (ChangeList.Change) -> Void)
        throws(DatabaseError)
    {
        var bytes = 0
        var surplus = exchange(&self.surplus, with: [])
        defer { self.surplus = surplus.isEmpty ? [] : surplus }
        func emitRow(_ row: ChangeList.Change) {
            guard bytes < bytesMax else { return surplus.append(RecordChange(copying: row)) }
            emit(row)
            bytes += row.byteCount
        }
        func emitRecord(_ record: RecordChange) {
            if bytes < bytesMax { record.withUnsafeChange(emitRow) } else { surplus.append(record) }
        }
        while bytes < bytesMax, let record = surplus.popFirst() { emitRecord(record) }
        while bytes < bytesMax, !isDone {
            guard let pass else {
                try begin(at: nil)
                continue
            }
            if rows == nil { rows = try nextPage(in: pass) }
            if var rows = rows.take() {
                let isStopped = try archive.recordingDamage(plan.pieces[piece - 1].page?.name ?? "")
                {
                    () throws(DatabaseError) in
                    try rows.read { row in
                        if merge.advance(to: row.key, emitRecord) { emitRow(row) }
                        return bytes < bytesMax
                    }
                }
                if isStopped { self.rows = rows }
                continue
            }
            merge.finish(emitRecord)
            let last = plan.pieces.last?.range.end
            if let end = pass.end, end != last {
                try begin(at: end)
            } else {
                isDone = true
            }
        }
    }

    /// Starts the next pass at the key `start` (nil for the first pass): loads the newest change of each key, for as
    /// many keys as fit in memory.
    private mutating func begin(at start: Bytes?) throws(DatabaseError) {
        guard !plan.pieces.isEmpty else {
            isDone = true
            return
        }
        var newest = NewestChanges(for: plan, from: start, bytesMax: bytesMax)
        let (archive, table) = (archive, plan.table)
        // In batches, because the range shrinks as memory fills up, and then needs fewer objects.
        let batch = 4 * archive.store.pool.width
        for first in stride(from: 0, to: plan.changes.count, by: batch) {
            let parts = plan.changes[first...].prefix(batch).filter {
                $0.range.overlaps(newest.range)
            }
            try archive.store.pool.forEach(parts) { (part) throws(DatabaseError) in
                try archive.reading(part.name) { $0 }
            } consume: { (part, object) throws(DatabaseError) in
                guard part.range.overlaps(newest.range) else { return }
                try archive.recordingDamage(part.name) { () throws(DatabaseError) in
                    var rows = RowCursor(
                        try object.get(), table, newest.range, fetchBytes: Self.fetchBytes)
                    while let change = try rows.next() { newest.add(change) }
                }
            }
        }
        merge = StateMerge(newest.ordered())
        pass = newest.range
        piece = 0
        rows = nil
    }

    private mutating func nextPage(in pass: KeyRange) throws(DatabaseError) -> RowCursor? {
        while true {
            guard piece < plan.pieces.count else { return nil }
            let next = plan.pieces[piece]
            piece += 1
            guard let page = next.page, next.range.overlaps(pass) else { continue }
            let range = next.range.intersection(pass)
            return try archive.reading(page.name) { (object) throws(DatabaseError) in
                RowCursor(object, plan.table, range, fetchBytes: Self.fetchBytes)
            }
        }
    }
}
