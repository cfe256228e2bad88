import CRocksDB
import CRocksDBExtras
import KVBase
import StorageOverlay

/// An iterator over a RocksDB database or snapshot. It belongs to one thread.
final class LSMCursor: BaseCursor {
    private let store: LSMStore
    private let options: OpaquePointer
    /// Counts the tombstones that the cursor skips. Nil if no caller needs that.
    private let deleted: LSMDeletionCount?
    @exclusivity(unchecked) private var scan: OpaquePointer?
    @exclusivity(unchecked) private(set) var isValid = false
    @exclusivity(unchecked) private(set) var key = UnsafeRawBufferPointer(start: nil, count: 0)
    @exclusivity(unchecked) private(set) var value = UnsafeRawBufferPointer(start: nil, count: 0)
    @exclusivity(unchecked) private(set) var stop: Bytes?

    /// Creates a cursor that ends before `to`, and may give up after about `deletedMax` tombstones. It takes ownership
    /// of the RocksDB read `options`. `to` must outlive the cursor.
    init(
        _ store: LSMStore, _ options: OpaquePointer, to: UnsafeRawBufferPointer?,
        passing deletedMax: Int
    ) {
        self.store = store
        self.options = options
        // RocksDB takes an upper bound of no bytes for none.
        if let to, !to.isEmpty {
            rocksdb_readoptions_set_iterate_upper_bound(options, to.characters, to.count)
        }
        if deletedMax < .max {
            // Between two records RocksDB itself gives up. It passes over each deletion and what that deleted.
            rocksdb_readoptions_set_max_skippable_internal_keys(options, UInt64(2 * deletedMax))
        }
        deleted = deletedMax < .max ? LSMDeletionCount() : nil
        LSMReadCounts.countOnThisThread()
    }

    deinit {
        if let scan { rangekeeper_scan_end(scan) }
        rocksdb_readoptions_destroy(options)
    }

    var deletedCount: Int { deleted?.count ?? 0 }

    func seek(_ from: UnsafeRawBufferPointer) throws(DatabaseError) {
        if let scan { rangekeeper_scan_end(scan) }
        scan = rangekeeper_scan_begin(
            UnsafeRawPointer(store.database), UnsafeRawPointer(options), from.characters,
            from.count)
        try look()
    }

    func next() throws(DatabaseError) {
        rangekeeper_scan_next(scan)
        try look()
    }

    private func look() throws(DatabaseError) {
        var (key, value): (UnsafePointer<CChar>?, UnsafePointer<CChar>?)
        var (keyCount, valueCount) = (0, 0)
        isValid = rangekeeper_scan_record(scan, &key, &keyCount, &value, &valueCount) != 0
        if isValid {
            self.key = UnsafeRawBufferPointer(start: key, count: keyCount)
            self.value = UnsafeRawBufferPointer(start: value, count: valueCount)
            return
        }
        var count = 0
        if let stop = rangekeeper_scan_stop(scan, &count) {
            defer { rocksdb_free(stop) }
            self.stop = Bytes(UnsafeRawBufferPointer(start: stop, count: count))
            return
        }
        try LSMStore.checked("scan", store.path) { $0 = rangekeeper_scan_error(scan) }
    }
}

/// A RocksDB snapshot, which keeps the versions of records that were current when it was made.
final class LSMState: BaseState, @unchecked Sendable {
    private let store: LSMStore
    private let snapshot: OpaquePointer
    private let readOptions: OpaquePointer

    init(_ store: LSMStore) {
        self.store = store
        snapshot = rocksdb_create_snapshot(store.database)
        readOptions = LSMStore.makeReadOptions()
        rocksdb_readoptions_set_snapshot(readOptions, snapshot)
    }

    func release() {
        rocksdb_readoptions_destroy(readOptions)
        rocksdb_release_snapshot(store.database, snapshot)
    }

    func get<R>(
        _ key: UnsafeRawBufferPointer, _ body: (UnsafeRawBufferPointer?) -> R
    ) throws(DatabaseError) -> R {
        try store.get(key, readOptions, body)
    }

    func withCursor(
        to: UnsafeRawBufferPointer?, passing deletedMax: Int,
        _ body: (any BaseCursor) throws(DatabaseError) -> Void
    ) throws(DatabaseError) {
        let options = LSMStore.makeReadOptions()
        rocksdb_readoptions_set_snapshot(options, snapshot)
        try body(LSMCursor(store, options, to: to, passing: deletedMax))
    }
}
