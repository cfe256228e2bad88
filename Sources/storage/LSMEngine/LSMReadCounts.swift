import CRocksDB

/// The numbers of RocksDB blocks (data, index and filter) that one thread's reads have requested.
public struct LSMReadCounts: Hashable, Sendable {
    /// The blocks that were found in the cache.
    public var hits: UInt64 = 0
    /// The blocks that were read from a file.
    public var misses: UInt64 = 0

    public init() {}

    /// Enables counting for the calling thread's reads. That only increments thread-local counters,
    /// and reads no clock.
    public static func countOnThisThread() {
        // rocksdb::PerfLevel::kEnableCount
        rocksdb_set_perf_level(2)
    }

    /// Returns the calling thread's counts so far.
    public static func ofThisThread() -> LSMReadCounts {
        let context: OpaquePointer = rocksdb_perfcontext_create()
        defer { rocksdb_perfcontext_destroy(context) }
        var counts = LSMReadCounts()
        counts.hits = rocksdb_perfcontext_metric(context, Int32(rocksdb_block_cache_hit_count))
        counts.misses = rocksdb_perfcontext_metric(context, Int32(rocksdb_block_read_count))
        return counts
    }
}

/// Counts the tombstones that scans of the calling thread have skipped since this object was
/// created.
final class LSMDeletionCount {
    private let context: OpaquePointer = rocksdb_perfcontext_create()
    private var before: UInt64 = 0

    init() {
        LSMReadCounts.countOnThisThread()
        before = total
    }

    deinit { rocksdb_perfcontext_destroy(context) }

    var count: Int { Int(total - before) }

    private var total: UInt64 {
        rocksdb_perfcontext_metric(context, Int32(rocksdb_internal_delete_skipped_count))
    }
}
