// What a handover reads and writes in the stores of its two groups on one disk.

import KVBase
import NodeCore
import ShardCore
import StorageAPI

extension ReplicaStore {
    /// Returns the epoch at which this store fenced the shard, if it has had all the shard's records since; nil if it
    /// may lack some. A fence that came with a snapshot does not count, because the snapshot's source may have given
    /// the records away.
    func frozenEpoch(of shard: ShardID) throws(DatabaseError) -> Epoch? {
        try epoch(at: StorageLayout.frozenKey(id, shard))
    }

    /// Whether another store has taken the records of this fenced shard.
    func hasGivenAway(_ held: OwnedShard) throws(DatabaseError) -> Bool {
        guard held.isFenced else { return false }
        return try epoch(at: StorageLayout.givenKey(id, held.shard.id)) == held.shard.epoch
    }

    /// Throws if the command would make this store serve a range whose records it has given away. That happens only
    /// if an unsafe quorum recovery of the target has lost the takeover.
    func checkNotGivenAway(_ command: LogCommand) throws(DatabaseError) {
        for held in changes.contents.state.shards(unfencedBy: command) where try hasGivenAway(held)
        {
            throw DatabaseError(
                .refused,
                "it has handed the records of shard \(held.shard.id) over to another group")
        }
    }

    /// Makes the batch mark a newly fenced shard as ready for a handover, or unmark a fenced shard that has changed.
    func updateFrozenMark(from before: OwnedShard?, to after: OwnedShard?) {
        guard let before, before != after else { return }
        if before.phase == .owned, let after, after.isFenced {
            markFrozen(after.shard)
        } else if before.isFenced {
            changes.marks.append((StorageLayout.frozenKey(id, before.shard.id), nil))
            changes.marks.append((StorageLayout.givenKey(id, before.shard.id), nil))
        }
    }

    /// Makes the batch end by exchanging the shard's key range with `source`, so that this store gets the records of
    /// the shard that it has just taken over. The range is empty in this store before the exchange, and so it is empty
    /// in `source` afterwards.
    func takeRecords(of owned: OwnedShard, from source: ReplicaStore) {
        let range = range(of: owned).withoutStore
        changes.exchange = RemappedEngine.Exchange(range: range, stores: (id, source.id))
        changes.marks.append((StorageLayout.frozenKey(source.id, owned.shard.id), nil))
        if let held = source.state.shards[owned.shard.id], held.isFenced,
            held.shard.range == owned.shard.range
        {
            mark(StorageLayout.givenKey(source.id, held.shard.id), with: held.shard.epoch)
        }
        var retained = source.retained
        if !retained.remove(owned.shard).isEmpty { giver = (source, retained) }
        if source.sweeps.contains(where: range.inStore(source.id).overlaps) {
            changes.contents.sweeps.append(range.inStore(id))
        }
    }

    /// Makes the batch record that the store has all records of this fenced shard.
    func markFrozen(_ shard: Shard) {
        mark(StorageLayout.frozenKey(changes.contents.id, shard.id), with: shard.epoch)
    }

    /// Applies the release of a shard without scheduling its range for garbage collection. Either its records are
    /// retained, or they were handed over, and collecting the empty range would rewrite the table files around it.
    func applyReleaseInPlace(_ command: LogCommand, _ sequencer: Sequencer, _ waiter: Waiter?) {
        let garbage = changes.contents.garbage
        apply(command, sequencer, waiter)
        changes.contents.garbage = garbage
    }

    // MARK: Retained ranges

    /// Returns the ranges of which this store has all records, and for which a snapshot with `next` has no shard.
    func ranges(missingFrom next: GroupState) throws(DatabaseError) -> RetainedRanges {
        var missing = retained
        for held in state.shards.elements where !held.isLocked {
            let frozenAt = try frozenEpoch(of: held.shard.id)
            if held.phase == .owned || frozenAt == held.shard.epoch { missing.insert(held) }
        }
        for held in next.shards.elements { missing.remove(held.shard) }
        return missing
    }

    /// Makes the batch delete what is left in the range of `gained`, which the group gains by `command`. An adoption
    /// after an unsafe quorum recovery keeps retained records instead. Other replicas may lack those, so the group must
    /// then resync.
    func prepareRange(of gained: OwnedShard, for command: LogCommand) {
        let found = changes.contents.retained.remove(gained.shard)
        guard case .shard(.adopt) = command, !found.isEmpty else { return clear(range(of: gained)) }
        changes.contents.isSuspect = true
        sizes.invalidate(range(of: gained))
        for gap in range(of: gained).without(found.map { range(of: $0) }) { clear(gap) }
    }

    /// Turns retained ranges into garbage, in a batch of its own.
    func discardRetained(_ parts: [OwnedShard]) throws(DatabaseError) {
        begin()
        for part in parts {
            let keys = range(of: part)
            changes.contents.retained.remove(part.shard)
            changes.contents.garbage.append(keys)
        }
        changes.changedState = true
        try commit()
    }

    private func mark(_ key: Bytes, with epoch: Epoch) {
        var writer = ByteWriter()
        writer.write(epoch)
        changes.marks.append((key, writer.bytes))
    }

    private func epoch(at key: Bytes) throws(DatabaseError) -> Epoch? {
        guard let bytes = try engine.value(of: key) else { return nil }
        return try ByteReader.decode(bytes) { (reader) throws(DatabaseError) -> Epoch in
            try reader.read()
        }
    }
}
