// The write-heavy engine: a log-structured merge tree under recent writes in memory.

import KVBase
import StorageOverlay
import Synchronization
import Threads

public final class LSMEngine: OverlaidEngine, @unchecked Sendable {
    let store: LSMStore

    /// Opens or creates the database in the directory `path`.
    public init(path: String, options: LSMOptions = LSMOptions(), readers: Helpers? = nil)
        throws(DatabaseError)
    {
        store = try LSMStore(path: path, options: options)
        super.init(
            above: store,
            OverlayBounds(bytesMax: options.overlayBytesMax, cacheBytes: options.recordCacheBytes),
            readers: readers)
    }

    /// The block cache hits and misses of the helper threads that read ahead.
    public var countsOfReaders: LSMReadCounts { store.countsOfOthers.withLock { $0 } }

    /// The unflushed bytes as a percentage of `LSMOptions.tableBytesDue`; a checkpoint is due at 100. It is cheap to
    /// read, unlike `statistics`.
    public var tableFillPercent: Int { 100 * unflushedBytes / store.options.tableBytesDue }

    /// Announces that slices of records are about to be ingested, so that compactions are deferred for
    /// `CompactionDeferral.sliceInterval`. A slice in the key range of a running compaction goes to level 0, where
    /// every fourth slice would start the next compaction. Any thread may call it.
    public func expectSlices() {
        let until = Instant.monotonic + store.options.deferral.sliceInterval
        store.slicesExpectedUntil.withLock { $0 = until }
    }

    /// Whether compactions are deferred. The engine decides this again at each checkpoint, so an idle engine needs a
    /// checkpoint to stop deferring.
    public var defersCompactions: Bool { store.defersCompactions.load(ordering: .relaxed) }
}
