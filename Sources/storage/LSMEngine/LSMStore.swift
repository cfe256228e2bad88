// A log-structured merge tree, by RocksDB's C interface.
//
// RocksDB's own write-ahead log and write buffers are not used: it gets finished table files, one for many batches,
// and its manifest names a file only after it is synced.

import CRocksDB
import CRocksDBExtras
import Glibc
import KVBase
import StorageAPI
import StorageOverlay
import Synchronization

/// One RocksDB database, which is thread-safe.
final class LSMStore: BaseStore, @unchecked Sendable {
    /// The name of a table file that is being written, and that RocksDB has not ingested yet. RocksDB's own files have
    /// other names, so it leaves this file alone.
    static let unfinishedName = "incoming"

    let path: String
    let database: OpaquePointer
    let options: LSMOptions
    private let cache: LSMCache
    /// RocksDB's options, with which table files are also written.
    private let settings: OpaquePointer
    /// The C shim's handle that makes RocksDB's file writes wait, instead of fail, while space or descriptors are
    /// lacking.
    let patience: OpaquePointer
    private let pacedFiles: PacedFiles?
    private let sampler: StatisticsSampler?
    private let readOptions: OpaquePointer
    private let flushRetries = FlushRetries()
    private let isEnding = Atomic<Bool>(false)
    /// The RocksDB sequence number of the last table file that deleted a range.
    let lastRangeDeletion = Atomic<UInt64>(0)
    /// Whether compactions are deferred. This flag and `defersForSlices` change only under the engine's checkpoint
    /// lock.
    let defersCompactions = Atomic<Bool>(false)
    let defersForSlices = Atomic<Bool>(false)
    let slicesExpectedUntil = Mutex(Instant.origin)
    /// The block cache hits and misses of the helper threads that read ahead for the engine's owner thread.
    let countsOfOthers = Mutex(LSMReadCounts())

    init(path: String, options: LSMOptions) throws(DatabaseError) {
        try EngineDirectory.prepare(
            path, marker: "CURRENT", expectExisting: options.expectExisting)
        self.path = path
        self.options = options
        // Remove a leftover file. If RocksDB had ingested it, this only removes a second hard link.
        unlink(path + "/" + Self.unfinishedName)
        cache = options.cache ?? LSMCache(bytes: options.cacheBytes)
        patience = rangekeeper_patience_create()
        settings = Self.makeSettings(options, cache, patience)
        var pacedFiles: PacedFiles?
        var sampler: StatisticsSampler?
        do throws(DatabaseError) {
            if let pacers = options.rateLimiters {
                pacedFiles = try PacedFiles(pacers, descriptorsMax: options.openFilesMax / 4)
                pacedFiles?.attach(to: patience)
            }
            if options.samplesStatistics { sampler = try StatisticsSampler() }
            database = try Self.open(path, settings)
        } catch {
            sampler?.close()
            pacedFiles?.close()
            rocksdb_options_destroy(settings)
            rangekeeper_patience_destroy(patience)
            throw error
        }
        self.pacedFiles = pacedFiles
        self.sampler = sampler
        readOptions = Self.makeReadOptions()
        sampler?.measureNow { self.measure() }
    }

    func close() {
        endWaiting()
        sampler?.close()
        rocksdb_close(database)
        pacedFiles?.close()
        rocksdb_options_destroy(settings)
        rangekeeper_patience_destroy(patience)
        rocksdb_readoptions_destroy(readOptions)
    }

    // MARK: Reading

    func get<R>(
        _ key: UnsafeRawBufferPointer, _ body: (UnsafeRawBufferPointer?) -> R
    ) throws(DatabaseError) -> R {
        try get(key, readOptions, body)
    }

    func withCursor(
        to: UnsafeRawBufferPointer?, passing deletedMax: Int,
        _ body: (any BaseCursor) throws(DatabaseError) -> Void
    ) throws(DatabaseError) {
        try body(LSMCursor(self, Self.makeReadOptions(), to: to, passing: deletedMax))
    }

    func state() -> any BaseState { LSMState(self) }

    func withOtherReader(_ body: (any BaseReader) -> Void) {
        LSMReadCounts.countOnThisThread()
        let before = LSMReadCounts.ofThisThread()
        body(self)
        let after = LSMReadCounts.ofThisThread()
        countsOfOthers.withLock { counts in
            counts.hits += after.hits - before.hits
            counts.misses += after.misses - before.misses
        }
    }

    func get<R>(
        _ key: UnsafeRawBufferPointer, _ options: OpaquePointer,
        _ body: (UnsafeRawBufferPointer?) -> R
    ) throws(DatabaseError) -> R {
        let slice = try Self.checked("read from", path) {
            rocksdb_get_pinned(database, options, key.characters, key.count, &$0)
        }
        guard let slice else { return body(nil) }
        defer { rocksdb_pinnableslice_destroy(slice) }
        var count = 0
        let value = rocksdb_pinnableslice_value(slice, &count)
        return body(UnsafeRawBufferPointer(start: value, count: count))
    }

    // MARK: Writing

    func isFull(_ writes: RecentSize, behind earlier: [RecentSize]) -> Bool {
        writes.memoryBytes >= options.tableBytesMax
    }

    var deletesRangesInOneWrite: Bool { true }

    func write(_ writes: FrozenWrites) throws(DatabaseError) {
        try flushRetries.attempt(writes.size, in: path) { () throws(DatabaseError) in
            try flush(writes)
        }
    }

    /// The disk space that a flush larger than this must leave free, unless it deletes a range. It is enough to log the
    /// drop of a table and to flush that deletion.
    private static let dropBytes = 512 << 10

    private func flush(_ writes: FrozenWrites) throws(DatabaseError) {
        awaitCompaction(before: writes.size.memoryBytes)
        try deferCompactionsIfSlicesAreExpected()
        let deleted = Array(writes.deleted.ranges).filter(mayHaveRecords)
        let records = RecentCursor([writes], from: UnsafeRawBufferPointer(start: nil, count: 0))
        guard let file = try makeTable(of: records, deleting: deleted) else { return }
        if deleted.isEmpty, writes.size.byteCount > Self.dropBytes,
            FileSystemSize.lacks(Self.dropBytes, at: path)
        {
            unlink(file.path)
            throw DatabaseError(
                StorageFault.full, "write to \(path): \(String(cString: strerror(ENOSPC)))")
        }
        func ingest() throws(DatabaseError) {
            try waitingForResources { () throws(DatabaseError) in
                try ingestFile(file, hidesFromSnapshots: true)
            }
        }
        guard !deleted.isEmpty else { return try ingest() }
        try discardFiles(in: deleted, deletedBy: writes, after: ingest)
    }

    /// The smallest ingested `Slice` for which a table file of the last level is split. For a smaller slice, the split
    /// is not worth its syncs.
    private static let splitSliceBytesMin = 256 << 10
    /// A table file is split only if it is at most this many times as large as the slice. A compaction rewrites about
    /// as many bytes for each byte that it moves.
    private static let splitCostFactor = 10
    private static let splitFreeBytesMin = 512 << 20

    /// Waits while compactions lag. Then, if the slice is large enough and goes into an empty key range, splits the
    /// last level's file around that range, so that this slice and the following ones can be ingested into the last
    /// level.
    func prepare(for slice: Slice) {
        let bytes = slice.byteCount
        awaitCompaction(before: bytes, filesMax: options.levelZeroSlowdownFiles * 4 / 5)
        guard bytes >= Self.splitSliceBytesMin, let span = slice.span, !hasOldSnapshot,
            !FileSystemSize.lacks(Self.splitFreeBytesMin, at: path), !mayHaveRecords(in: span)
        else { return }
        waitingForResources {
            span.start.withUnsafeBytes { key in
                rangekeeper_split_table(
                    UnsafeMutableRawPointer(database), key.characters, key.count,
                    UInt64(bytes * Self.splitCostFactor))
            }
        }
    }

    /// Whether a snapshot from before the last checkpoint is open. Ingested slices must be hidden from such a snapshot,
    /// since its reader may not expect them.
    private var hasOldSnapshot: Bool {
        hasSnapshot(before: rocksdb_get_latest_sequence_number(database))
    }

    func write(_ slice: Slice) throws(DatabaseError) {
        try deferCompactionsIfSlicesAreExpected()
        let deleted = Self.join(slice.cleared, across: { _ in false }).filter(mayHaveRecords)
        guard let file = try makeTable(of: SliceCursor(slice), deleting: deleted) else { return }
        // Hiding a file takes a sequence number, and RocksDB rewrites each file of the last level that has one.
        let hides = hasOldSnapshot
        try waitingForResources { () throws(DatabaseError) in
            try ingestFile(file, hidesFromSnapshots: hides)
        }
    }

    /// Returns whether the range may hold records or tombstones, so that deleting it may have an effect. A needless
    /// range deletion would keep later slices out of the last level. Deleted records count, because `discard` may drop
    /// the file that holds their deletion.
    private func mayHaveRecords(in range: KeyRange) -> Bool {
        range.withBounds { from, to in
            let options = Self.makeReadOptions()
            rocksdb_readoptions_set_ignore_range_deletions(options, 1)
            let cursor = LSMCursor(self, options, to: to, passing: 1)
            guard (try? cursor.seek(from)) != nil else { return true }
            return cursor.isValid || cursor.stop != nil || cursor.deletedCount > 0
        }
    }

    /// A synced table file that RocksDB has not ingested yet.
    private struct FinishedTable {
        let path: String
        /// Computed while writing, so that it also exposes a write that the disk loses before the ingestion.
        let checksum: UInt64
    }

    /// Writes `records` and the range deletions `deleted` to a table file; nil if there is nothing to write.
    private func makeTable(
        of records: some ChangeCursor, deleting deleted: [KeyRange]
    ) throws(DatabaseError) -> FinishedTable? {
        while records.isValid, records.isInDeletedRange { records.next() }
        guard records.isValid || !deleted.isEmpty else { return nil }
        let starts = deleted.map(\.start) + (records.isValid ? [Bytes(records.key)] : [])
        let file = path + "/" + Self.unfinishedName
        // Never written over: it may be a second name of a file that RocksDB has.
        unlink(file)
        let checksum: UInt64
        do throws(DatabaseError) {
            checksum = try writeTable(records, deleted, file)
        } catch {
            // Delete the file to free its space.
            unlink(file)
            throw error
        }
        if let first = starts.min(by: { compareBytes($0, $1) < 0 }) { cacheBlocks(at: first) }
        return FinishedTable(path: file, checksum: checksum)
    }

    /// Seeks to `key`, the first key of a new table file, to load the blocks there into the cache. To choose the file's
    /// level, RocksDB makes the same seek in every level under its global lock. Errors are ignored, since RocksDB
    /// reports them itself.
    private func cacheBlocks(at key: Bytes) {
        let options = Self.makeReadOptions()
        rocksdb_readoptions_set_ignore_range_deletions(options, 1)
        key.withUnsafeBytes { _ = try? LSMCursor(self, options, to: nil, passing: 1).seek($0) }
    }

    /// Ingests a finished table file into RocksDB. With `hidesFromSnapshots`, open snapshots do not see its records. A
    /// file that overlaps stored keys is always hidden from them.
    private func ingestFile(_ file: FinishedTable, hidesFromSnapshots: Bool) throws(DatabaseError) {
        // A snapshot makes the first file get sequence number 1 instead of 0. Compactions would drop records of number
        // 0 despite a snapshot at 0, which they take for no snapshot.
        let isFirst = rocksdb_get_latest_sequence_number(database) == 0
        let snapshot = isFirst ? rocksdb_create_snapshot(database) : nil
        defer { if let snapshot { rocksdb_release_snapshot(database, snapshot) } }
        try Self.checked("add a table file to", path) {
            rangekeeper_ingest_table(
                UnsafeMutableRawPointer(database), file.path, file.checksum,
                isFirst || hidesFromSnapshots ? 1 : 0, &$0)
        }
    }

    /// Writes records and range deletions to a table file. They all share one sequence number, so
    /// its range deletions spare its own records. Returns the file's checksum.
    private func writeTable(
        _ records: some ChangeCursor, _ deleted: [KeyRange], _ file: String
    ) throws(DatabaseError) -> UInt64 {
        let files: OpaquePointer = rocksdb_envoptions_create()
        defer { rocksdb_envoptions_destroy(files) }
        rangekeeper_write_with(UnsafeMutableRawPointer(files), UnsafeRawPointer(settings))
        let table: OpaquePointer = rocksdb_sstfilewriter_create(files, settings)
        defer { rocksdb_sstfilewriter_destroy(table) }
        return try Self.checked("write to", path) { error in
            rocksdb_sstfilewriter_open(table, file, &error)
            for range in deleted where error == nil {
                range.withBounds { from, to in
                    rocksdb_sstfilewriter_delete_range(
                        table, from.characters, from.count, to.characters, to.count, &error)
                }
            }
            while records.isValid, error == nil {
                let key = records.key
                if let value = records.value {
                    rocksdb_sstfilewriter_put(
                        table, key.characters, key.count, value.characters, value.count, &error)
                } else if !records.isInDeletedRange {
                    rocksdb_sstfilewriter_delete(table, key.characters, key.count, &error)
                }
                records.next()
            }
            guard error == nil else { return 0 }
            return rangekeeper_finish_table(UnsafeMutableRawPointer(table), &error)
        }
    }

    // MARK: Waiting

    static let pauseMicroseconds: useconds_t = 10_000
    /// While compactions lag, a write pauses for `pauseMicroseconds` per this many bytes, which limits it to 16 MiB a
    /// second.
    private static let bytesPerPause = 160 << 10

    /// Runs `body`, and makes RocksDB's file writes on this thread wait for disk space and descriptors instead of
    /// failing. Any change to the manifest needs this, because RocksDB would treat such a failure as permanent.
    func waitingForResources<Failure>(_ body: () throws(Failure) -> Void) throws(Failure) {
        rangekeeper_patience_has_thread(1)
        defer { rangekeeper_patience_has_thread(0) }
        try body()
    }

    /// Delays a write of `bytes` while compactions lag, since each further file slows reads. It does not wait if
    /// compactions lack disk space, which the write's deletions may free. The write is also slowed once level 0 has
    /// `filesMax` files, which lets slices slow down early and rarely delay checkpoints.
    private func awaitCompaction(before bytes: Int, filesMax: Int = .max) {
        var left = bytes / Self.bytesPerPause
        while !isEnding.load(ordering: .relaxed),
            rangekeeper_patience_compactions_rest(patience) == 0,
            isStopped || (left > 0 && (isSlowed || levelZeroFiles >= filesMax))
        {
            usleep(Self.pauseMicroseconds)
            left -= 1
        }
    }

    private var isSlowed: Bool { property("rocksdb.actual-delayed-write-rate") > 0 }
    private var isStopped: Bool { property("rocksdb.is-write-stopped") > 0 }

    var obstacle: WriteStallReason? {
        let statistics = statistics
        guard statistics.isSlowed || statistics.isStopped else { return nil }
        return statistics.levelZeroFiles >= options.levelZeroSlowdownFiles
            ? .level0 : .pendingCompaction
    }

    var levelZeroFiles: Int { Int(text("rocksdb.num-files-at-level0")) ?? 0 }

    var lacksSpace: Bool { rangekeeper_patience_lack(patience) != 0 }

    func endWaiting() {
        isEnding.store(true, ordering: .relaxed)
        rangekeeper_patience_end(patience)
    }

    // MARK: Sizes

    var statistics: EngineStatistics { sampler?.latest { self.measure() } ?? measure() }

    /// Requests fresh statistics, because the table files have changed.
    func resample() { sampler?.request { self.measure() } }

    private func measure() -> EngineStatistics {
        var statistics = EngineStatistics()
        statistics.liveBytes = property("rocksdb.estimate-live-data-size")
        statistics.diskBytes = property("rocksdb.total-sst-files-size")
        statistics.scrubBytes = statistics.diskBytes
        statistics.memoryBytes =
            property("rocksdb.size-all-mem-tables")
            + property("rocksdb.estimate-table-readers-mem")
            + property("rocksdb.block-cache-usage")
        statistics.compactionPendingBytes = property("rocksdb.estimate-pending-compaction-bytes")
        statistics.levelZeroFiles = levelZeroFiles
        statistics.fileOpens = rangekeeper_table_opens(patience)
        statistics.isSlowed = isSlowed
        statistics.isStopped = isStopped
        statistics.compactionsRunning = property("rocksdb.num-running-compactions")
        return statistics
    }

    func property(_ name: String) -> UInt64 {
        var value: UInt64 = 0
        return rocksdb_property_int(database, name, &value) == 0 ? value : 0
    }

    private func text(_ property: String) -> String {
        guard let text = rocksdb_property_value(database, property) else { return "" }
        defer { rocksdb_free(text) }
        return String(cString: text)
    }

    // MARK: Helpers

    static func makeReadOptions() -> OpaquePointer {
        let options: OpaquePointer = rocksdb_readoptions_create()
        rocksdb_readoptions_set_verify_checksums(options, 1)
        return options
    }

    /// Runs a RocksDB call, and throws if it sets its error string.
    static func checked<R>(
        _ what: String, _ path: String,
        _ call: (inout UnsafeMutablePointer<CChar>?) -> R
    ) throws(DatabaseError) -> R {
        var error: UnsafeMutablePointer<CChar>?
        let result = call(&error)
        guard let error else { return result }
        let message = String(cString: error)
        rocksdb_free(error)
        throw DatabaseError(fault(in: message), "\(what) \(path): \(message)")
    }

    /// Classifies an error by its message, which is all that RocksDB provides.
    static func fault(in message: String) -> StorageFault {
        message.contains("Corruption") ? .damaged : StorageFault(words: message)
    }
}

extension KeyRange {
    /// Calls `body` with the range's start and end. Precondition: it has an end.
    func withBounds<R>(
        _ body: (_ from: UnsafeRawBufferPointer, _ to: UnsafeRawBufferPointer) -> R
    ) -> R {
        start.withUnsafeBytes { from in end!.withUnsafeBytes { to in body(from, to) } }
    }
}

extension UnsafeRawBufferPointer {
    /// The bytes as a C string pointer, as RocksDB's C interface takes them.
    var characters: UnsafePointer<CChar>? { baseAddress?.assumingMemoryBound(to: CChar.self) }
}
