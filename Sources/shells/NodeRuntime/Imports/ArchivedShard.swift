// The records of a restored shard, read from a backup on a thread that may wait for it.

import BackupCore
import KVBase
import NodeCore
import ShardCore
import Synchronization
import ValueCore

/// Reads ahead of whoever logs the records, by one chunk at least.
final class ArchivedShard: Sendable {
    /// Gives the next records, about so many bytes of them; none at the end.
    typealias Records = (_ bytesMax: Int) throws(DatabaseError) -> [RecordChange]
    /// Of the routed keys in a range, in order.
    typealias Opening = @Sendable (KeyRange) throws(DatabaseError) -> Records

    struct Chunk: Sendable {
        /// The cursor that it was asked for.
        var from: Bytes
        var records: [ShardRecords.Record]
        /// As in `ShardRecords`.
        var to: Bytes?
    }

    private struct State {
        var next: Records?
        var ahead: [[ShardRecords.Record]] = []
        /// Asked for again when it could not be logged.
        var last: Chunk?
    }

    private let range: KeyRange
    /// Of the user's, behind so many bytes of the routed ones.
    private let keys: KeyRange
    private let prefix: Int
    /// The values that a table without a leader keeps of a key may be more than one can be.
    private let isLed: Bool
    private let open: Opening
    private let state = Mutex(State())
    private let result = Mutex<Result<Chunk, DatabaseError>?>(nil)
    private let isGivenUp = Atomic(false)

    init(_ owned: OwnedShard, keys: KeyRange, isLed: Bool = true, open: @escaping Opening) {
        self.isLed = isLed
        range = owned.shard.range
        self.keys = keys
        prefix = owned.partitioning.prefixByteCount
        self.open = open
    }

    /// What was read; once.
    func take() -> Result<Chunk, DatabaseError>? {
        result.withLock { result in
            defer { result = nil }
            return result
        }
    }

    /// From another thread: nobody wants more of it.
    func giveUp() { isGivenUp.store(true, ordering: .relaxed) }

    // MARK: On the reading thread

    /// What the reader has in memory takes a while to be given back.
    func close() { state.withLock { $0 = State() } }

    func read(from cursor: Bytes, bytesMax: Int) {
        let outcome = Result { () throws(DatabaseError) in
            try state.withLock { (state) throws(DatabaseError) in
                try chunk(from: cursor, bytesMax: bytesMax, &state)
            }
        }
        result.withLock { $0 = outcome }
    }

    /// What is asked for next is there then, as a rule. An error shows when it is.
    func readAhead(bytesMax: Int) {
        state.withLock { state in try? fill(&state, bytesMax: bytesMax) }
    }

    private func chunk(
        from cursor: Bytes, bytesMax: Int, _ state: inout State
    ) throws(DatabaseError) -> Chunk {
        if let last = state.last, last.from == cursor { return last }
        if !goesOn(from: cursor, state.last) {
            state = State()
            state.next = try open(KeyRange(start: cursor, end: range.end))
        }
        try fill(&state, bytesMax: bytesMax)
        let records = state.ahead.isEmpty ? [] : state.ahead.removeFirst()
        let chunk = Chunk(from: cursor, records: records, to: state.ahead.first?.first?.routedKey)
        state.last = chunk
        return chunk
    }

    /// The cursor lies behind the last chunk, and not behind what comes next.
    private func goesOn(from cursor: Bytes, _ last: Chunk?) -> Bool {
        guard let last, let to = last.to else { return false }
        return compareBytes(last.records.last?.routedKey ?? last.from, cursor) < 0
            && compareBytes(cursor, to) <= 0
    }

    /// Two chunks: where one ends is known by the next. After a failure everything is opened anew.
    private func fill(_ state: inout State, bytesMax: Int) throws(DatabaseError) {
        do throws(DatabaseError) {
            while state.ahead.count < 2, let next = state.next {
                guard !isGivenUp.load(ordering: .relaxed) else {
                    throw DatabaseError(.unavailable, "nobody wants the records any more")
                }
                let changes = try next(bytesMax)
                guard !changes.isEmpty else {
                    state.next = nil
                    return
                }
                var records: [ShardRecords.Record] = []
                for change in changes where isWanted(change.key) {
                    records.append(try record(change))
                }
                if !records.isEmpty { state.ahead.append(records) }
            }
        } catch {
            state = State()
            throw error
        }
    }

    private func isWanted(_ routedKey: Bytes) -> Bool {
        keys == .all
            || routedKey.withUnsafeBytes {
                keys.contains(UnsafeRawBufferPointer(rebasing: $0.dropFirst(prefix)))
            }
    }

    /// Replicas stop at a record in their log that none can be, so it does not get there.
    private func record(
        _ change: RecordChange
    ) throws(DatabaseError) -> ShardRecords.Record {
        let body = change.record ?? []
        let isSound = body.withUnsafeBytes { bytes in
            StoredRecord(change.sequencer, body: bytes)?.isTombstone == false
        }
        guard isSound, change.key.count <= Limits.keyBytesMax + 2,
            !isLed || body.count <= 1 + Limits.valueBytesMax + StoredValue.overheadMax
        else {
            throw DatabaseError(
                .storageFailed, "the backup has a record of table \(change.table) that is none")
        }
        return ShardRecords.Record(
            routedKey: change.key, sequencer: change.sequencer, body: body)
    }
}
