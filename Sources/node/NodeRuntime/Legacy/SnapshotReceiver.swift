// The follower's side of a snapshot: fills a new store and switches to it in one batch.
//
// Only for clusters at format version 5 and below. Later ones pull their snapshots: see `SnapshotTransfers`.

import KVBase
import NodeCore
import ReplicationCore
import StorageAPI

/// Writes one pushed snapshot to a new store. The replica's own store is untouched until the replica switches to the
/// new one, so a crash leaves garbage in an unused store, never a half-filled replica.
final class SnapshotReceiver {
    /// An incoming snapshot is dropped after its sender has been silent for this long.
    static let patience = Nanoseconds.seconds(10)

    let snapshot: UInt64
    let sender: ReplicaID
    private(set) var next: UInt32 = 0
    /// The contents of the store that is being filled.
    private(set) var contents: StoreContents
    private(set) var isWhole = false
    /// Whether all chunks have arrived and the engine is being made durable, during which nothing may be applied.
    var isInstalling = false
    /// The received chunks that are not written to the engine yet, in sequence order from `next`.
    private var waiting: [SnapshotChunk] = []
    var heardAt = Instant.origin

    init(first chunk: SnapshotChunk, store: StoreID) throws(DatabaseError) {
        snapshot = chunk.snapshot
        sender = chunk.from
        contents = StoreContents(id: store, state: try Self.state(of: chunk))
    }

    var store: StoreID { contents.id }
    /// The snapshot's log position. The last chunk may bring a later one.
    var position: LogPosition { contents.state.applied }

    var hasWaiting: Bool { !waiting.isEmpty }

    /// Queues the chunk if it is next in sequence and there is room. The sender repeats the others.
    func add(_ chunk: SnapshotChunk) {
        guard Int(chunk.sequence) == Int(next) + waiting.count, !isWhole,
            waiting.count < SnapshotSender.window
        else { return }
        waiting.append(chunk)
    }

    /// Writes the next queued piece to the new store, and returns it. Returns nil if no chunk is queued, the snapshot
    /// is complete, or the engine is stalled.
    func write(into replica: ReplicaStore) throws(DatabaseError) -> SnapshotPiece? {
        guard hasWaiting, !isWhole, !replica.engine.isStalled else { return nil }
        let chunk = waiting.removeFirst()
        // If this chunk fails, drop the later ones too: the sender repeats them all.
        defer { if next == chunk.sequence { waiting = [] } }
        let piece = chunk.piece
        if next > 0, !piece.state.isEmpty { contents.state = try Self.state(of: chunk) }
        try replica.fill(store, with: piece, isFirst: next == 0)
        contents.garbage += piece.garbage.map { $0.keys(in: store) }
        contents.sweeps += piece.sweeps.map { $0.keys(in: store) }
        next += 1
        isWhole = piece.isLast
        return piece
    }

    private static func state(of chunk: SnapshotChunk) throws(DatabaseError) -> GroupState {
        try ByteReader.decode(chunk.piece.state) { (reader) throws(DatabaseError) in
            try GroupState(from: &reader, applied: chunk.position, floor: chunk.floor)
        }
    }
}

extension ReplicaStore {
    /// Writes a snapshot piece to the unused store `id`. The store is emptied before the first piece, since a transfer
    /// in an earlier process may have left records.
    func fill(_ id: StoreID, with piece: SnapshotPiece, isFirst: Bool) throws(DatabaseError) {
        var batch = EngineBatch()
        let all = StorageLayout.range(id)
        if isFirst { batch.delete(all) }
        for range in piece.cleared { batch.delete(range.keys(in: id)) }
        for key in piece.deleted { batch.delete(all.start + key) }
        for record in piece.records { batch.put(all.start + record.key, record.value) }
        try engine.apply(batch)
    }
}
