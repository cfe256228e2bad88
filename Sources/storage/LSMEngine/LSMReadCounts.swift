// The block reads of one thread, from RocksDB's own counters.

import CRocksDB

/// Blocks (of data, indexes and filters) that the reads of one thread asked for.
public struct LSMReadCounts: Hashable, Sendable {
    /// Found in the cache.
    public var hits: UInt64 = 0
    /// Read from a file.
    public var misses: UInt64 = 0

    public init() {}

    /// Begins to count the reads of the calling thread: additions to its own memory, no clocks.
    public static func countOnThisThread() {
        // rocksdb::PerfLevel::kEnableCount
        rocksdb_set_perf_level(2)
    }

    /// What the calling thread counted so far.
    public static func ofThisThread() -> LSMReadCounts {
        let context: OpaquePointer = rocksdb_perfcontext_create()
        defer { rocksdb_perfcontext_destroy(context) }
        var counts = LSMReadCounts()
        counts.hits = rocksdb_perfcontext_metric(context, Int32(rocksdb_block_cache_hit_count))
        counts.misses = rocksdb_perfcontext_metric(context, Int32(rocksdb_block_read_count))
        return counts
    }
}

/// The deleted records that scans of the calling thread have passed over since this was made.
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
