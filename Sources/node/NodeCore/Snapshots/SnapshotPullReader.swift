// The source's side of a snapshot transfer: answers one pull from one view of its store.

import KVBase
import ReplicationCore
import ShardCore

/// A consistent view of a store, addressed by storage keys.
public protocol SnapshotView {
    var store: StoreID { get }
    var state: GroupState { get }
    func get(_ key: Bytes, _ body: (UnsafeRawBufferPointer?) -> Void) throws(DatabaseError)
    /// Passes the keys and values in `range` to `body`, in key order, while it returns true. If the scan stops early
    /// among deleted records, returns the last key that it skipped, after which the caller resumes; otherwise returns
    /// nil.
    func scan(
        _ range: KeyRange, _ body: (UnsafeRawBufferPointer, UnsafeRawBufferPointer) -> Bool
    ) throws(DatabaseError) -> Bytes?
}

/// Receives the records of one response to a snapshot pull, in key order.
public protocol SnapshotSink: AnyObject {
    var isFull: Bool { get }
    func append(key: UnsafeRawBufferPointer, value: UnsafeRawBufferPointer?)
    /// Counts bytes that were read but are not sent.
    func pass(bytes: Int)
}

public struct SnapshotPullReader {
    public struct Bounds: Sendable {
        /// The bytes that the group must write before a round of changes is due, so that a record that changes often is
        /// sent only once.
        public var burstBytes: UInt64 = 16 << 20
        /// The memory limit for the keys of one round of changes. Each pull of the round collects and sorts them again.
        public var roundBytes = 4 << 20
        /// The size limit for each set of ranges in the progress, which must fit in a frame.
        public var rangeBytes = 3 << 20

        public init() {}
    }

    private let view: any SnapshotView
    private let sink: any SnapshotSink
    private let bounds: Bounds
    private let applied: LogPosition
    /// The key ranges to send: those of the group's shards, and those that store the parts of their large commits.
    private let shards: KeyRangeSet
    /// The key ranges of the shards that are fenced or importing, whose tombstones must be sent.
    private let moving: KeyRangeSet

    public init(_ view: any SnapshotView, into sink: any SnapshotSink, _ bounds: Bounds = Bounds())
    {
        func keys(of shards: some Sequence<OwnedShard>) -> KeyRangeSet {
            KeyRangeSet(
                shards.map {
                    StorageLayout.range(view.store, $0.shard.table, $0.shard.range).withoutStore
                })
        }
        self.view = view
        self.sink = sink
        self.bounds = bounds
        applied = view.state.applied
        let parts = view.state.shards.elements.filter(\.isLocked).map {
            StorageLayout.commitParts(view.store, of: $0.shard.id).withoutStore
        }
        shards = keys(of: view.state.shards.elements).union(KeyRangeSet(parts))
        moving = keys(of: view.state.shards.elements.filter { $0.phase != .owned })
    }

    public func respond(_ query: SnapshotQuery) throws(DatabaseError) -> SnapshotResponse {
        var progress = query.progress
        guard applied.index >= query.oldestView, applied.index != .none else {
            let newest = progress.newestView
            let isForked = applied.index < newest.index && applied.term > newest.term
            return SnapshotResponse(kind: isForked ? .cannotContinue : .behind, progress: progress)
        }
        if !progress.hasBegun {
            (progress.position, progress.newestView) = (applied.index, applied)
        }
        guard let written = try writtenBytes(since: progress) else {
            return SnapshotResponse(kind: .cannotContinue, progress: progress)
        }
        progress.newestView = applied
        let isDue =
            query.changes == .now || (query.changes == .ifMany && written > bounds.burstBytes)
        let sendsChanges =
            progress.position < applied.index
            && (isDue || progress.isSettling || progress.round != nil)
        var sent = Sent()
        if sendsChanges { try sendChanges(&progress, &sent) } else { try scan(&progress, &sent) }
        if !sendsChanges || progress.isSettling { progress.bytes += UInt64(sent.bytes) }
        if !sent.tombstones.isEmpty {
            let affected = KeyRangeSet(moving.ranges.filter(sent.tombstones.overlaps))
            progress.tombstones = progress.tombstones.union(affected)
                .coarsened(toFit: bounds.rangeBytes)
        }
        if progress.missing.isEmpty { progress.isSettling = true }
        let isLast = progress.missing.isEmpty && progress.position == applied.index
        return SnapshotResponse(
            kind: sendsChanges ? .changes : .scan, progress: progress,
            state: isLast ? view.state : nil)
    }

    // MARK: Records

    private struct Sent {
        var bytes = 0
        /// The range from the first tombstone that was sent to the last.
        var tombstones = KeyRange(start: [], end: [])
    }

    /// Appends the record to the sink and returns true. Returns false, and sends nothing, for a tombstone outside the
    /// moving shards.
    private func send(
        _ key: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer, _ sent: inout Sent
    ) -> Bool {
        if StoredRecord(value)?.isTombstone == true {
            guard moving.contains(key) else { return false }
            if sent.tombstones.isEmpty { sent.tombstones.start = Bytes(key) }
            sent.tombstones.end = Bytes(key) + [0]
        }
        sink.append(key: key, value: value)
        sent.bytes += value.count
        return true
    }

    /// Sends the next records of the missing ranges. Keys outside the view's shards are garbage, and are skipped.
    private func scan(_ progress: inout SnapshotPullProgress, _ sent: inout Sent)
        throws(DatabaseError)
    {
        let skipped = StorageLayout.storeByteCount
        for range in progress.missing.intersection(shards).ranges {
            var next: Bytes?
            let passed = try view.scan(range.inStore(view.store)) { storageKey, value in
                let key = UnsafeRawBufferPointer(rebasing: storageKey[skipped...])
                guard !sink.isFull else {
                    next = Bytes(key)
                    return false
                }
                sent.bytes += storageKey.count
                if !send(key, value, &sent) { sink.pass(bytes: key.count + value.count) }
                return true
            }
            if next == nil, let passed {
                next = Bytes(passed.dropFirst(skipped)) + [0]
                // The controller gives up on a copy whose size stands still.
                sent.bytes += passed.count
            }
            guard let next else { continue }
            let scanned = KeyRangeSet([KeyRange(start: [], end: next)])
            progress.missing = progress.missing.subtracting(scanned)
            return
        }
        progress.missing = KeyRangeSet()
    }

    /// Sends the current records of the keys that the journal lists as changed, so repeating them does no harm.
    private func sendChanges(
        _ progress: inout SnapshotPullProgress, _ sent: inout Sent
    ) throws(DatabaseError) {
        let (keys, ranges, through) = try collectRound(progress)
        if progress.round == nil, !ranges.isEmpty {
            progress.missing = progress.missing.union(KeyRangeSet(ranges))
                .coarsened(toFit: bounds.rangeBytes)
        }
        let (prefix, missing) = (StorageLayout.range(view.store).start, progress.missing)
        for key in keys where !key.withUnsafeBytes({ missing.contains($0) }) {
            guard !sink.isFull else {
                progress.round = SnapshotPullProgress.Round(through: through, nextKey: key)
                return
            }
            sent.bytes += prefix.count + key.count
            try view.get(prefix + key) { value in
                key.withUnsafeBytes { (key: UnsafeRawBufferPointer) -> Void in
                    if let value, send(key, value, &sent) { return }
                    sink.append(key: key, value: nil)
                }
            }
        }
        (progress.position, progress.round) = (through, nil)
    }

    // MARK: The journal

    /// Returns the changed keys, sorted, and the changed ranges that the journal lists for the rest of the current
    /// round of changes, or for a new round. `through` is the last log index that the round covers.
    private func collectRound(
        _ progress: SnapshotPullProgress
    ) throws(DatabaseError) -> (keys: [Bytes], ranges: [KeyRange], through: LogIndex) {
        var keys: Set<Bytes> = []
        var ranges: [KeyRange] = []
        var (reached, cost) = (progress.position, 0)
        let nextKey = progress.round?.nextKey ?? []
        try readJournal(from: reached.next()) { (header, reader) throws(DatabaseError) -> Bool in
            guard header.before.index <= reached else { return false }
            // Repeated and missing keys take time, though no memory.
            cost += reader.remaining / 8
            while !reader.isAtEnd {
                let (key, end) = try reader.readChange()
                if let end {
                    ranges.append(KeyRange(start: Bytes(key), end: end))
                    cost += key.count + end.count
                } else if nextKey.withUnsafeBytes({ compareBytes($0, key) <= 0 }),
                    !progress.missing.contains(key), keys.insert(Bytes(key)).inserted
                {
                    cost += key.count + 48
                }
            }
            reached = header.after.index
            if let round = progress.round { return reached < round.through }
            return cost < bounds.roundBytes
        }
        guard reached >= progress.round?.through ?? progress.position.next() else {
            throw DatabaseError(
                .unavailable,
                "cannot continue the snapshot transfer: the source's journal of concurrent "
                    + "writes has a gap after entry \(reached)"
            )
        }
        return (
            keys.sorted { compareBytes($0, $1) < 0 }, ranges, progress.round?.through ?? reached
        )
    }

    /// The bytes written since the target's position, or nil if this replica's journal cannot continue the transfer.
    private func writtenBytes(since progress: SnapshotPullProgress) throws(DatabaseError) -> UInt64?
    {
        let newest = progress.newestView
        if newest != applied, try header(at: newest.index)?.contains(newest) != true { return nil }
        guard progress.position < applied.index else { return 0 }
        guard let first = try header(at: progress.position.next()),
            first.before.index <= progress.position, let last = try header(at: applied.index)
        else { return nil }
        return last.written.upperBound &- first.written.lowerBound
    }

    /// Returns the header of the first batch that ends at or after `index`.
    private func header(at index: LogIndex) throws(DatabaseError) -> JournalHeader? {
        var found: JournalHeader?
        try readJournal(from: index) { (header, _) throws(DatabaseError) -> Bool in
            found = header
            return false
        }
        return found
    }

    private func readJournal(
        from index: LogIndex,
        _ body: (JournalHeader, inout ByteReader) throws(DatabaseError) -> Bool
    ) throws(DatabaseError) {
        var range = StorageLayout.journal(view.store)
        range.start = StorageLayout.journalKey(view.store, index)
        while true {
            var failure: DatabaseError?
            let passed = try view.scan(range) { _, value in
                do throws(DatabaseError) {
                    var reader = ByteReader(value)
                    let header = try JournalHeader(from: &reader)
                    return try body(header, &reader)
                } catch {
                    failure = error
                    return false
                }
            }
            if let failure { throw failure }
            guard let passed else { return }
            range.start = passed + [0]
        }
    }
}
