import KVBase
import NodeCore
import ReplicationCore
import ShardCore
import StorageAPI

/// Records which keys a store's batches change, while another replica pulls a snapshot. Each journal record is written
/// in the batch that it describes, so every view and recovered engine has a gapless journal up to its applied position.
///
/// It lists only what the log changes. Garbage collection and sweeps differ between replicas, and are left out.
final class ChangeJournal {
    private let store: StoreID
    private let engine: any StorageEngine
    /// The total size of all batches recorded in this journal, including their values (`JournalHeader.written`).
    private var writtenBytes: UInt64 = 0
    private var trimmedBefore = LogIndex.none
    /// The bytes of the records that this process has added since the last trim.
    private(set) var untrimmedBytes: UInt64 = 0

    init(starting store: StoreID, in engine: any StorageEngine) throws(DatabaseError) {
        self.store = store
        self.engine = engine
        var batch = EngineBatch()
        batch.put(StorageLayout.journal(store).start, [])
        try engine.apply(batch)
    }

    /// Reopens the store's journal after a restart at the applied index `applied`. Nil if the store has none.
    init?(
        recovering store: StoreID, at applied: LogIndex, in engine: any StorageEngine
    ) throws(DatabaseError) {
        self.store = store
        self.engine = engine
        guard try engine.value(of: StorageLayout.journal(store).start) != nil else { return nil }
        guard let last = try engine.value(of: StorageLayout.journalKey(store, applied)) else {
            return
        }
        writtenBytes = try last.withRawBytes { (bytes) throws(DatabaseError) -> UInt64 in
            var reader = ByteReader(bytes)
            return try JournalHeader(from: &reader).written.upperBound
        }
    }

    /// Adds to `changes` a journal record of the keys that it changes. `before` is the applied position before the
    /// batch. Precondition: so far the batch changes only records of tables.
    func append(to changes: EngineChanges, after before: LogPosition) {
        let after = changes.contents.state.applied
        let written = writtenBytes..<writtenBytes + UInt64(changes.batch.byteCount)
        var record = ByteWriter(reserving: 64 + 32 * changes.batch.count)
        JournalHeader(
            before: before, after: after, changesState: changes.changedState, written: written
        ).encode(into: &record)
        for range in changes.ingested { record.write(changedRange: range) }
        for applied in changes.commands {
            // What was copied so far may have come from another replica than the reference.
            if case .resync = applied.command {
                record.write(changedRange: StorageLayout.records(store))
            }
            var affected = applied.effect.garbage
            // Records that were ingested ahead of the copy's cursor take effect with `adopt`.
            if case .shard(.adopt) = applied.command { affected = applied.effect.restored }
            guard let shard = affected?.shard else { continue }
            record.write(changedRange: StorageLayout.range(store, shard.table, shard.range))
        }
        changes.batch.forEachOperation { operation in
            switch operation {
            case .put(let key, _), .delete(let key): record.write(changedKey: key)
            case .deleteRange(let from, let to):
                record.write(changedRange: KeyRange(start: Bytes(from), end: Bytes(to)))
            }
        }
        changes.batch.put(StorageLayout.journalKey(store, after.index), record.bytes)
        writtenBytes = written.upperBound
        untrimmedBytes += UInt64(record.count)
    }

    /// Deletes the journal records of batches that end before `index`, which must already be applied.
    func trim(before index: LogIndex) throws(DatabaseError) {
        guard index > trimmedBefore else { return }
        try delete(
            KeyRange(
                start: StorageLayout.journalKey(store, trimmedBefore),
                end: StorageLayout.journalKey(store, index)))
        (trimmedBefore, untrimmedBytes) = (index, 0)
    }

    func deleteAll() throws(DatabaseError) { try delete(StorageLayout.journal(store)) }

    private func delete(_ range: KeyRange) throws(DatabaseError) {
        var batch = EngineBatch()
        batch.delete(range)
        try engine.apply(batch)
    }
}
