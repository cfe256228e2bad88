// Reads a store piece by piece, so that the pieces add up to its state at one place of the log.
//
// Only for clusters at format version 5 and below. Later ones pull their snapshots: see `SnapshotTransfers`.

import KVBase
import NodeCore
import ShardCore
import StorageAPI

/// Reads a snapshot in key order. A group may log more meanwhile than its leader can keep, so the snapshot
/// *advances*: each piece is read from a newer view of the engine, and includes the keys that have changed in the
/// part already sent. After the scan it *settles* on one view, and sends the remaining changes.
///
/// Invariant: below `cursor` the pieces so far differ from the view only in `cleared`, `changed`, the store's garbage
/// and tombstones that mean nothing.
final class SnapshotReader {
    struct Bounds {
        /// The snapshot starts to advance to newer views, and to send changed keys, once the group has logged more than
        /// this many bytes during the scan.
        var loggedBytesMax = 16 << 20
        /// The snapshot starts to advance to newer views after scanning this many bytes, because an old view retains
        /// the disk space of everything that the engine rewrites.
        var scannedBytesMax = 256 << 20
        /// The snapshot stops advancing to newer views once its list of unsent changes uses more than this many bytes
        /// of memory.
        var notedBytesMax = 64 << 20
    }

    private let store: ReplicaStore
    private let bounds: Bounds
    /// The range of storage keys that covers all records of the store.
    private let records: KeyRange
    private var view: any EngineSnapshot
    /// The store's contents as of the current view.
    private(set) var contents: StoreContents
    private var hasBegun = false
    private var mayAdvance = false
    private var hasAdvanced = false
    private(set) var isSettled = false
    private var budget: SnapshotBudget
    private var tail = SnapshotTail()

    private var cursor: Bytes
    /// The key ranges of the shards that are not completely scanned, in descending order, so that the next to scan is
    /// last.
    private var unscanned: [(range: KeyRange, isOwned: Bool)] = []
    /// The snapshot's progress: the bytes scanned, plus those of the changes sent after the scan.
    private(set) var progressBytes = 0

    private var changed = UnsentKeys()
    /// The ranges deleted before the current view was taken. `clearedSince` has those deleted afterwards.
    private var cleared: [KeyRange] = []
    private var clearedSince: [KeyRange] = []
    /// The total of `KeyRange.weight` over `cleared` and `clearedSince`, in bytes.
    private var clearedBytes = 0
    private var changedShardsSince = false

    init(_ store: ReplicaStore, _ bounds: Bounds) throws(DatabaseError) {
        self.store = store
        self.bounds = bounds
        budget = SnapshotBudget(burstBytes: bounds.loggedBytesMax)
        view = try store.engine.snapshot()
        contents = store.contents
        records = StorageLayout.records(store.id)
        cursor = records.start
        planScan()
        store.readers.add(self)
    }

    deinit {
        settle()
        view.release()
    }

    // MARK: Advancing

    /// Records whether the receiver supports snapshots that advance to newer views. If it does not, the current view
    /// becomes final.
    func learn(mayAdvance: Bool) {
        self.mayAdvance = mayAdvance
        if !mayAdvance { settle() }
    }

    func didLog(bytes: Int) { budget.didLog(bytes: bytes) }

    /// Notes which keys and ranges a committed batch has changed, so that later pieces can send them again. Makes the
    /// current view final if the notes grow too large or the batch reports ingested records.
    func record(_ changes: EngineChanges) {
        // The format version has risen. Ingested records are in no batch, so the present view is the last.
        guard changes.ingested.isEmpty else { return settle() }
        changedShardsSince = changedShardsSince || changes.changedState
        // The first view may yet be scanned to its end.
        let stale = hasAdvanced ? KeyRange(start: records.start, end: cursor) : records
        changes.batch.forEachOperation { operation in
            switch operation {
            case .put(let key, _), .delete(let key):
                if stale.contains(key) { changed.add(key) }
            case .deleteRange(let from, let to):
                guard stale.contains(from) else { return }
                let range = KeyRange(start: Bytes(from), end: Bytes(to))
                clearedSince.append(range)
                clearedBytes += range.weight
            }
        }
        if changed.memoryBytes > bounds.notedBytesMax / 8 { budget.hurry() }
        if changed.memoryBytes + clearedBytes > bounds.notedBytesMax { settle() }
    }

    private func advanceIfDue() throws(DatabaseError) {
        let isOld = budget.areChangesDue || progressBytes > bounds.scannedBytesMax
        guard mayAdvance, !isSettled, hasAdvanced || isOld else { return }
        let next = try store.engine.snapshot()
        view.release()
        (view, contents, hasAdvanced) = (next, store.contents, true)
        cleared += clearedSince
        clearedSince = []
        if changedShardsSince { planScan() }
        changedShardsSince = false
    }

    private func settle() {
        isSettled = true
        store.readers.remove(self)
        clearedSince = []
        if !hasAdvanced { changed = UnsentKeys() }
    }

    // MARK: Reading

    /// Reads the next piece, of about `bytesMax` bytes unless `isLate` returns true sooner. `pacedBytes` is the number
    /// of bytes to charge against the rate limit. Must not be called after a piece with `isLast`.
    func read(
        bytesMax: Int, isLate: () -> Bool
    ) throws(DatabaseError) -> (piece: SnapshotPiece, pacedBytes: Int) {
        try advanceIfDue()
        var piece = SnapshotPiece()
        guard !hasAdvanced else {
            let bytes = try readAdvanced(into: &piece, bytesMax, isLate)
            return (piece, bytes)
        }
        if !hasBegun { piece.state = encodedState }
        hasBegun = true
        // The state may take up most of a frame.
        let bytes = try scan(into: &piece, bytesMax - piece.state.count, isLate)
        piece.isLast = unscanned.isEmpty
        if piece.isLast { settle() }
        return (piece, bytes + piece.state.count)
    }

    private func readAdvanced(
        into piece: inout SnapshotPiece, _ bytesMax: Int, _ isLate: () -> Bool
    ) throws(DatabaseError) -> Int {
        var (changes, scanned) = (0, 0)
        piece.cleared = take(from: &cleared, &changes, bytesMax)
        clearedBytes -= changes
        // Send earlier range deletions first, or they would delete records that are read from this view.
        if cleared.isEmpty, !unscanned.isEmpty {
            changes += try readChanged(
                into: &piece, budget.forChanges(of: bytesMax) - changes, isLate)
            let rest = budget.forScan(
                of: bytesMax, changes: changes, leavesChanges: !changed.isEmpty)
            scanned = try scan(into: &piece, rest, isLate)
        } else if cleared.isEmpty {
            // The scan is done, so all records of a shard that arrives later count as changes.
            cursor = records.end ?? cursor
            let before = changed.memoryBytes
            changes += try readChanged(into: &piece, bytesMax - changes, isLate)
            if !tail.shouldContinue(from: before, to: changed.memoryBytes) { settle() }
            if isSettled {
                piece.garbage = take(from: &contents.garbage, &changes, bytesMax)
                piece.sweeps = take(from: &contents.sweeps, &changes, bytesMax)
                // The state goes alone.
                if changes == 0 { (piece.state, piece.isLast) = (encodedState, true) }
            }
            progressBytes += changes
        }
        return budget.spend(changes: changes, scan: scanned, leavesChanges: !changed.isEmpty)
    }

    private var encodedState: Bytes {
        var writer = ByteWriter()
        contents.state.encode(into: &writer)
        return writer.take()
    }

    /// Removes ranges from the end of `ranges`, and adds their `weight` to `bytes`, until `bytes` reaches `bytesMax`.
    /// Returns the removed ranges that lie in this store, without the store's key prefix.
    private func take(
        from ranges: inout [KeyRange], _ bytes: inout Int, _ bytesMax: Int
    ) -> [SnapshotPiece.Range] {
        var taken: [SnapshotPiece.Range] = []
        while bytes < bytesMax, let range = ranges.popLast() {
            guard records.contains(range.start), let end = range.end else { continue }
            taken.append(.init(start: range.start.withoutStore, end: end.withoutStore))
            bytes += range.weight
        }
        return taken
    }

    /// Adds the current records of changed keys to the piece, and returns the bytes processed.
    private func readChanged(
        into piece: inout SnapshotPiece, _ bytesMax: Int, _ isLate: () -> Bool
    ) throws(DatabaseError) -> Int {
        // The engine finds recent writes faster, and has the same contents as a view that was just taken.
        let source: any EngineReader = isSettled ? view : store.engine
        var bytes = 0
        while bytes < bytesMax, let key = changed.pop() {
            bytes += key.count
            guard compareBytes(key, cursor) < 0 else { continue }
            if let value = try source.value(of: key) {
                piece.records.append((key.withoutStore, value))
                bytes += value.count
            } else {
                piece.deleted.append(key.withoutStore)
            }
            if isLate() { break }
        }
        return bytes
    }

    // MARK: The scan

    private func planScan() {
        unscanned = contents.state.shards.elements.compactMap {
            let range = StorageLayout.range(contents.id, $0.shard.table, $0.shard.range)
            let isScanned = KeyRange(start: cursor, end: range.end).isEmpty
            return isScanned ? nil : (range, $0.phase == .owned)
        }
        unscanned.sort { compareBytes($0.range.start, $1.range.start) > 0 }
    }

    private func scan(
        into piece: inout SnapshotPiece, _ bytesMax: Int, _ isLate: () -> Bool
    ) throws(DatabaseError) -> Int {
        var bytes = 0
        while let (range, isOwned) = unscanned.last, bytes < bytesMax {
            if compareBytes(cursor, range.start) < 0 { cursor = range.start }
            var next: Bytes?
            let rest = KeyRange(start: cursor, end: range.end)
            let stop = try view.scan(rest, passing: ListMerge.deletedMax) { key, value in
                guard bytes < bytesMax else {
                    next = Bytes(key)
                    return false
                }
                bytes += key.count
                // Tombstones of owned shards mean nothing.
                if isOwned, StoredRecord(value)?.isTombstone == true { return true }
                piece.records.append((key.withoutStore, Bytes(value)))
                bytes += value.count
                return true
            }
            if let next = next ?? stop.map({ $0 + [0] }) {
                cursor = next
                break
            }
            if !rest.isEmpty, let end = rest.end { cursor = end }
            unscanned.removeLast()
            if isLate() { break }
        }
        progressBytes += bytes
        return bytes
    }
}

/// The snapshot readers that are told of each batch that a store commits. They are not retained, so each must remove
/// itself before it is deallocated.
struct SnapshotReaders {
    private var readers: [Unmanaged<SnapshotReader>] = []

    var count: Int { readers.count }
    var isEmpty: Bool { readers.isEmpty }

    fileprivate mutating func add(_ reader: SnapshotReader) {
        readers.append(.passUnretained(reader))
    }

    fileprivate mutating func remove(_ reader: SnapshotReader) {
        readers.removeAll { $0.toOpaque() == Unmanaged.passUnretained(reader).toOpaque() }
    }

    /// Passes a committed batch to every reader. It must not be `mutating`, because a reader may remove itself during
    /// the call.
    func didCommit(_ changes: EngineChanges) {
        for reader in readers { reader.takeUnretainedValue().record(changes) }
    }
}

extension Collection<UInt8> {
    fileprivate var withoutStore: Bytes { Bytes(dropFirst(MemoryLayout<StoreID>.size)) }
}

extension KeyRange {
    /// The cost of deleting the range, as an equivalent number of bytes. An engine takes far longer to delete a range
    /// than to write a record.
    fileprivate var weight: Int { start.count + (end?.count ?? 0) + 256 }
}
