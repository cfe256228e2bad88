// Deletes a store's obsolete records and tombstones, a bounded piece at a time.

import KVBase
import NodeCore
import ShardCore
import StorageAPI

extension ReplicaStore {
    /// The most key ranges that one batch deletes from an LSM engine.
    private static let garbageRanges = 256

    /// Deletes a bounded part of the ranges in `garbage`. Returns those that are now completely deleted, whose disk
    /// space can be reclaimed.
    func collectGarbage() throws(DatabaseError) -> [KeyRange] {
        guard let first = garbage.first else { return [] }
        begin()
        var done: [KeyRange] = []
        if engineKind == .lsm {
            // A range costs one tombstone whatever it holds; but the state, which has the list of
            // them, is written each time, so several go at once.
            done = Array(garbage.prefix(Self.garbageRanges))
            for range in done { changes.batch.delete(range) }
        } else {
            let piece = try engine.firstPiece(of: first)
            changes.batch.delete(piece)
            if piece == first {
                done = [first]
            } else {
                changes.contents.garbage[0].start = piece.end ?? first.start
            }
        }
        if !done.isEmpty {
            changes.contents.garbage.removeFirst(done.count)
            changes.changedState = true
        }
        try commit()
        return done
    }

    /// Deletes those of `keys` that are still tombstones in owned shards. Then advances the start of `sweeps[0]`, the
    /// range being cleared of tombstones, to `next`, or removes that range if `next` is nil.
    func forgetTombstones(_ keys: [Bytes], next: Bytes?) throws(DatabaseError) {
        begin()
        let piece = KeyRange(start: sweeps[0].start, end: next ?? sweeps[0].end)
        if let next {
            changes.contents.sweeps[0].start = next
        } else {
            changes.contents.sweeps.removeFirst()
        }
        let owned = state.shards.elements.filter { $0.phase == .owned }
            .map { StorageLayout.range(id, $0.shard.table, $0.shard.range) }
            .filter { $0.overlaps(piece) }
        for key in keys {
            try key.withRawBytes { (key) throws(DatabaseError) in
                guard owned.contains(where: { $0.contains(key) }),
                    try version(of: key)?.isTombstone == true
                else { return }
                changes.batch.delete(key: key)
            }
        }
        // Progress alone is not worth a write.
        changes.changedSweeps = !keys.isEmpty || next == nil
        try commit()
    }
}

extension EngineReader {
    /// The prefix of `range` with at most 5,000 keys, to delete in one batch: a B+ tree's checkpoint pays for each key.
    func firstPiece(of range: KeyRange) throws(DatabaseError) -> KeyRange {
        var count = 0
        var piece = range
        try scan(range) { key, _ in
            count += 1
            if count > 5_000 {
                piece.end = Bytes(key)
                return false
            }
            return true
        }
        return piece
    }
}
