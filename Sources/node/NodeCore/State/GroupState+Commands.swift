// Applying the commands that split, move, restore, merge, adopt and verify shards (docs/internals/migration.md).

import KVBase
import ShardCore

/// What a command does besides changing the group's state.
public struct CommandEffect: Hashable, Sendable {
    /// The shard that the group has given up, whose records can now be deleted.
    public var garbage: OwnedShard?
    /// The shards, or parts of them, that must start empty. Records left from an earlier ownership are deleted with
    /// this command.
    public var cleared: [OwnedShard] = []
    /// The shard whose records a flush deletes.
    public var flushed: OwnedShard?
    /// For a fence command, the sequencer floor above which the shard's new owner must issue sequencers.
    public var floor: Sequencer = .zero
    /// The shard that its neighbour has absorbed, whose size figures are now obsolete.
    public var absorbed: ShardID?
    /// The shard whose digest is to be computed, over its records as of this command's entry.
    public var verified: OwnedShard?
    /// The shard whose import has ended, so that its tombstones can be deleted.
    public var finished: OwnedShard?
    /// The shard that was restored or adopted. Its records did not come through the log, so a backup must copy them
    /// again.
    public var restored: OwnedShard?
    /// The shard whose records are to be taken from the former owner's replica on the same disk.
    public var takenOver: OwnedShard?

    public init() {}
}

extension GroupState {
    public mutating func apply(
        _ command: ShardCommand, sequencer: Sequencer
    ) throws(DatabaseError) -> CommandEffect {
        floor = max(floor, sequencer)
        switch command {
        case .split(let id, let epoch, let key, let right):
            try split(id, epoch, at: key, into: right)
        case .fence(let id, let epoch, let target): return try fence(id, epoch, to: target)
        case .activate(let shard, let partitioning, let source, let floor):
            return try activate(shard, partitioning, from: source, floor: floor)
        case .advance(let id, let epoch, let from, let to):
            try advance(id, epoch, from: from, to: to)
        case .finish(let id, let epoch): return try finish(id, epoch)
        case .takeOver(let shard, let partitioning, let source, let floor):
            return try takeOver(shard, partitioning, from: source, floor: floor)
        case .release(let id, let epoch), .releaseHandedOver(let id, let epoch):
            return try release(id, epoch)
        case .decline(let id, let epoch): try decline(id, epoch)
        case .verify(let id, let epoch), .inspect(let id, let epoch):
            return try verify(id, epoch)
        case .merge(let id, let epoch, let neighbour, let other):
            return try merge(id, epoch, with: neighbour, at: other)
        case .restore(let shard, let partitioning, let records):
            return try restore(shard, partitioning, from: records)
        case .adopt(let shard, let partitioning, let next):
            return try adopt(OwnedShard(shard: shard, partitioning: partitioning), next: next)
        case .raiseEpoch(let table, let epoch): try raiseEpoch(of: table, to: epoch)
        case .flush(let id, let epoch, _, _):
            var effect = CommandEffect()
            effect.flushed = try flushable(id, epoch)
            return effect
        }
        return CommandEffect()
    }

    /// Returns the shard if all its records may be deleted by a flush, and otherwise throws. A moving shard is refused,
    /// because the copy or a reversal of the move would bring records back.
    public func flushable(_ id: ShardID, _ epoch: Epoch) throws(DatabaseError) -> OwnedShard {
        let held = try owned(id, epoch)
        guard held.phase == .owned else {
            throw DatabaseError(.refused, "shard \(id) is being moved")
        }
        return held
    }

    /// Raises the epoch of the table's owned shards to `epoch`, and throws if a shard with a lower epoch is importing.
    /// Fenced shards keep their epoch: they serve no client, and the command that releases them depends on it.
    private mutating func raiseEpoch(of table: TableID, to epoch: Epoch) throws(DatabaseError) {
        let older = shards.elements.filter { $0.shard.table == table && $0.shard.epoch < epoch }
        if let moving = older.first(where: \.isImporting) {
            throw DatabaseError(.refused, "shard \(moving.shard.id) is being moved")
        }
        for var held in older where held.phase == .owned {
            (held.shard.epoch, held.lowestEpoch) = (epoch, epoch)
            shards.set(held, for: held.shard.id)
        }
    }

    private mutating func split(
        _ id: ShardID, _ epoch: Epoch, at key: Bytes, into right: ShardID
    ) throws(DatabaseError) {
        var held = try held(id)
        if held.shard.epoch == epoch.next(), held.shard.range.end == key,
            shards[right]?.shard.range.start == key
        {
            return
        }
        guard held.shard.epoch == epoch, held.phase == .owned else { throw outdated(held, epoch) }
        guard held.shard.range.contains(key), held.shard.range.start != key else {
            throw DatabaseError(.refused, "cannot split: the split key is not inside shard \(id)")
        }
        if case .hash = held.partitioning, key.count != 2 {
            throw DatabaseError(
                .refused,
                "shard \(id) is hash-partitioned and can be split only at a boundary between"
                    + " virtual ranges (hash buckets)")
        }
        guard right != id, shards[right] == nil, released[right] == nil else {
            throw DatabaseError(
                .fenced,
                "cannot split: shard id \(right) is already used, or was used before, in this group"
            )
        }
        try checkSpace(adding: key.count + (held.shard.range.end?.count ?? 0))
        var upper = held.shard
        upper.id = right
        upper.epoch = epoch.next()
        upper.range.start = key
        held.shard.epoch = epoch.next()
        held.shard.range.end = key
        held.lowestEpoch = epoch.next()
        shards.set(held, for: id)
        shards.set(OwnedShard(shard: upper, partitioning: held.partitioning), for: right)
    }

    private mutating func fence(
        _ id: ShardID, _ epoch: Epoch, to target: GroupID
    ) throws(DatabaseError) -> CommandEffect {
        var held = try held(id)
        var effect = CommandEffect()
        guard held.shard.epoch == epoch else { throw outdated(held, epoch) }
        switch held.phase {
        case .fenced(target, let floor, _):
            effect.floor = floor
            return effect
        case .fenced(let other, _, _):
            throw DatabaseError(.fenced, "shard \(id) is moving to group \(other)")
        case .importing(let source, _, _):
            // Half of its records are in the source: it can go nowhere but back.
            guard source == .group(target) else {
                throw DatabaseError(
                    .refused,
                    "shard \(id) is still being copied to this group; retry when the copy has finished"
                )
            }
        case .owned: break
        }
        effect.floor = floor
        held.phase = .fenced(to: target, floor: floor, isWhole: held.phase == .owned)
        shards.set(held, for: id)
        return effect
    }

    private mutating func activate(
        _ shard: Shard, _ partitioning: Partitioning, from source: GroupID, floor given: Sequencer
    ) throws(DatabaseError) -> CommandEffect {
        var effect = CommandEffect()
        try checkBar(of: shard)
        let phase: ShardPhase =
            source == .none
            ? .owned : .importing(from: .group(source), floor: given, cursor: shard.range.start)
        if var held = shards[shard.id] {
            if shard.epoch >= held.lowestEpoch, shard.epoch <= held.shard.epoch { return effect }
            // The way back: this group's records are the base of what the other one wrote since.
            guard case .fenced(let target, _, let isWhole) = held.phase,
                source == target || source == .none && isWhole,
                shard.epoch == held.shard.epoch.next().next(), shard.range == held.shard.range
            else { throw outdated(held, shard.epoch) }
            held.shard.epoch = shard.epoch
            held.lowestEpoch = shard.epoch
            held.phase = phase
            shards.set(held, for: shard.id)
        } else {
            guard source != .none else {
                throw DatabaseError(
                    .refused,
                    "cannot roll back the move of shard \(shard.id): it is not in this group")
            }
            effect.cleared = [
                try take(OwnedShard(shard: shard, partitioning: partitioning, phase: phase))
            ]
        }
        inherit(given)
        return effect
    }

    /// Takes over a shard in a handover, which copies no records. The shard gets the same epochs as after a copy, so
    /// later commands need not distinguish the two kinds of move.
    private mutating func takeOver(
        _ shard: Shard, _ partitioning: Partitioning, from source: GroupID, floor given: Sequencer
    ) throws(DatabaseError) -> CommandEffect {
        var effect = CommandEffect()
        try checkBar(of: shard)
        if let held = shards[shard.id] {
            guard held.phase == .owned, held.lowestEpoch == shard.epoch,
                held.shard.epoch == shard.epoch.next()
            else { throw outdated(held, shard.epoch) }
            return effect
        }
        var owned = OwnedShard(shard: shard, partitioning: partitioning)
        owned.shard.epoch = shard.epoch.next()
        effect.cleared = [try take(owned)]
        effect.takenOver = owned
        inherit(given)
        return effect
    }

    private mutating func restore(
        _ shard: Shard, _ partitioning: Partitioning, from records: ArchivedRecords
    ) throws(DatabaseError) -> CommandEffect {
        var effect = CommandEffect()
        try checkBar(of: shard)
        if let held = shards[shard.id] {
            guard shard.epoch >= held.lowestEpoch, shard.epoch <= held.shard.epoch else {
                throw outdated(held, shard.epoch)
            }
            return effect
        }
        effect.cleared = [
            try take(
                OwnedShard(
                    shard: shard, partitioning: partitioning,
                    phase: .importing(
                        from: .archive(records), floor: records.recoveryPoint,
                        cursor: shard.range.start)))
        ]
        inherit(records.recoveryPoint)
        return effect
    }

    private mutating func adopt(
        _ new: OwnedShard, next: ShardID
    ) throws(DatabaseError) -> CommandEffect {
        var effect = CommandEffect()
        let (id, range) = (new.shard.id, new.shard.range)
        try checkBar(of: new.shard)
        if let held = shards[id], held.shard.epoch >= new.shard.epoch { return effect }
        let earlier = shards.elements.filter {
            $0.shard.table == new.shard.table && $0.shard.range.overlaps(range)
        }
        var rests: [OwnedShard] = []
        for var held in earlier {
            guard held.shard.epoch < new.shard.epoch else { throw outdated(held, new.shard.epoch) }
            held.phase = .fenced(to: .none, floor: floor, isWhole: held.isWhole)
            for part in held.shard.range.without([range]) {
                var rest = held
                rest.shard.range = part
                if part.start != held.shard.range.start { rest.shard.id = next }
                rests.append(rest)
            }
        }
        // A shard keeps its first key for life, so that ids meet only when the map is not of these shards.
        let taken = [id] + rests.map(\.shard.id)
        guard Set(taken).count == taken.count,
            taken.allSatisfy({ id in
                id != .none && (shards[id] == nil || earlier.contains { $0.shard.id == id })
            })
        else {
            throw DatabaseError(
                .refused,
                "cannot add shard \(id): it conflicts with the existing shards of this group")
        }
        if taken.count > earlier.count { try checkSpace(adding: new.boundsByteCount) }
        for held in earlier { shards.remove(held.shard.id) }
        for held in rests + [new] { shards.set(held, for: held.shard.id) }
        effect.cleared = range.without(earlier.map(\.shard.range)).map { gap in
            var part = new
            part.shard.range = gap
            return part
        }
        if earlier.contains(where: { !$0.isWhole }) { effect.finished = new }
        effect.restored = new
        return effect
    }

    private func checkBar(of shard: Shard) throws(DatabaseError) {
        guard let gone = released[shard.id], shard.epoch <= gone.epoch else { return }
        throw DatabaseError(
            .fenced,
            "stale command: this group already gave up ownership of shard \(shard.id) "
                + "at epoch \(gone.epoch)"
        )
    }

    /// Adds a shard that must start empty, and returns it. Throws if it overlaps another shard of its table, or if the
    /// group is full.
    private mutating func take(_ new: OwnedShard) throws(DatabaseError) -> OwnedShard {
        for other in shards.elements
        where other.shard.table == new.shard.table && other.shard.range.overlaps(new.shard.range) {
            throw DatabaseError(
                .refused,
                "conflicting key ranges: shard \(other.shard.id) overlaps shard \(new.shard.id) in this group"
            )
        }
        try checkSpace(adding: new.boundsByteCount)
        shards.set(new, for: new.shard.id)
        return new
    }

    private mutating func advance(
        _ id: ShardID, _ epoch: Epoch, from: Bytes, to: Bytes?
    ) throws(DatabaseError) {
        var held = try held(id)
        guard case .importing(let source, let floor, let cursor) = held.phase,
            held.shard.epoch == epoch
        else { throw outdated(held, epoch) }
        // A chunk that does not begin where the copy stands would leave a gap, or step back.
        guard cursor == from else {
            throw DatabaseError(
                .fenced,
                "out-of-order chunk rejected: it does not start where the copy of shard \(id) left off"
            )
        }
        if let to {
            guard compareBytes(from, to) < 0, held.shard.range.contains(to) else {
                throw DatabaseError(
                    .malformed,
                    "invalid shard copy: a chunk extends beyond the key range of shard \(id)")
            }
        }
        held.phase = .importing(from: source, floor: floor, cursor: to)
        shards.set(held, for: id)
    }

    private mutating func finish(
        _ id: ShardID, _ epoch: Epoch
    ) throws(DatabaseError) -> CommandEffect {
        var effect = CommandEffect()
        var held = try held(id)
        if held.phase == .owned, held.lowestEpoch == epoch, held.shard.epoch == epoch.next() {
            return effect
        }
        guard case .importing(let source, _, let cursor) = held.phase, held.shard.epoch == epoch
        else { throw outdated(held, epoch) }
        guard cursor == nil else {
            throw DatabaseError(.refused, "shard \(id) has not been fully copied yet")
        }
        held.phase = .owned
        held.lowestEpoch = epoch
        held.shard.epoch = epoch.next()
        shards.set(held, for: id)
        switch source {
        case .group: effect.finished = held
        case .archive: effect.restored = held
        }
        return effect
    }

    private func verify(_ id: ShardID, _ epoch: Epoch) throws(DatabaseError) -> CommandEffect {
        var effect = CommandEffect()
        let held = try held(id)
        guard held.shard.epoch == epoch else { throw outdated(held, epoch) }
        switch held.phase {
        case .owned, .importing(_, _, cursor: nil): effect.verified = held
        case .importing:
            throw DatabaseError(.refused, "shard \(id) has not been fully copied yet")
        case .fenced(let target, _, _):
            throw DatabaseError(.refused, "shard \(id) is moving to group \(target)")
        }
        return effect
    }

    private mutating func merge(
        _ id: ShardID, _ epoch: Epoch, with neighbour: ShardID, at other: Epoch
    ) throws(DatabaseError) -> CommandEffect {
        var effect = CommandEffect()
        var left = try held(id)
        let merged = max(epoch, other).next()
        if left.shard.epoch == merged,
            released[neighbour]
                == ReleasedShard(shard: neighbour, epoch: merged, into: id)
        {
            return effect
        }
        guard left.shard.epoch == epoch else { throw outdated(left, epoch) }
        let right = try held(neighbour)
        guard right.shard.epoch == other else { throw outdated(right, other) }
        for held in [left, right] where held.phase != .owned {
            throw DatabaseError(.refused, "shard \(held.shard.id) is being moved")
        }
        guard left.shard.table == right.shard.table, left.partitioning == right.partitioning,
            left.shard.range.end == right.shard.range.start
        else {
            throw DatabaseError(
                .refused,
                "cannot merge: shard \(neighbour) is not the right-hand neighbour of shard \(id)")
        }
        left.shard.range.end = right.shard.range.end
        left.shard.epoch = merged
        left.lowestEpoch = merged
        shards.set(left, for: id)
        shards.remove(neighbour)
        let gone = ReleasedShard(shard: neighbour, epoch: merged, into: id)
        released.set(gone, for: neighbour)
        effect.absorbed = neighbour
        return effect
    }

    private mutating func release(
        _ id: ShardID, _ epoch: Epoch
    ) throws(DatabaseError) -> CommandEffect {
        var effect = CommandEffect()
        // Released already, or an earlier stay was meant.
        guard let held = shards[id], epoch >= held.lowestEpoch else { return effect }
        guard case .fenced = held.phase, epoch == held.shard.epoch.next().next() else {
            throw inUse(held)
        }
        effect.garbage = shards.remove(id)
        bar(id, through: epoch)
        return effect
    }

    private mutating func decline(_ id: ShardID, _ epoch: Epoch) throws(DatabaseError) {
        if let held = shards[id] {
            if epoch < held.lowestEpoch { return }
            throw inUse(held)
        }
        bar(id, through: epoch)
    }

    mutating func bar(_ id: ShardID, through epoch: Epoch) {
        if let known = released[id], known.epoch >= epoch { return }
        released.set(ReleasedShard(shard: id, epoch: epoch), for: id)
    }

    private func inUse(_ held: OwnedShard) -> DatabaseError {
        DatabaseError(
            .refused,
            "command rejected: shard \(held.shard.id) is still in use in this group, at epoch \(held.shard.epoch)"
        )
    }

    private func held(_ id: ShardID) throws(DatabaseError) -> OwnedShard {
        guard let held = shards[id] else {
            throw DatabaseError(.fenced, "shard \(id) is not in this group")
        }
        return held
    }

    private func outdated(_ held: OwnedShard, _ epoch: Epoch) -> DatabaseError {
        DatabaseError(
            .fenced,
            "epoch mismatch: shard \(held.shard.id) is at epoch \(held.shard.epoch) in this"
                + " group, but the command is for epoch \(epoch)")
    }
}
