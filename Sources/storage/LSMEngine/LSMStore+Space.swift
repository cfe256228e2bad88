// Giving back the space of deleted ranges.

import CRocksDB
import CRocksDBExtras
import Glibc
import KVBase
import StorageOverlay
import Synchronization

extension LSMStore {
    /// The size of the files that compactions write: RocksDB's default.
    private static let compactedFileBytes: UInt64 = 64 << 20
    /// RocksDB's compaction option `kForceOptimized`: files of the last level are rewritten too, but not twice.
    private static let lastLevelOnce: UInt8 = 3

    /// Drops the table files that lie entirely within the range, except those in level 0 or under
    /// compaction.
    func discard(
        from: UnsafeRawBufferPointer, to: UnsafeRawBufferPointer
    ) throws(DatabaseError) {
        try waitingForResources { () throws(DatabaseError) in
            try Self.checked("drop files of", path) {
                rangekeeper_delete_files_in_range(
                    UnsafeMutableRawPointer(database), from.characters, from.count, to.characters,
                    to.count, &$0)
            }
        }
    }

    /// Calls `ingest` to add the table file that holds `writes`, and then drops the table files that lie entirely
    /// within the deleted `ranges`, unless an older snapshot is open. Unlike a compaction, this needs no free space,
    /// and no time in proportion to the data.
    ///
    /// It holds a lock against compactions, because all other files are older than the new file only until a compaction
    /// rewrites it.
    func discardFiles(
        in ranges: [KeyRange], deletedBy writes: FrozenWrites,
        after ingest: () throws(DatabaseError) -> Void
    ) throws(DatabaseError) {
        rangekeeper_patience_lock_tables(patience)
        defer { rangekeeper_patience_unlock_tables(patience) }
        try ingest()
        let deletion = rocksdb_get_latest_sequence_number(database)
        lastRangeDeletion.store(deletion, ordering: .relaxed)
        // Snapshots do not keep dropped files.
        guard !hasSnapshot(before: deletion) else { return }
        // The new file itself must reach beyond the range, or it would be dropped too.
        for range in ranges where writes.hasValue(outside: range) {
            try range.start.withRawBytes { (from) throws(DatabaseError) in
                try range.end!.withRawBytes { (to) throws(DatabaseError) in
                    try discard(from: from, to: to)
                }
            }
        }
    }

    func reclaim(_ ranges: [KeyRange]) throws(DatabaseError) {
        // Wait for short-lived snapshots. What a shard copy's snapshot holds is left to RocksDB's own compactions.
        let deletion = lastRangeDeletion.load(ordering: .relaxed)
        wait(.seconds(5)) { !hasSnapshot(before: deletion) }
        let failed = rangekeeper_patience_failed_compactions(patience)
        rangekeeper_patience_set_urgent(patience, 1)
        waitingForResources { compact(ranges) }
        rangekeeper_patience_set_urgent(patience, 0)
        try removeReplacedFiles()
        resample()
        guard rangekeeper_patience_failed_compactions(patience) == failed else {
            throw DatabaseError(StorageFault.full, "cannot compact \(path): not enough disk space")
        }
    }

    /// Compacts the ranges to free the space of deleted records. That rewrites each file that
    /// reaches into a range, so ranges that may share a file are compacted together.
    func compact(_ ranges: [KeyRange]) {
        let options: OpaquePointer = rocksdb_compactoptions_create()
        defer { rocksdb_compactoptions_destroy(options) }
        // While a snapshot was open, a compaction may have moved records to the last level along with their deletion.
        rocksdb_compactoptions_set_bottommost_level_compaction(options, Self.lastLevelOnce)
        for span in Self.join(ranges, across: { diskBytes(of: $0) < Self.compactedFileBytes }) {
            span.withBounds { from, to in
                rocksdb_compact_range_opt(
                    database, options, from.characters, from.count, to.characters, to.count)
            }
        }
    }

    /// Makes RocksDB delete the files that compactions have replaced. RocksDB does so itself when a compaction or the
    /// last iterator over the files ends. But if a point lookup is the last to hold them, they stay until the next
    /// compaction, which an idle node does not run.
    private func removeReplacedFiles() throws(DatabaseError) {
        wait(.seconds(1)) { property("rocksdb.num-live-versions") <= 1 }
        // Disabling and enabling deletions is the only way to make RocksDB look for obsolete files. Enabling is never
        // forced: after an error of its manifest, RocksDB must keep all files.
        try Self.checked("remove files of", path) { error in
            rocksdb_disable_file_deletions(database, &error)
            rangekeeper_enable_file_deletions(UnsafeMutableRawPointer(database), &error)
        }
    }

    func hasSnapshot(before sequence: UInt64) -> Bool {
        property("rocksdb.num-snapshots") > 0
            && property("rocksdb.oldest-snapshot-sequence") < sequence
    }

    private func wait(_ longest: Duration, until isMet: () -> Bool) {
        let end = ContinuousClock.now + longest
        while !isMet(), ContinuousClock.now < end { usleep(Self.pauseMicroseconds) }
    }

    /// Returns sorted ranges that cover all of `ranges`. Two ranges are merged if they overlap or touch, or if
    /// `isNarrow` returns true for the gap between them. Precondition: all ranges have ends.
    static func join(_ ranges: [KeyRange], across isNarrow: (KeyRange) -> Bool) -> [KeyRange] {
        var joined: [KeyRange] = []
        for range in ranges.sorted(by: { compareBytes($0.start, $1.start) < 0 })
        where !range.isEmpty {
            let gap = joined.last.map { KeyRange(start: $0.end!, end: range.start) }
            guard let gap, gap.isEmpty || isNarrow(gap) else {
                joined.append(range)
                continue
            }
            if compareBytes(gap.start, range.end!) < 0 { joined[joined.count - 1].end = range.end }
        }
        return joined
    }

    func estimatedBytes(in ranges: [KeyRange]) -> [UInt64]? {
        ranges.map { $0.isEmpty ? 0 : diskBytes(of: $0) }
    }

    /// Estimates the range's size on disk from the indexes of table files; 0 if there is no
    /// estimate.
    private func diskBytes(of range: KeyRange) -> UInt64 {
        range.withBounds { from, to in
            var (start, startCount) = (from.characters, from.count)
            var (end, endCount) = (to.characters, to.count)
            var bytes: UInt64 = 0
            try? Self.checked("measure", path) {
                rocksdb_approximate_sizes(
                    database, 1, &start, &startCount, &end, &endCount, &bytes, &$0)
            }
            return bytes
        }
    }
}

extension FrozenWrites {
    /// Whether these writes put a value outside `range`, which must have an end.
    fileprivate func hasValue(outside range: KeyRange) -> Bool {
        [[], range.end!].contains { start in
            start.withUnsafeBytes { start in
                let records = RecentCursor([self], from: start)
                while records.isValid, !range.contains(records.key) {
                    if records.value != nil { return true }
                    records.next()
                }
                return false
            }
        }
    }
}
