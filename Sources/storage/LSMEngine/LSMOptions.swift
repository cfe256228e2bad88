import CRocksDB
import CRocksDBExtras
import KVBase
import StorageAPI

/// RocksDB's cache of decompressed blocks, indexes and filters. Engines that share one have a
/// common memory limit.
public final class LSMCache: @unchecked Sendable {
    let handle: OpaquePointer

    /// The smallest shard of the cache. Nothing larger than a shard is cached, and the blocks and
    /// indexes of the longest keys have several MiB.
    private static let partBytesMin = 32 << 20

    public init(bytes: Int) {
        let options = rocksdb_lru_cache_options_create()
        defer { rocksdb_lru_cache_options_destroy(options) }
        rocksdb_lru_cache_options_set_capacity(options, bytes)
        let parts = max(1, bytes / Self.partBytesMin)
        let bits = Int.bitWidth - 1 - parts.leadingZeroBitCount
        rocksdb_lru_cache_options_set_num_shard_bits(options, Int32(min(bits, 6)))
        rangekeeper_cache_spins(UnsafeMutableRawPointer(options))
        handle = rocksdb_cache_create_lru_opts(options)
    }
    deinit { rocksdb_cache_destroy(handle) }
}

/// The conditions under which compactions are deferred. A compaction rewrites all data that its input files overlap, so
/// waiting for more files reduces the bytes written. The waiting files take space and slow down reads, so compactions
/// are deferred only while all these conditions hold.
struct CompactionDeferral: Sendable {
    /// The fewest bytes that the last checkpoint must have written for compactions to be deferred; less gains little.
    var checkpointBytesMin = 16 << 20
    /// The smallest total size of table files for which compactions are deferred. A smaller store is cheap to rewrite.
    var storeBytesMin: UInt64 = 512 << 20
    /// The least free disk space for deferring compactions, which the waiting files and the larger compaction need.
    var freeBytesMin: UInt64 = 4 << 30
    /// How long after `expectSlices` the conditions on checkpoint and store size do not apply.
    var sliceInterval = Nanoseconds.seconds(15)
}

/// The rate limiters of an engine's background writes.
public struct LSMRateLimiters: Sendable {
    /// Limits the writing of table files for checkpoints and slices.
    let tableFiles: WriteRateLimiter
    /// Limits compactions and the deletion of table files.
    let compactions: WriteRateLimiter

    public init(tableFiles: WriteRateLimiter, compactions: WriteRateLimiter) {
        self.tableFiles = tableFiles
        self.compactions = compactions
    }
}

/// The settings of an LSM engine. The defaults keep its own memory near 100 MiB, plus the caches.
public struct LSMOptions: Sendable {
    /// Whether to refuse to start without the files of an earlier run.
    public var expectExisting = false
    /// The memory limit for unflushed writes, beyond which `apply` writes a table file and waits.
    public var overlayBytesMax = 96 << 20
    /// The memory size, in bytes, at which a memtable is closed, to be written as one table file.
    public var tableBytesMax = 48 << 20
    /// The size of unflushed writes at which a checkpoint is requested. It is below `tableBytesMax`, so that the
    /// checkpoint writes only one table file.
    var tableBytesDue: Int { tableBytesMax - tableBytesMax / 6 }
    var deferral = CompactionDeferral()
    /// A block cache that is shared with other engines. Nil creates one of `cacheBytes`.
    public var cache: LSMCache?
    public var cacheBytes = 64 << 20
    /// The size of this engine's cache of small records. RocksDB's own row cache would return
    /// records that a range deletion has removed.
    public var recordCacheBytes = 0
    /// The most table files that are kept open at once.
    public var openFilesMax = 512
    /// The most concurrent flushes and compactions. The threads are shared by all engines of the
    /// process.
    public var backgroundJobs = 2
    /// Whether the manifest records a checksum of each new table file. Tests turn it off to act as release 0.5.
    var recordsFileChecksums = true
    public var bloomBitsPerKey = 10.0
    /// The numbers of level 0 files at which writes are slowed down, and at which they stop.
    public var levelZeroSlowdownFiles = 40
    public var levelZeroStopFiles = 60
    /// The rate limiters of background writes. Nil writes at full speed.
    public var rateLimiters: LSMRateLimiters?
    /// Whether a background thread samples RocksDB's statistics, so that `statistics` and `isStalled` never wait for
    /// RocksDB. Each call then returns values that date from the previous call.
    public var samplesStatistics = false

    public init() {}

    /// Returns the `openFilesMax` for each of a process's `engines`. Together the engines leave half of the process's
    /// descriptors to connections and logs. The upper bound limits the memory of open files, and suffices for 4 TiB of
    /// compacted files.
    public static func openFilesMax(descriptorLimit: UInt64, engines: Int) -> Int {
        min(max(Int(descriptorLimit / 2) / engines, 32), 1 << 16)
    }
}
