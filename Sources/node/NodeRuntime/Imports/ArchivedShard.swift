import BackupCore
import KVBase
import NodeCore
import ShardCore
import StorageAPI
import Synchronization
import ValueCore

/// Reads the records of one shard from a backup, at least one chunk ahead of the leader that logs them.
final class ArchivedShard: Sendable {
    /// Passes the next records, about `bytesMax` bytes of them, to `emit`. It emits none at the end.
    typealias Records = (_ bytesMax: Int, _ emit: (ChangeList.Change) -> Void) throws(DatabaseError)
        -> Void
    /// A function that opens a reader of the routed keys in a range, in order. `poll` throws once the records are no
    /// longer wanted.
    typealias Opening =
        @Sendable (KeyRange, _ poll: () throws(DatabaseError) -> Void) throws(DatabaseError) ->
        Records

    struct Chunk: Sendable {
        /// The cursor at which the chunk was requested.
        var from: Bytes = []
        var blocks: [RecordBlock] = []
        var summary = SliceSummary(end: .end)
        /// The routed key below which the chunk has all records; nil for the end of the shard.
        var to: Bytes?

        var lastKey: Bytes { blocks.last?.lastKey ?? from }

        var records: [ShardRecords.Record] {
            blocks.flatMap { block in
                guard let records = try? ShardBlocks.records(of: block) else {
                    preconditionFailure(
                        "internal error: a validated backup record cannot be decoded")
                }
                return records
            }
        }
    }

    private struct State {
        var next: Records?
        var ahead: [Chunk] = []
        /// The chunk that was returned last, kept because it is requested again if it could not be logged.
        var last: Chunk?
    }

    private let range: KeyRange
    /// The range of user keys to restore, which are compared without the routing prefix.
    private let keys: KeyRange
    private let prefix: Int
    /// Whether the shard is restored into a Raft group, whose records are checked against the value size limit. In a
    /// quorum table, the values of one key may together exceed that limit.
    private let isRaftGroup: Bool
    /// Whether to skip the records in `_keys` that reserve table names. In another cluster's backup, these records hold
    /// that cluster's table IDs.
    private let omitsClaims: Bool
    private let open: Opening
    private let state = Mutex(State())
    private let result = Mutex<Result<Chunk, DatabaseError>?>(nil)
    private let isGivenUp = Atomic(false)

    init(
        _ owned: OwnedShard, keys: KeyRange, isRaftGroup: Bool = true, omitsClaims: Bool = false,
        open: @escaping Opening
    ) {
        self.omitsClaims = omitsClaims
        self.isRaftGroup = isRaftGroup
        range = owned.shard.range
        self.keys = keys
        prefix = owned.partitioning.prefixByteCount
        self.open = open
    }

    /// Removes and returns the result of the last read, if there is one.
    func take() -> Result<Chunk, DatabaseError>? {
        result.withLock { result in
            defer { result = nil }
            return result
        }
    }

    /// Cancels the read. It may be called from another thread.
    func giveUp() { isGivenUp.store(true, ordering: .relaxed) }

    // MARK: On the reading thread

    /// Frees the reader's memory, which can take a while.
    func close() { state.withLock { $0 = State() } }

    func read(from cursor: Bytes, bytesMax: Int) {
        let outcome = Result { () throws(DatabaseError) in
            try state.withLock { (state) throws(DatabaseError) in
                try chunk(from: cursor, bytesMax: bytesMax, &state)
            }
        }
        result.withLock { $0 = outcome }
    }

    /// Buffers the chunks that will probably be requested next. An error is ignored here, and the next `read` tries
    /// again.
    func readAhead(bytesMax: Int) {
        state.withLock { state in try? fill(&state, bytesMax: bytesMax) }
    }

    private func chunk(
        from cursor: Bytes, bytesMax: Int, _ state: inout State
    ) throws(DatabaseError) -> Chunk {
        if let last = state.last, last.from == cursor { return last }
        if !goesOn(from: cursor, state.last) {
            state = State()
            state.next = try open(KeyRange(start: cursor, end: range.end), checkIsWanted)
        }
        try fill(&state, bytesMax: bytesMax)
        var chunk = state.ahead.isEmpty ? Chunk() : state.ahead.removeFirst()
        chunk.from = cursor
        chunk.to = state.ahead.first?.blocks.first?.firstKey
        chunk.summary.end = CopyPosition(after: chunk.lastKey, before: chunk.to)
        state.last = chunk
        return chunk
    }

    private func checkIsWanted() throws(DatabaseError) {
        guard !isGivenUp.load(ordering: .relaxed) else {
            throw DatabaseError(.unavailable, "the read from the backup was cancelled")
        }
    }

    /// Whether `cursor` continues the last chunk, so that the open reader can be used.
    private func goesOn(from cursor: Bytes, _ last: Chunk?) -> Bool {
        guard let last, let to = last.to else { return false }
        return compareBytes(last.lastKey, cursor) < 0
            && compareBytes(cursor, to) <= 0
    }

    /// Reads until two chunks are buffered, since the first key of the next chunk determines where a chunk ends. After
    /// a failure it discards all state, so that the next read opens the backup again.
    private func fill(_ state: inout State, bytesMax: Int) throws(DatabaseError) {
        do throws(DatabaseError) {
            while state.ahead.count < 2, let next = state.next {
                try checkIsWanted()
                guard let chunk = try pack(next, bytesMax: bytesMax) else {
                    state.next = nil
                    return
                }
                if !chunk.blocks.isEmpty { state.ahead.append(chunk) }
            }
        } catch {
            state = State()
            throw error
        }
    }

    /// Reads the next records, and packs those that are to be restored into a chunk. Returns nil at the end, and throws
    /// if a record is invalid.
    private func pack(_ next: @escaping Records, bytesMax: Int) throws(DatabaseError) -> Chunk? {
        var blocks: [RecordBlock] = []
        let writer = BlockWriter(bytesMax: .max) { blocks.append($0) }
        var summary = SliceSummary(end: .end)
        var value = ByteWriter()
        var isAtEnd = true
        var damaged: TableID?
        try next(bytesMax) { change in
            isAtEnd = false
            guard keys.contains(UnsafeRawBufferPointer(rebasing: change.key.dropFirst(prefix)))
            else { return }
            guard let body = validBody(of: change) else {
                damaged = change.table
                return
            }
            if omitsClaims, body[0] & StoredValue.kindBits == ValueKind.table.rawValue << 2 {
                return
            }
            value.removeAll()
            value.write(change.sequencer)
            value.writeRaw(body)
            value.bytes.withUnsafeBytes { writer.append(key: change.key, value: $0) }
            summary.count(change.key, valueBytes: value.count, isTombstone: false)
        }
        if let damaged {
            throw DatabaseError(
                .storageFailed, "the backup has an invalid record of table \(damaged)")
        }
        writer.flush()
        return isAtEnd ? nil : Chunk(blocks: blocks, summary: summary)
    }

    /// Returns the record's body, or nil if the record is invalid, a tombstone or too large. Logging an invalid record
    /// would stop every replica.
    private func validBody(of change: ChangeList.Change) -> UnsafeRawBufferPointer? {
        guard let body = change.record,
            StoredRecord(change.sequencer, body: body)?.isTombstone == false,
            change.key.count <= Limits.keyBytesMax + 2,
            !isRaftGroup || body.count <= 1 + contentBytesMax(of: body)
        else { return nil }
        return body
    }

    private func contentBytesMax(of body: UnsafeRawBufferPointer) -> Int {
        let isPage = StoredRecord(.zero, body: body)?.value.kind == .page
        return StoredValue.contentBytesMax(isLargePage: isPage)
    }
}
