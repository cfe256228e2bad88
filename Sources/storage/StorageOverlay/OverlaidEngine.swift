// An engine that keeps what was written lately in memory, above a store on disk.
//
// The replicated log has made everything durable before it is applied, so a batch goes to memory
// alone. Now and then what is there is closed, and the next batch starts over; a checkpoint writes
// what was closed into the store, the oldest first, all of it or nothing each time. So the store
// always holds the state between two batches.

import Glibc
import KVBase
import StorageAPI
import Synchronization
import Threads

/// The memory limits of an engine's overlay of recent writes.
public struct OverlayBounds: Sendable {
    /// The limit on unflushed writes. Beyond it, `apply` flushes some to the store and waits.
    public var bytesMax: Int
    /// The unflushed bytes above which the engine reports a stall, so that callers that can wait do so. The remaining
    /// memory up to `bytesMax` is for callers that cannot wait.
    var heldUpBytes: Int { bytesMax - bytesMax / 6 }
    /// The size, in bytes, of the cache of records that were read from the store, in addition to `bytesMax`.
    public var cacheBytes: Int

    public init(bytesMax: Int, cacheBytes: Int = 0) {
        self.bytesMax = bytesMax
        self.cacheBytes = cacheBytes
    }
}

/// A storage engine that keeps recent writes in memory above a store on disk. Only the owner thread
/// calls `apply`, `get`, `scan`, `readAhead` and `snapshot`, and apart from `QuickReader`s only it
/// uses `emptySpans`, `cache`, `ahead` and `view`. `checkpoint` may run concurrently on a second
/// thread, `reclaim` and `discard` on a third, and `ingest` on a fourth.
open class OverlaidEngine: StorageEngine, @unchecked Sendable {
    private struct Layers {
        var recent = RecentLayers()
        /// Whether the last flush failed with a transient fault, such as a lack of disk space.
        var lacksSpace = false
        /// The first permanent failure of a checkpoint.
        var failure: DatabaseError?
        var stalls = StallClock()
        /// The number of memtables that have been closed to further writes since the engine was opened.
        var closedCount = 0
        /// The number of closed memtables that have been flushed since the engine was opened. A merged memtable counts
        /// as all of its parts.
        var writtenCount = 0
        var appliedChanges: UInt64 = 0

        var memoryBytes: Int { recent.memoryBytes }
        var closed: RecentLayers.Closed { recent.closed }

        mutating func closeActive() {
            if !recent.active.isEmpty { closedCount += 1 }
            recent = recent.closingActive()
        }
    }

    private let base: any BaseStore
    private let views = OpenViews()
    private let bounds: OverlayBounds
    private let layers = Mutex(Layers())
    /// The lock that a checkpoint or ingestion holds throughout, so that only one runs at a time.
    private let checkpointing = Mutex(())
    private var emptySpans = EmptySpans()
    private let cache: RecordCache?
    private let ahead: ReadAhead?
    /// The layers that the owner's current read sees.
    @exclusivity(unchecked) private var view: RecentLayers?
    private let isClosed = Atomic<Bool>(false)

    /// Creates an engine above the on-disk store `base`. `readers` are the threads for read-ahead; if nil, the engine
    /// does not read ahead.
    public init(above base: any BaseStore, _ bounds: OverlayBounds, readers: Helpers? = nil) {
        ahead = readers.map { ReadAhead($0, in: base) }
        self.base = base
        self.bounds = bounds
        cache = RecordCache(bytes: bounds.cacheBytes)
    }

    deinit { close() }

    public final func close() {
        guard !isClosed.exchange(true, ordering: .acquiringAndReleasing) else { return }
        ahead?.close()
        base.close()
    }

    // MARK: Writing

    public final func apply(_ batch: EngineBatch) throws(DatabaseError) {
        let outcome: Result<Int, DatabaseError> = layers.withLock { layers in
            if let failure = layers.failure { return .failure(failure) }
            layers.recent.active.apply(batch)
            layers.appliedChanges += UInt64(batch.count)
            if base.isFull(layers.recent.active.size, behind: layers.closed.map(\.size)) {
                layers.closeActive()
            }
            return .success(layers.memoryBytes)
        }
        emptySpans.apply(batch)
        let memoryBytes = try outcome.get()
        cache?.follow(batch, isLent: view != nil)
        ahead?.follow(batch)
        if memoryBytes > bounds.bytesMax { try flushToFit() }
    }

    private func flushToFit() throws(DatabaseError) {
        // If the store has no space either, the wait could be unbounded.
        guard !lacksSpace else { return }
        layers.withLock { $0.stalls.begin(base.obstacle ?? .memtables) }
        defer { layers.withLock { $0.stalls.end() } }
        do throws(DatabaseError) {
            // A checkpoint that is under way may run out of space only now, so check again in each round.
            while !lacksSpace, layers.withLock({ $0.memoryBytes }) > bounds.bytesMax {
                let done: Void? = try checkpointing.withLockIfAvailable {
                    (_) throws(DatabaseError) in
                    layers.withLock { if $0.closed.isEmpty { $0.closeActive() } }
                    _ = try writeClosed()
                }
                if done == nil { usleep(Self.pauseMicroseconds) }
            }
        } catch {
            // After a transient fault the batch is still accepted, and the next checkpoint retries.
            guard error.fault?.isTransient == true else { throw error }
        }
    }

    private static let pauseMicroseconds: useconds_t = 1_000

    public final func checkpoint() throws(DatabaseError) {
        try checkpointing.withLock { (_) throws(DatabaseError) in
            // Write the leftovers first, so the newest changes stay together while space is short.
            var bytes = try writeClosed()
            layers.withLock { $0.closeActive() }
            bytes += try writeClosed()
            try base.didCheckpoint(bytes: bytes)
        }
    }

    public final func prepareCheckpoint() -> PreparedCheckpoint {
        let end = layers.withLock { layers in
            layers.closeActive()
            return layers.closedCount
        }
        return { [self] () throws(DatabaseError) in
            try checkpointing.withLock { (_) throws(DatabaseError) in
                try base.didCheckpoint(bytes: try writeClosed(until: end))
            }
        }
    }

    /// Flushes the memtables that are closed now, oldest first, and returns the size of their keys and values. After an
    /// error the unflushed ones stay readable. Memtables closed meanwhile wait for the next checkpoint, so that this
    /// call ends. It stops early once `Layers.writtenCount` reaches `end`.
    private func writeClosed(until end: Int = .max) throws(DatabaseError) -> Int {
        let found: Result<Int, DatabaseError> = layers.withLock { layers in
            layers.failure.map { .failure($0) } ?? .success(min(layers.closedCount, end))
        }
        let end = try found.get()
        var bytes = 0
        while layers.withLock({ $0.writtenCount }) < end {
            omitDeletedRecords()
            let writes = layers.withLock { $0.closed.last!.writes.freeze() }
            do throws(DatabaseError) {
                try base.write(writes)
            } catch {
                let isPassing = error.fault?.isTransient == true
                layers.withLock { layers in
                    layers.lacksSpace = isPassing
                    // A sync that failed once is never trusted again.
                    if !isPassing { layers.failure = error }
                }
                throw error
            }
            // Its memory is freed after the lock is released.
            let written = layers.withLock { layers in
                layers.lacksSpace = false
                layers.writtenCount = layers.closedCount - (layers.closed.count - 1)
                defer { if layers.memoryBytes <= bounds.heldUpBytes { layers.stalls.end() } }
                return exchange(&layers.recent, with: layers.recent.droppingOldest())
            }
            withExtendedLifetime(written) {}
            bytes += writes.size.byteCount
        }
        return bytes
    }

    /// If the last flush found no space, merges the oldest memtables, through the newest one that deletes a range,
    /// which drops the deleted records. The records of a dropped table would otherwise have to be written before the
    /// deletion that frees its space.
    private func omitDeletedRecords() {
        guard base.deletesRangesInOneWrite else { return }
        let oldest: [FrozenWrites] = layers.withLock { layers in
            guard layers.lacksSpace else { return [] }
            if layers.recent.active.deletesRanges { layers.closeActive() }
            return layers.closed.drop { !$0.writes.deletesRanges }.map { $0.writes.freeze() }
        }
        guard oldest.count > 1 else { return }
        let merged = RecentWrites(merging: oldest)
        // Their memory is freed after the lock is released.
        let replaced = layers.withLock { layers in
            exchange(&layers.recent, with: layers.recent.replacingOldest(oldest.count, by: merged))
        }
        withExtendedLifetime(replaced) {}
    }

    private var lacksSpace: Bool { base.lacksSpace || layers.withLock { $0.lacksSpace } }

    public final var isStalled: Bool {
        layers.withLock { layers in
            let isHeldUp = layers.memoryBytes > bounds.heldUpBytes
            // A full disk is no stall.
            if isHeldUp, !layers.lacksSpace, !base.lacksSpace {
                layers.stalls.begin(base.obstacle ?? .memtables)
            } else {
                layers.stalls.end()
            }
            return isHeldUp
        }
    }

    public final func endWaiting() { base.endWaiting() }

    // MARK: Ingesting

    public final func ingest(
        _ slice: Slice, permit: IngestPermit, replaces: Slice.Replaces?
    ) throws(DatabaseError) -> Bool {
        try slice.validate()
        if !permit.isRevoked { base.prepare(for: slice) }
        while !permit.isRevoked {
            // Waiting for compactions or checkpoints is no use of the disk.
            WorkerThread.pacer?.resume()
            // The lock's holder may wait for room indefinitely, and the slice would take what it waits for.
            guard !lacksSpace else {
                throw DatabaseError(
                    StorageFault.full,
                    "cannot ingest records: a storage checkpoint is waiting for disk space or other resources"
                )
            }
            let isWritten = try checkpointing.withLockIfAvailable {
                (_) throws(DatabaseError) -> Bool in
                guard !permit.isRevoked else { return false }
                if let part = try base.firstPart(toClear: slice.cleared) {
                    try write(Slice(prefix: [], cleared: part, blocks: []), replaces: nil)
                    return false
                }
                try write(slice, replaces: replaces)
                return true
            }
            if isWritten == true { return true }
            WorkerThread.pacer?.pace(at: .end)
            usleep(Self.pauseMicroseconds)
        }
        return false
    }

    /// Writes a slice to the store, without the records that `replaces` rejects. The caller must hold `checkpointing`,
    /// since the store must not change between the comparison and the write.
    private func write(_ slice: Slice, replaces: Slice.Replaces?) throws(DatabaseError) {
        if let failure = layers.withLock({ $0.failure }) { throw failure }
        var slice = slice
        if let replaces {
            let stored = OverlaidSnapshot([], try base.state())
            defer { stored.release() }
            slice = try slice.merged(with: stored, replaces: replaces)
        }
        do throws(DatabaseError) {
            try base.write(slice)
        } catch {
            if error.fault?.isTransient != true { layers.withLock { $0.failure = error } }
            throw error
        }
    }

    public final func didIngest(_ slice: Slice) {
        ahead?.endRound()
        for range in slice.cleared { cache?.forget(range) }
        guard let span = slice.span else { return }
        cache?.forget(span)
        emptySpans.forget(span)
    }

    // MARK: Reading

    // Every read captures the recent writes before it reads the store, so a checkpoint in between only makes a change
    // visible in both. Nested reads use the same writes, since the store may reuse the outer read's snapshot.

    private func read<R>(_ body: (RecentLayers) throws(DatabaseError) -> R) throws(DatabaseError)
        -> R
    {
        let isOuter = beginRead()
        defer { if isOuter { view = nil } }
        return try body(view!)
    }

    /// Begins a read by setting `view`, which keeps the memory of found records alive, and returns true. Returns false,
    /// and leaves `view` unchanged, inside another read.
    private func beginRead() -> Bool {
        guard case nil = view else { return false }
        view = layers.withLock { $0.recent }
        return true
    }

    public final func get<R>(
        _ key: UnsafeRawBufferPointer, _ body: (UnsafeRawBufferPointer?) -> R
    ) throws(DatabaseError) -> R {
        // Without a closure: callers do not know the type of the engine, so that none here is specialised.
        let isOuter = beginRead()
        defer { if isOuter { view = nil } }
        let hashed = HashedKey(key)
        switch view!.find(hashed) {
        case .value(let value): return body(value)
        case .deleted: return body(nil)
        case .unknown: break
        }
        if let value = cache?.value(of: key) { return body(value) }
        // A nested read caches nothing, since that could overwrite the record that the outer read is using.
        let cache = isOuter ? cache : nil
        func response(_ value: UnsafeRawBufferPointer?) -> R {
            if let value { cache?.keep(key, value) }
            return body(value)
        }
        if let finding = ahead?.take(hashed) {
            guard let value = finding.value else { return body(nil) }
            return value.withUnsafeBytes(response)
        }
        let began = Instant.monotonic
        return try base.get(key) { value in
            ahead?.didLookUp(taking: .monotonic - began)
            return response(value)
        }
    }

    public final var wantsReadAhead: Bool { ahead?.policy.isWanted ?? false }

    public final var readAheadCount: Int { ahead?.policy.keyCount ?? 0 }

    public final func readAhead(_ wanted: WantedKeys) -> Int {
        // Within a read, the store may reuse a snapshot from before the keys were flushed.
        guard case nil = view else { return 0 }
        return ahead?.begin(wanted, below: layers.withLock { $0.recent }, cache) ?? 0
    }

    public final func quickReader() -> (any QuickReader)? {
        let recent = layers.withLock { $0.recent }
        // With a cache, misses go to the owner, which then caches them.
        let store = cache == nil && !wantsReadAhead ? try? base.state() : nil
        return OverlaidQuickReader(recent, cache, store)
    }

    public final func scan(
        from: UnsafeRawBufferPointer, to: UnsafeRawBufferPointer?,
        _ body: (_ key: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer) -> Bool
    ) throws(DatabaseError) {
        try read { (view) throws(DatabaseError) in
            var scan = LayeredScan(layers.withLock { _ in view.freeze() })
            try scan.run(base, from: from, to: to, body)
        }
    }

    public final func scan(
        from: UnsafeRawBufferPointer, to: UnsafeRawBufferPointer?, passing deletedMax: Int,
        _ body: (_ key: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer) -> Bool
    ) throws(DatabaseError) -> Bytes? {
        let start = emptySpans.start(for: from) ?? Bytes(from)
        let scan = try read { (view) throws(DatabaseError) in
            var scan = LayeredScan(layers.withLock { _ in view.freeze() }, passing: deletedMax)
            try start.withRawBytes { (start) throws(DatabaseError) in
                try scan.run(base, from: start, to: to, body)
            }
            return scan
        }
        let end = scan.first ?? scan.stop.map { $0 + [0] } ?? to.map { Bytes($0) }
        emptySpans.record(KeyRange(start: start, end: end), deleted: scan.deletedBeforeFirst)
        return scan.stop
    }

    public final func snapshot() throws(DatabaseError) -> any EngineSnapshot {
        let writes = layers.withLock { $0.recent.freeze() }
        return OverlaidSnapshot(writes, try base.state(), among: views)
    }

    // MARK: Space and sizes

    public final func estimatedBytes(in ranges: [KeyRange]) -> [UInt64]? {
        base.estimatedBytes(in: ranges)
    }

    public final func reclaim(_ ranges: [KeyRange]) throws(DatabaseError) {
        try base.reclaim(ranges)
    }

    public final func discard(
        from: UnsafeRawBufferPointer, to: UnsafeRawBufferPointer
    ) throws(DatabaseError) {
        views.willDiscard(KeyRange(start: Bytes(from), end: Bytes(to)))
        try base.discard(from: from, to: to)
    }

    public final func scrub(_ rateLimiter: any ScrubRateLimiter) throws(DatabaseError) -> Bool {
        try base.scrub(rateLimiter)
    }

    /// The memory used by writes that have not been flushed to the store.
    public final var unflushedBytes: Int { layers.withLock { $0.memoryBytes } }

    public final var statistics: EngineStatistics {
        var statistics = base.statistics
        statistics.oldestView = views.oldest
        if let (hits, memoryBytes) = cache?.usage {
            statistics.cachedReads = hits
            statistics.memoryBytes += UInt64(memoryBytes)
        }
        layers.withLock { layers in
            let bytes = layers.memoryBytes
            let liveBytes = layers.closed.reduce(layers.recent.active.size.byteCount) {
                $0 + $1.size.byteCount
            }
            statistics.unflushedBytes = UInt64(bytes)
            statistics.memtablePercent = 100 * bytes / max(1, bounds.heldUpBytes)
            statistics.appliedChanges = layers.appliedChanges
            statistics.isCheckpointDue = !layers.closed.isEmpty || bytes > bounds.heldUpBytes
            statistics.memoryBytes += UInt64(bytes)
            statistics.liveBytes += UInt64(liveBytes)
            statistics.isStopped =
                statistics.isStopped
                || (bytes > bounds.heldUpBytes && !layers.lacksSpace && !base.lacksSpace)
            statistics.stallTimes = layers.stalls.times
        }
        return statistics
    }
}

/// Measures how long writes were held back.
private struct StallClock {
    private(set) var times = WriteStallTimes()
    private var began: (time: ContinuousClock.Instant, reason: WriteStallReason)?

    /// Starts a stall, unless one is already being measured.
    mutating func begin(_ reason: WriteStallReason) {
        if began == nil { began = (.now, reason) }
    }

    mutating func end() {
        guard let began else { return }
        let time = began.time.duration(to: .now)
        let (seconds, rest) = time.components
        times[began.reason] =
            times[began.reason]
            + Nanoseconds(UInt64(seconds) * 1_000_000_000 + UInt64(rest / 1_000_000_000))
        self.began = nil
    }
}
