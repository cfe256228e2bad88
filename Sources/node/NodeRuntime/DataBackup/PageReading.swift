import BackupCore
import DataBackup
import KVBase
import NodeCore
import ShardCore
import StorageAPI
import Synchronization

/// Reads a key range, as of one log entry, into a page of the base backup, in steps of limited size. The engine view is
/// released with the last reference, which may be on the scanner's thread.
final class PageReading: Sendable {
    enum Progress: Sendable {
        /// The page is incomplete, and the last call of `readSlice` read this many bytes.
        case underWay(UInt64)
        case done(object: Bytes, StoredPage)
        /// The disk returned an error.
        case failed(DatabaseError)
        /// The records were read, but could not be encoded as an object.
        case unwritten(DatabaseError)
    }

    private struct State {
        var writer: PageWriter
        /// The storage key at which reading continues.
        var next: Bytes
        /// The routed key of the last record that was read.
        var last: Bytes = []
        /// The bytes of the records added to the page so far.
        var bytes = 0
        var lastSliceBytes = 0
        var progress = Progress.underWay(0)
    }

    static let bytesMax = 32 << 20

    private let range: KeyRange
    /// Whether the page belongs to a quorum replica's stream, which includes tombstones and sequencers.
    private let isOfStream: Bool
    private let end: Bytes?
    private let bytesMax: Int
    private let view: any EngineSnapshot
    private let state: Mutex<State>

    /// Takes an engine view from which to read the range `due`. `mark` is the highest sequencer that `store` has
    /// applied, and `time` is in milliseconds since 1970. After `bytesMax` bytes of records, the rest of the range is
    /// left for another page.
    init(
        _ due: DuePage, from store: ReplicaStore, mark: Sequencer, into archive: DataArchive,
        at time: UInt64, bytesMax: Int = PageReading.bytesMax
    ) throws(DatabaseError) {
        range = due.range
        self.bytesMax = bytesMax
        let shard = due.owned.shard
        isOfStream = due.group.isStream
        let stored =
            isOfStream
            ? StorageLayout.range(store.id, ofStream: range)
            : StorageLayout.range(store.id, shard.table, range)
        end = stored.end
        let held = store.ranges?[shard.id]
        let header = PageHeader(
            table: shard.table, partitioning: due.owned.partitioning, range: range,
            group: due.group, position: store.state.applied, floor: mark, records: 0, digest: 0,
            ownership: held?.ownership)
        var writer = PageWriter(header, for: archive, now: time)
        if let floor = held?.floorChange(at: mark), range.contains(floor.key) {
            try writer.add(floor)
        }
        state = Mutex(State(writer: writer, next: stored.start))
        view = try store.engine.snapshot()
    }

    var progress: Progress { state.withLock { $0.progress } }

    /// The bytes that the last call of `readSlice` read, even if it failed.
    var lastSliceBytes: Int { state.withLock { $0.lastSliceBytes } }

    /// Reads about `sliceBytes` bytes of records into the page, and updates `progress`. Call it on the scanner's
    /// thread.
    func readSlice(bytesMax sliceBytes: Int) {
        state.withLock { state in
            do throws(DatabaseError) {
                try readSlice(sliceBytes, &state)
            } catch {
                state.progress = .failed(error)
            }
        }
    }

    /// Sets `key` to the form in which the page stores `storageKey`.
    private func take(_ storageKey: UnsafeRawBufferPointer, as key: inout Bytes) {
        key.removeAll(keepingCapacity: true)
        if isOfStream {
            key += StreamKey.ofRecord(UnsafeRawBufferPointer(rebasing: storageKey[4...]))
        } else {
            key.append(
                contentsOf: UnsafeRawBufferPointer(
                    rebasing: storageKey[StorageLayout.keyPrefixByteCount...]))
        }
    }

    private func readSlice(_ sliceBytes: Int, _ state: inout State) throws(DatabaseError) {
        var read = 0
        defer { state.lastSliceBytes = read }
        var next: Bytes?
        var failure: DatabaseError?
        var writeFailure: DatabaseError?
        try view.scan(KeyRange(start: state.next, end: end)) { key, value in
            guard read < sliceBytes, state.bytes < bytesMax else {
                next = Bytes(key)
                return false
            }
            guard let record = StoredRecord(value) else {
                failure = DatabaseError(
                    .storageFailed, "a record read for the base backup is damaged")
                return false
            }
            take(key, as: &state.last)
            read += key.count + value.count
            guard isOfStream || !record.isTombstone else { return true }
            state.bytes += key.count + value.count
            do throws(DatabaseError) {
                if isOfStream {
                    let key = state.last
                    try key.withRawBytes { (key) throws(DatabaseError) in
                        try state.writer.add(key, record.sequencer, value)
                    }
                } else {
                    try state.writer.add(
                        UnsafeRawBufferPointer(rebasing: key[StorageLayout.keyPrefixByteCount...]),
                        record.sequencer, record.body)
                }
            } catch {
                writeFailure = error
            }
            return writeFailure == nil
        }
        if let failure { throw failure }
        if let writeFailure {
            state.progress = .unwritten(writeFailure)
            return
        }
        if let next, state.bytes < bytesMax {
            state.next = next
            state.progress = .underWay(UInt64(read))
            return
        }
        let end = next.map { (next) -> Bytes in
            var first: Bytes = []
            next.withUnsafeBytes { take($0, as: &first) }
            return RoutedCut.key(between: state.last, first, .range)
        }
        do throws(DatabaseError) {
            let (object, page) = try state.writer.finish(end: end ?? range.end)
            state.progress = .done(object: object, page)
        } catch {
            state.progress = .unwritten(error)
        }
    }
}
