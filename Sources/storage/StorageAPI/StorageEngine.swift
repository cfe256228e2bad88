// What a replica needs of the store that holds its records.

import KVBase

/// The read operations that an engine and its snapshots have in common.
public protocol EngineReader: AnyObject, Sendable {
    /// Calls `body` once with the value of `key`, nil when there is none. The bytes are valid only
    /// inside `body`, which must not change the engine.
    func get<R>(
        _ key: UnsafeRawBufferPointer, _ body: (UnsafeRawBufferPointer?) -> R
    ) throws(DatabaseError) -> R

    /// Calls `body` for the records with `from <= key < to` in order, while it returns true. A nil
    /// `to` is unbounded. The bytes are valid only inside `body`, which must not change the engine.
    func scan(
        from: UnsafeRawBufferPointer, to: UnsafeRawBufferPointer?,
        _ body: (_ key: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer) -> Bool
    ) throws(DatabaseError)

    /// Like `scan`, but gives up after skipping about `deletedMax` tombstones. It then returns the
    /// last key examined, after which to continue. Returns nil if the range is done or `body` ended
    /// the scan.
    func scan(
        from: UnsafeRawBufferPointer, to: UnsafeRawBufferPointer?, passing deletedMax: Int,
        _ body: (_ key: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer) -> Bool
    ) throws(DatabaseError) -> Bytes?
}

/// A function that runs a checkpoint which `StorageEngine.prepareCheckpoint` has prepared. The rules of
/// `StorageEngine.checkpoint` apply to it.
public typealias PreparedCheckpoint = @Sendable () throws(DatabaseError) -> Void

/// A sorted store of raw keys, which are never empty, without a write-ahead log of its own: the replicated log is the only
/// one.
///
/// After a kill or a power loss an engine comes back with a prefix of the applied batches, whole
/// batches only, that contains at least everything applied before the last completed `checkpoint`.
/// A record written in each batch (the applied index) is therefore atomic with the batch's data.
///
/// One thread, the owner, calls `apply`, `get` and `scan`; one other may call `checkpoint`
/// meanwhile. `statistics` may be asked for by any thread. An engine that threw `.storageFailed`
/// from `apply` or `checkpoint` is not to be written to again. After a transient fault,
/// `checkpoint` may be called again, and nothing is lost.
public protocol StorageEngine: EngineReader {
    /// Applies a batch, which is atomically visible on return, but durable only after a later
    /// `checkpoint`.
    func apply(_ batch: EngineBatch) throws(DatabaseError)

    /// Whether lookups are currently slow enough that reading ahead pays. Only the owner thread may
    /// ask.
    var wantsReadAhead: Bool { get }

    /// The preferred number of keys per read-ahead, which is higher for quicker lookups. Only the
    /// owner thread may ask.
    var readAheadCount: Int { get }

    /// Has helper threads look the keys up in parallel, to speed up the owner thread's next reads without changing
    /// their results. Returns the number of lookups that were queued. The owner calls it even with no keys, so that the
    /// engine learns when collecting keys does not pay.
    func readAhead(_ wanted: WantedKeys) -> Int

    /// Returns a reader for another thread, or nil if nothing can be read quickly. Any thread may
    /// call it while the owner waits.
    func quickReader() -> (any QuickReader)?

    /// Makes everything that was applied before the call durable. Blocks for as long as the disk
    /// takes.
    func checkpoint() throws(DatabaseError)

    /// Returns a function that makes the batches applied so far durable. It leaves out later batches, whenever it runs.
    /// They become durable with another checkpoint, or if memory runs short.
    func prepareCheckpoint() -> PreparedCheckpoint

    /// Writes a slice durably into the on-disk store. Batches that no checkpoint has written yet take precedence over
    /// its records. `replaces` decides whether a record overwrites a stored one; if it is nil, all do. Returns false if
    /// the permit was revoked before any record was written; ranges may then be partly cleared.
    ///
    /// It is not atomic: a crash or an error may leave a prefix of the slice, and until `didIngest` a read may find
    /// either version of a record. A lack of space is a transient fault; an invalid slice is `.malformed`. It blocks,
    /// taking turns with checkpoints, and any thread but the owner's may call it.
    func ingest(
        _ slice: Slice, permit: IngestPermit, replaces: Slice.Replaces?
    ) throws(DatabaseError) -> Bool

    /// Drops what is cached of the slice's ranges. The owner thread calls it after each `ingest`,
    /// even a cancelled or failed one.
    func didIngest(_ slice: Slice)

    /// Estimates the size of each range on disk: compressed, with obsolete versions, and without
    /// the batches that no checkpoint has written. The ranges must have ends. Nil if the engine
    /// cannot tell. It reads no records, and any thread may call it.
    func estimatedBytes(in ranges: [KeyRange]) -> [UInt64]?

    /// Returns a consistent view of the current records, which any thread may read until it is
    /// released. Slices that are ingested into empty ranges may appear in it, but only until a
    /// checkpoint has written a later batch.
    func snapshot() throws(DatabaseError) -> any EngineSnapshot

    /// Gives back the disk space of keys in `ranges` whose deletion a checkpoint has written, as far as the engine can.
    /// The ranges must have ends, and may come in any order; many ranges in one call cost far less than one call each.
    /// It blocks for as long as the disk takes, so call it on a separate thread. After a transient error, some space
    /// may remain to be reclaimed.
    func reclaim(_ ranges: [KeyRange]) throws(DatabaseError)

    /// Frees the space of a deleted range whose keys are never used again, as far as that needs no free disk space.
    /// Call it on the thread of `reclaim`. An open snapshot either keeps the range, or its reads there throw a
    /// transient error, which invalidates what they passed to their closure.
    func discard(from: UnsafeRawBufferPointer, to: UnsafeRawBufferPointer) throws(DatabaseError)

    /// Verifies the files on disk against their checksums, as far as the engine has any. Returns
    /// false if `rateLimiter` ended it. Throws an error with the fault `.damaged` that names a
    /// corrupt file, and others if files cannot be read. Any one thread may run it, concurrently
    /// with everything but `close`.
    func scrub(_ rateLimiter: any ScrubRateLimiter) throws(DatabaseError) -> Bool

    /// Whether so much is unflushed that applying another batch might block. Read it before each batch that can wait,
    /// since reading it also starts and stops the measurement of write stalls.
    var isStalled: Bool { get }

    var statistics: EngineStatistics { get }

    /// Makes writes fail instead of waiting for disk space. Only `close` may follow.
    func endWaiting()

    /// Releases files and memory. Writes that no checkpoint has made durable may be lost. No other call may follow or
    /// be under way, and every snapshot must be released first.
    func close()
}

/// A consistent view of an engine, read by one thread at a time. It holds disk space and memory until it is released.
public protocol EngineSnapshot: EngineReader {
    /// Ends the view; no call may follow. Repeated calls and the deinitialiser do nothing more.
    func release()
}

/// Why an engine holds writes back.
public enum WriteStallReason: UInt8, CaseIterable, Sendable {
    /// Level 0 of the LSM tree has too many files.
    case level0
    /// The memtables are full, and are not flushed fast enough.
    case memtables
    /// Too many bytes wait for compaction.
    case pendingCompaction
    /// The engine does not report the reason.
    case other

    public var name: String { self == .pendingCompaction ? "pending_compaction" : "\(self)" }
}

/// The time for which writes were stalled, by reason.
public struct WriteStallTimes: Hashable, Sendable {
    private var times = [Nanoseconds](repeating: .zero, count: WriteStallReason.allCases.count)

    public init() {}

    public subscript(reason: WriteStallReason) -> Nanoseconds {
        get { times[Int(reason.rawValue)] }
        set { times[Int(reason.rawValue)] = newValue }
    }
}

/// Sizes and health of an engine, as far as it knows them.
public struct EngineStatistics: Hashable, Sendable {
    /// The estimated size of the live records on disk and in memory.
    public var liveBytes: UInt64 = 0
    /// The total size of the engine's files.
    public var diskBytes: UInt64 = 0
    /// How many more bytes the engine can store, if it is near a limit other than the file system's; otherwise
    /// `UInt64.max`.
    public var spaceBytes = UInt64.max
    /// The number of bytes that a scrub reads.
    public var scrubBytes: UInt64 = 0
    /// Memory held for buffers, caches and indexes.
    public var memoryBytes: UInt64 = 0
    /// Bytes applied and not yet on disk: what a checkpoint would write.
    public var unflushedBytes: UInt64 = 0
    /// The unflushed bytes in percent of the stall limit. For several engines, the highest.
    public var memtablePercent = 0
    /// The number of operations applied since the engine was opened.
    public var appliedChanges: UInt64 = 0
    /// The ID of the snapshot that has been open for longest; nil if none is open. `add` does not combine it across
    /// engines.
    public var oldestView: UInt64?
    /// Whether a checkpoint should run, because a closed memtable waits to be flushed or so much is unflushed that
    /// writes stall. Unflushed memtables slow down reads.
    public var isCheckpointDue = false
    /// The bytes that wait for compaction; 0 for an engine that does not compact.
    public var compactionPendingBytes: UInt64 = 0
    public var levelZeroFiles = 0
    /// How often a table file was opened for reading since the engine was opened.
    public var fileOpens: UInt64 = 0
    /// Whether writes are being slowed down because the disk does not keep up.
    public var isSlowed = false
    /// Whether writes are stopped because the disk does not keep up.
    public var isStopped = false
    /// How long writes have been stalled since the engine was opened.
    public var stallTimes = WriteStallTimes()
    public var compactionsRunning: UInt64 = 0
    /// The number of reads that the record cache has answered since the engine was opened.
    public var cachedReads: UInt64 = 0

    public init() {}

    /// The estimated size of the live records in the engine's files. The rest of `diskBytes` is deleted, overwritten or
    /// free.
    public var liveBytesOnDisk: UInt64 {
        min(diskBytes, liveBytes - min(liveBytes, unflushedBytes))
    }

    public mutating func add(_ other: EngineStatistics) {
        liveBytes += other.liveBytes
        diskBytes += other.diskBytes
        spaceBytes = min(spaceBytes, other.spaceBytes)
        scrubBytes += other.scrubBytes
        memoryBytes += other.memoryBytes
        unflushedBytes += other.unflushedBytes
        memtablePercent = max(memtablePercent, other.memtablePercent)
        appliedChanges += other.appliedChanges
        levelZeroFiles += other.levelZeroFiles
        fileOpens += other.fileOpens
        isCheckpointDue = isCheckpointDue || other.isCheckpointDue
        compactionPendingBytes += other.compactionPendingBytes
        isSlowed = isSlowed || other.isSlowed
        isStopped = isStopped || other.isStopped
        for reason in WriteStallReason.allCases {
            stallTimes[reason] = stallTimes[reason] + other.stallTimes[reason]
        }
        compactionsRunning += other.compactionsRunning
        cachedReads += other.cachedReads
    }
}

extension StorageEngine {
    public var wantsReadAhead: Bool { false }
    public var readAheadCount: Int { 0 }
    public func readAhead(_ wanted: WantedKeys) -> Int { 0 }
    public func quickReader() -> (any QuickReader)? { nil }
    public func estimatedBytes(in ranges: [KeyRange]) -> [UInt64]? { nil }

    /// Does nothing, for engines that cannot free space without rewriting files.
    public func discard(
        from: UnsafeRawBufferPointer, to: UnsafeRawBufferPointer
    ) throws(DatabaseError) {}
}

extension EngineReader {
    public func value(of key: Bytes) throws(DatabaseError) -> Bytes? {
        try key.withRawBytes { (key) throws(DatabaseError) in
            try get(key) { $0.map { Bytes($0) } }
        }
    }
}
