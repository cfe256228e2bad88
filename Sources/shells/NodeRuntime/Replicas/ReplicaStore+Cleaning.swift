// Deleting what a store holds no more, a bounded piece at a time.

import KVBase
import NodeCore
import ShardCore
import StorageAPI

extension ReplicaStore {
    /// Ranges deleted in one go from an LSM tree.
    private static let garbageRanges = 256
    /// The engine's estimate for an empty range can include a block of each table file that spans it.
    private static let vacantBytesMax: UInt64 = 256 << 10

    /// Deletes a bounded piece of the garbage. Returns the ranges that are done with: their space can be
    /// given back.
    func collectGarbage() throws(DatabaseError) -> [KeyRange] {
        guard let first = garbage.first else { return [] }
        let freesNothing = garbage.count == 1 && isVacant(first)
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
        return freesNothing ? [] : done
    }

    /// A handover leaves such a range behind. Reclaiming it would rewrite the table files around it for no gain.
    private func isVacant(_ range: KeyRange) -> Bool {
        guard let bytes = engine.estimatedBytes(in: [range])?.first, bytes < Self.vacantBytesMax
        else { return false }
        var isEmpty = true
        do throws(DatabaseError) {
            let stop = try engine.scan(range, passing: ListMerge.deletedMax) { _, _ in
                isEmpty = false
                return false
            }
            return isEmpty && stop == nil
        } catch {
            // An unreadable range must still be deleted, and its files replaced.
            return false
        }
    }

    /// Deletes those of `keys` that are still tombstones of owned shards; the first sweep goes on from
    /// `next`, or is done when that is nil.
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
        // Where it stands is not worth a batch of its own.
        changes.changedSweeps = !keys.isEmpty || next == nil
        try commit()
    }
}

extension EngineReader {
    /// As much of the range as is deleted in one go from a B+ tree, whose checkpoint pays for each key.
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
