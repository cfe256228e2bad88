// The read-heavy engine: a B+ tree on disk, by LMDB, under recent writes in memory.
//
// LMDB without a sync per commit may lose its tree in a power loss, and with one it would sync beside
// the log for every batch. So it takes many batches in one synced transaction.

import CLMDB
import Glibc
import KVBase
import StorageAPI
import StorageOverlay
import Synchronization
import Threads

public final class BTreeEngine: OverlaidEngine, @unchecked Sendable {
    /// Opens or creates the tree in the directory `path`.
    public init(path: String, options: BTreeOptions = BTreeOptions(), readers: Helpers? = nil)
        throws(DatabaseError)
    {
        var options = options
        // Each read-ahead thread needs its own read transaction.
        options.snapshotsMax += readers?.countMax ?? 0
        let store = try TreeStore(path: path, options: options)
        super.init(above: store, OverlayBounds(bytesMax: options.overlayBytesMax), readers: readers)
    }
}

/// The LMDB tree as the on-disk store below the engine's overlay.
final class TreeStore: BaseStore, @unchecked Sendable {
    let tree: Tree
    var path: String { tree.path }
    private let options: BTreeOptions
    /// The read transaction of the engine's owner thread. It is reset between reads, so that pages can be reused.
    private var reader: TreeReader
    private var readDepth = 0

    init(path: String, options: BTreeOptions) throws(DatabaseError) {
        try EngineDirectory.prepare(
            path, marker: "data.mdb", expectExisting: options.expectExisting)
        tree = try Tree(path: path, options: options)
        self.options = options
        do throws(DatabaseError) {
            try EngineDirectory.synchronize(path)
            reader = try tree.beginRead()
        } catch {
            tree.close()
            throw error
        }
        mdb_txn_reset(reader.transaction)
    }

    func close() {
        mdb_txn_abort(reader.transaction)
        tree.close()
    }

    // MARK: Reading

    func get<R>(
        _ key: UnsafeRawBufferPointer, _ body: (UnsafeRawBufferPointer?) -> R
    ) throws(DatabaseError) -> R {
        try beginRead()
        defer { endRead() }
        return try tree.get(key, reader.view, body)
    }

    func withCursor(
        to: UnsafeRawBufferPointer?, passing deletedMax: Int,
        _ body: (any BaseCursor) throws(DatabaseError) -> Void
    ) throws(DatabaseError) {
        try beginRead()
        defer { endRead() }
        try body(TreeCursor(tree, reader.view))
    }

    private func beginRead() throws(DatabaseError) {
        if readDepth == 0 { try tree.renew(&reader) }
        readDepth += 1
    }

    private func endRead() {
        readDepth -= 1
        if readDepth == 0 { mdb_txn_reset(reader.transaction) }
    }

    func state() throws(DatabaseError) -> any BaseState {
        TreeState(tree, try tree.beginRead())
    }

    func withOtherReader(_ body: (any BaseReader) -> Void) throws(DatabaseError) {
        let state = try state()
        defer { state.release() }
        body(state)
    }

    // MARK: Writing

    func write(_ writes: FrozenWrites) throws(DatabaseError) {
        try tree.write(writes)
    }

    /// Returns the leading part of `ranges` that one transaction can delete, or nil if it can delete them all. The
    /// limit is needed because LMDB deletes record by record.
    func firstPart(toClear ranges: [KeyRange]) throws(DatabaseError) -> [KeyRange]? {
        guard !ranges.isEmpty else { return nil }
        let reader = try tree.beginRead()
        defer { mdb_txn_abort(reader.transaction) }
        let cursor = TreeCursor(tree, reader.view)
        let pageBytes = Int(getpagesize())
        var budget = options.transactionBytesMax
        for (index, range) in ranges.enumerated() {
            try range.start.withRawBytes { (start) throws(DatabaseError) in try cursor.seek(start) }
            while cursor.isValid, range.contains(cursor.key) {
                budget -= max(pageBytes, cursor.key.count + cursor.value.count)
                if budget <= 0 {
                    let last = KeyRange(start: range.start, end: Bytes(cursor.key) + [0])
                    return Array(ranges[..<index]) + [last]
                }
                try cursor.next()
            }
        }
        return nil
    }

    func write(_ slice: Slice) throws(DatabaseError) {
        try tree.write(slice, changedBytesMax: options.transactionBytesMax)
    }

    /// Returns whether the memtable `writes`, which follows the unflushed memtables `earlier`, fills one LMDB
    /// transaction. A transaction's size is limited, because LMDB keeps the memory of all pages that its largest
    /// transaction changed.
    func isFull(_ writes: RecentSize, behind earlier: [RecentSize]) -> Bool {
        tree.changedBytes(by: writes, behind: earlier) >= transactionBytes(behind: earlier.count)
    }

    /// Returns the byte limit of a transaction that follows `waiting` unflushed memtables. LMDB writes and syncs a
    /// transaction in one go, so the limit is small while writes are rate-limited. It doubles with each waiting
    /// memtable, since reads must search them all.
    private func transactionBytes(behind waiting: Int) -> Int {
        guard let step = options.rateLimiter?.stepBytes else { return options.transactionBytesMax }
        return min((4 * step) << min(waiting, 8), options.transactionBytesMax)
    }

    /// Always false, because a write to the tree never waits for disk space.
    var lacksSpace: Bool { false }
    var obstacle: WriteStallReason? { nil }
    func didCheckpoint(bytes: Int) {}
    func endWaiting() {}

    /// Gives the tree's free pages back to the file system by punching holes, whatever `ranges` is. Holes fragment the
    /// file, so this happens only if the file system is nearly full, or the free pages exceed half of its free space.
    /// Otherwise LMDB reuses the pages.
    func reclaim(_ ranges: [KeyRange]) throws(DatabaseError) {
        guard let size = FileSystemSize(at: path),
            size.freeBytes < size.totalBytes / 100 * options.releaseBelowFreePercent
                || tree.allocatedBytes > tree.usedBytes + size.freeBytes / 2
        else { return }
        try FreePages(of: tree).release()
    }

    func discard(from: UnsafeRawBufferPointer, to: UnsafeRawBufferPointer) {}

    var statistics: EngineStatistics {
        var statistics = EngineStatistics()
        statistics.memoryBytes = UInt64(tree.keptBytes.load(ordering: .relaxed))
        statistics.liveBytes = tree.usedBytes
        statistics.diskBytes = tree.allocatedBytes
        // A small map that is hardly used must not limit the disk's other engine.
        let headroom = tree.mapBytes - min(tree.mapBytes, statistics.liveBytes)
        if headroom < statistics.liveBytes { statistics.spaceBytes = headroom }
        statistics.scrubBytes = tree.fileBytes + tree.usedBytes
        return statistics
    }
}

/// A read transaction, which pins the pages as of its start.
final class TreeState: BaseState, @unchecked Sendable {
    private let tree: Tree
    private let reader: TreeReader

    init(_ tree: Tree, _ reader: TreeReader) {
        self.tree = tree
        self.reader = reader
    }

    func release() { mdb_txn_abort(reader.transaction) }

    func get<R>(
        _ key: UnsafeRawBufferPointer, _ body: (UnsafeRawBufferPointer?) -> R
    ) throws(DatabaseError) -> R {
        try tree.get(key, reader.view, body)
    }

    func withCursor(
        to: UnsafeRawBufferPointer?, passing deletedMax: Int,
        _ body: (any BaseCursor) throws(DatabaseError) -> Void
    ) throws(DatabaseError) {
        try body(TreeCursor(tree, reader.view))
    }
}
