import BackupCore
import KVBase
import NodeCore
import ReplicationCore
import ShardCore
import StorageAPI
import ValueCore

/// The engine batch under construction, and its effects on a store. An event loop has one, which it lends to one store
/// at a time, from `ReplicaStore.begin` to `commit`.
final class EngineChanges {
    /// How one operation ended, for its response once the batch is in the engine.
    struct Outcome {
        var waiter: Waiter
        var error: DatabaseError?
        var found: Bool
        var sequencer: Sequencer
        /// The response of an update or a transaction.
        var response: Bytes
        /// When the operation's log entry was proposed.
        var proposed: Instant
        /// The request number, if a former leader logged the write. Its router may then ask this replica for the
        /// outcome.
        var inherited: RequestNumber?
        var previous: SettledWrites.PreviousRecord?
    }

    /// A command that took effect.
    struct Applied {
        var command: LogCommand
        var effect: CommandEffect
        /// Whether shards were added, removed, split or merged.
        var changedCount: Bool
    }

    /// A large commit that was finished, aborted or refused.
    struct EndedCommit {
        var id: UInt64
        /// The program's result, without a waiter. It is nil if the commit took no effect.
        var result: Outcome?
        /// The keys of the parts that an abort has deleted, if there were any.
        var deletedParts: KeyRange?
    }

    /// A record that was written or deleted for a client.
    struct RecordedChange {
        /// The record's position in `batch`.
        var index: Int
        var sequencer: Sequencer
    }

    /// A reused buffer with the storage key of the record that is being processed.
    let key = StorageKey()
    var batch = EngineBatch()
    /// The state that the store will have once the batch is written.
    @exclusivity(unchecked) var contents = StoreContents(
        id: StoreID(0), state: GroupState(membership: .empty))
    /// Whether the batch changes the store's garbage list or the group's state, apart from import cursors and the
    /// progress of large commits, which `movedCursor` covers.
    var changedState = false
    var movedCursor = false
    var changedSweeps = false
    /// Storage ranges whose records were ingested outside any batch, and which a cursor has now passed.
    var ingested: [KeyRange] = []
    /// Whether the batch adds the store to the engine's catalog.
    var entersCatalog = false
    /// The handover marks to write, which stay out of the change journal. A nil value deletes one.
    var marks: [(key: Bytes, value: Bytes?)] = []
    /// A handover's swap of a key range between two stores. It takes effect after the batch, which must end here.
    @exclusivity(unchecked) var exchange: RemappedEngine.Exchange?

    /// When the entry that is being applied was proposed, or `.origin` if this replica did not propose it.
    @exclusivity(unchecked) var proposed = Instant.origin
    @exclusivity(unchecked) var outcomes: [Outcome] = []
    /// The bytes that writes in `outcomes` have rewritten beyond their own size, such as by appending to a large
    /// string. Quotas are charged for them.
    @exclusivity(unchecked) var rewrites: [(waiter: Waiter, table: TableID, bytes: Int)] = []
    /// The total bytes of the previous records kept in `outcomes`.
    var previousBytes = 0
    /// The request numbers of the batch's writes that have a final outcome: they took effect, or their condition did
    /// not hold.
    @exclusivity(unchecked) var settled: [RequestNumber] = []
    var commands: [Applied] = []
    @exclusivity(unchecked) var endedCommits: [EndedCommit] = []
    /// The pieces of replies that large commits have applied.
    @exclusivity(unchecked) var replyPieces: [(id: UInt64, index: UInt32, content: Bytes)] = []
    /// Whether a command asks for the digest of a shard as this batch leaves it.
    @exclusivity(unchecked) var asksForDigest = false

    /// Whether changes are recorded, for the data backup or an observer.
    @exclusivity(unchecked) var recordsChanges = false
    /// The recorded changes, in order. Records that are copied from another group do not count.
    private(set) var recorded: [RecordedChange] = []
    /// The records of the agreed floors that the batch has raised in quorum shards, in order. Empty unless
    /// `recordsChanges`.
    var recordedFloors: [RecordChange] = []
    /// If set, the sequencer that `recorded` uses in place of each record's own. It is set where records do not get the
    /// log operation's sequencer: in a quorum replica, and when an inline hash is converted to a table.
    var stepSequencer: Sequencer?
    /// The batch's events on whole key ranges, such as changes of ownership and flushes, for the data backup. Empty
    /// unless `recordsChanges`.
    var events: [RangeEvent] = []
    /// Whether the batch has a command, even a refused one, that adds, removes or flushes a shard
    /// (`LogCommand.endsSpan`), or writes records of a large commit.
    var endsSpan = false
    /// The highest sequencer of the log entries in the batch.
    var mark = Sequencer.zero

    /// The records prefetched for a large transaction, while that is applied as the first entry of its batch.
    @exclusivity(unchecked) var fetched: FetchedRecords?
    /// The total size of the stored values that the batch's operations have read, in bytes.
    @exclusivity(unchecked) private var readBytes = 0
    @exclusivity(unchecked) private var touched = TouchedKeys()
    /// Ranges that the batch deletes before it writes to them.
    private var cleared: [KeyRange] = []

    func begin(_ contents: StoreContents) {
        self.contents = contents
        batch.removeAll()
        touched.removeAll()
        cleared.removeAll()
        outcomes.removeAll(keepingCapacity: true)
        settled.removeAll(keepingCapacity: true)
        rewrites.removeAll(keepingCapacity: true)
        previousBytes = 0
        commands.removeAll()
        if !endedCommits.isEmpty { endedCommits = [] }
        if !replyPieces.isEmpty { replyPieces = [] }
        ingested.removeAll()
        (changedState, movedCursor, changedSweeps) = (false, false, false)
        (entersCatalog, asksForDigest, endsSpan) = (false, false, false)
        (recordsChanges, exchange) = (false, nil)
        marks.removeAll()
        recorded.removeAll(keepingCapacity: true)
        recordedFloors.removeAll()
        stepSequencer = nil
        events.removeAll()
        mark = .zero
        readBytes = 0
    }

    /// The bytes that the batch has read and written. All replicas count the same for an entry if they read the same records.
    var workBytes: Int { readBytes + batch.byteCount }

    /// Runs `body` atomically, and returns its result. If `body` returns an error, its changes to records are undone.
    func together(
        _ body: () throws(DatabaseError) -> DatabaseError?
    ) throws(DatabaseError) -> DatabaseError? {
        let (count, byteCount, notedCount) = (batch.count, batch.byteCount, recorded.count)
        let rewriteCount = rewrites.count
        touched.mark()
        let error = try body()
        if error == nil {
            touched.keep()
        } else {
            touched.rollBack()
            batch.cut(toCount: count, byteCount: byteCount)
            recorded.removeLast(recorded.count - notedCount)
            rewrites.removeLast(rewrites.count - rewriteCount)
        }
        return error
    }

    /// Runs `body` with `recordsChanges` off, for writes that the backup does not need, such as copied records, which
    /// were backed up where they were first written.
    func importing(_ body: () -> Void) {
        let notesBefore = recordsChanges
        recordsChanges = false
        body()
        recordsChanges = notesBefore
    }

    private func recordChange(_ sequencer: Sequencer, at index: Int) {
        guard recordsChanges else { return }
        recorded.append(RecordedChange(index: index, sequencer: stepSequencer ?? sequencer))
    }

    /// Adds to `rewrites` the bytes that a write has rewritten beyond its own size, if any. Does nothing unless this
    /// replica responds to the write (`waiter` is set).
    func countRewrite(
        _ decision: WriteDecision, by operation: ClientOperation, in owned: OwnedShard,
        for waiter: Waiter?
    ) {
        guard let waiter else { return }
        let bytes = decision.rewrittenBytes(by: operation)
        if bytes > 0 { rewrites.append((waiter, owned.shard.table, bytes)) }
    }

    // MARK: Records

    /// Adds a record to the batch. Its header and value are assembled in the batch's buffer, without an intermediate
    /// copy.
    func put(
        _ key: UnsafeRawBufferPointer, hash: UInt64, _ sequencer: Sequencer,
        _ value: UnsafeRawBufferPointer, flags: UInt8 = 0
    ) {
        let index = batch.byteCount
        var header: (UInt64, UInt32, UInt32, UInt8) = (
            sequencer.time.littleEndian, sequencer.counter.littleEndian,
            sequencer.node.rawValue.littleEndian, flags
        )
        withUnsafeBytes(of: &header) { bytes in
            let head = UnsafeRawBufferPointer(
                rebasing: bytes[..<StorageLayout.recordHeaderByteCount])
            batch.put(key: key, header: head, value: value)
        }
        touched.record(key, hash: hash, .put(at: index))
        recordChange(sequencer, at: index)
    }

    /// Adds a record whose value may have a deadline.
    func put(
        _ key: UnsafeRawBufferPointer, hash: UInt64, _ sequencer: Sequencer, _ value: StoredValue
    ) {
        let index = batch.byteCount
        var head = value
        head.content = UnsafeRawBufferPointer(start: nil, count: 0)
        var header = ByteWriter(reserving: StorageLayout.recordHeaderByteCount + 8)
        header.write(sequencer)
        header.write(head.flags)
        head.write(into: &header)
        header.bytes.withUnsafeBytes { batch.put(key: key, header: $0, value: value.content) }
        touched.record(key, hash: hash, .put(at: index))
        recordChange(sequencer, at: index)
    }

    func put(
        _ key: UnsafeRawBufferPointer, hash: UInt64, _ sequencer: Sequencer, _ value: NewValue
    ) {
        value.content.withUnsafeBytes {
            let stored = StoredValue(kind: value.kind, deadline: value.deadline, content: $0)
            put(key, hash: hash, sequencer, stored)
        }
    }

    func remove(_ key: UnsafeRawBufferPointer, hash: UInt64, _ sequencer: Sequencer) {
        recordChange(sequencer, at: batch.byteCount)
        batch.delete(key: key)
        touched.record(key, hash: hash, .deleted)
    }

    /// Adds the deletion of `range` to the batch. It covers the engine's records, and those that the batch has written
    /// so far.
    func clear(_ range: KeyRange) {
        batch.delete(range)
        touched.recordDeletion(of: range)
        cleared.append(range)
    }

    /// Calls `body` with the key's record, including the batch's changes so far, or with nil if there is none. Throws
    /// if the record is damaged.
    func withRecord<R>(
        of key: UnsafeRawBufferPointer, hash: UInt64, in engine: any StorageEngine,
        _ body: (StoredRecord?) -> R
    ) throws(DatabaseError) -> R {
        func read(_ bytes: UnsafeRawBufferPointer?) -> R? {
            guard let bytes else { return body(nil) }
            guard let record = StoredRecord(bytes) else { return nil }
            // Count only the content, since a tombstone may exist here and on no other replica.
            readBytes += record.value.content.count
            return body(record)
        }
        let result: R?
        switch touched.effect(on: key, hash: hash) {
        case .put(let index): result = batch.withValue(ofPutAt: index) { read($0) }
        case .deleted: result = body(nil)
        // What the batch clears is still in the engine.
        case nil where cleared.contains(where: { $0.contains(key) }): result = body(nil)
        case nil:
            let finding = fetched?.finding(of: key, hash: hash)
            if let finding, finding.version == nil { return body(nil) }
            if let record = finding?.record {
                result = record.withUnsafeBytes { read($0) }
            } else {
                result = try engine.get(key) { read($0) }
            }
        }
        guard let result else { throw DatabaseError(.malformed, "a record is damaged") }
        return result
    }
}

extension EngineBatch {
    mutating func put(_ key: Bytes, _ value: Bytes) {
        key.withUnsafeBytes { key in value.withUnsafeBytes { put(key: key, value: $0) } }
    }

    mutating func delete(_ key: Bytes) { key.withUnsafeBytes { delete(key: $0) } }

    /// Deletes a range of a store, which must have an end.
    mutating func delete(_ range: KeyRange) {
        range.start.withUnsafeBytes { from in
            (range.end ?? []).withUnsafeBytes { to in deleteRange(from: from, to: to) }
        }
    }
}
