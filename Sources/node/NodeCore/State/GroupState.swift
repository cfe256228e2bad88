import KVBase
import ReplicationCore
import ShardCore

/// The replicated state of a group: its membership and shards. It changes only by applying log entries in order, so it is the
/// same on every replica at the same index. It decides whether an operation may touch a record, but accesses none.
public struct GroupState: Sendable {
    /// The position of the last applied entry.
    public var applied: LogPosition
    /// The membership as of `applied`.
    public var membership: Membership
    /// The highest sequencer applied; a new leader's clock starts above it.
    public var floor: Sequencer
    /// The group time, if the last batch carried a time; see `time`.
    public internal(set) var loggedTime: Timestamp?
    /// The time that the batch being applied carries. It is not stored.
    var batchTime: Timestamp?
    public internal(set) var shards = SortedRecords<ShardID, OwnedShard>()
    /// Shards that were given up, with the epoch up to which this group will not take them again:
    /// a command that comes late must not bring one back.
    var released = SortedRecords<ShardID, ReleasedShard>()

    struct ReleasedShard: Hashable, Sendable {
        var shard: ShardID
        var epoch: Epoch
        /// The neighbour that absorbed the shard; `.none` if another group took it over.
        var into = ShardID.none
    }

    public init(membership: Membership) {
        applied = LogPosition()
        self.membership = membership
        floor = .zero
    }

    /// Returns the shard `id` if it serves requests at `epoch`. Throws if it is absent, at another epoch, fenced, being
    /// restored, or locked by a large commit.
    public func owned(_ id: ShardID, _ epoch: Epoch) throws(DatabaseError) -> OwnedShard {
        try shards.owned(id, epoch)
    }

    /// Like `owned`, but also returns a fenced shard if `epoch` is that of its new owner, so that the former owner can
    /// serve reads during a move.
    public func readable(_ id: ShardID, _ epoch: Epoch) throws(DatabaseError) -> OwnedShard {
        if let held = shards[id], case .fenced = held.phase, epoch == held.shard.epoch.next() {
            return held
        }
        return try owned(id, epoch)
    }

    /// The group's shards, in the form in which they are reported to controllers.
    public var inventories: [ShardInventory] {
        shards.elements.map { held in
            let standing: OwnershipState =
                switch held.phase {
                case .owned: .owned
                case .fenced(let group, _, let isWhole): .fenced(to: group, isWhole: isWhole)
                case .importing(.group(let group), _, _): .importing(from: group)
                case .importing(.archive, _, _): .importing(from: .none)
                }
            return ShardInventory(
                shard: held.shard, partitioning: held.partitioning, ownership: standing)
        }
    }

    /// Applies a command that was logged with `sequencer`, and returns its other effects. A repeated command leaves the
    /// shards unchanged. So does a late or invalid command, for which this throws.
    public mutating func apply(
        _ command: LogCommand, sequencer: Sequencer
    ) throws(DatabaseError) -> CommandEffect {
        try checkUnlocked(for: command)
        var effect = CommandEffect()
        switch command {
        case .createShard(let owned): try create(owned)
        case .dropShard(let shard): effect.garbage = try drop(shard)
        case .shard(let command): effect = try apply(command, sequencer: sequencer)
        case .ingested(let range): effect = try apply(range.advance, sequencer: sequencer)
        case .resync: break
        case .sourceRevived(let id, let epoch):
            guard shards.importing(id, epoch)?.cursor ?? .end != .end else {
                throw DatabaseError(
                    .staleEpoch, "stale command: shard \(id) is not being copied at epoch \(epoch)")
            }
        }
        return effect
    }

    private mutating func create(_ owned: OwnedShard) throws(DatabaseError) {
        let id = owned.shard.id
        guard owned.phase == .owned else {
            throw DatabaseError(
                .malformed,
                "invalid command: shard \(id) cannot be created with the initial state "
                    + "\(owned.phase)"
            )
        }
        if let present = shards[id] {
            guard present.shard.epoch == owned.shard.epoch else {
                throw DatabaseError(
                    .fenced,
                    "epoch mismatch: this group already has shard \(id) at epoch \(present.shard.epoch)"
                )
            }
            return
        }
        if let gone = released[id], owned.shard.epoch <= gone.epoch {
            throw DatabaseError(
                .fenced,
                "stale command: this group already gave up ownership of shard \(id) at "
                    + "epoch \(gone.epoch)"
            )
        }
        try checkSpace(adding: owned.shard.range.byteCount)
        shards.set(owned, for: id)
    }

    /// Removes the shard, and returns it if it was present, so that its records can be deleted.
    private mutating func drop(_ shard: Shard) throws(DatabaseError) -> OwnedShard? {
        guard let present = shards[shard.id] else { return nil }
        guard present.shard.epoch <= shard.epoch else {
            throw DatabaseError(
                .fenced,
                "epoch mismatch: this group already has shard \(shard.id) at epoch \(present.shard.epoch)"
            )
        }
        // A repeated command of the split, move or restore that brought it here may still be on its way.
        if present.shard.epoch > Epoch(1) || present.isImporting {
            bar(shard.id, through: shard.epoch)
        }
        return shards.remove(shard.id)
    }

    /// Throws if the group cannot take another shard whose boundary keys have `own` bytes, since its state must fit in
    /// a frame.
    func checkSpace(adding own: Int) throws(DatabaseError) {
        guard shards.count < Limits.groupShardsMax else {
            throw DatabaseError(
                .tooLarge, "the group already holds the maximum of \(shards.count) shards")
        }
        // Groups full of shards with short keys stay far below the bound.
        guard own > Self.shortKeysBytes else { return }
        if let lack = lackOfSpace(for: own, beside: byteCount) { throw lack }
    }

    /// The approximate number of bytes that `encode` writes, excluding import cursors.
    public var byteCount: Int {
        shards.elements.reduce(released.count * Self.releasedBytes) {
            $0 + Self.shardBytes + $1.boundsByteCount
        }
    }

    private func lackOfSpace(for own: Int, beside held: Int) -> DatabaseError? {
        guard held + own > Limits.groupStateBytesMax else { return nil }
        return DatabaseError(
            .tooLarge,
            "too many long shard boundary keys in this group: they already take \(held) bytes,"
                + " and another \(own) would exceed the limit"
        )
    }

    /// Returns the error with which a leader must refuse a command that would add a shard beyond the size limit of the
    /// group's state, or nil if it may be logged. Applying checks the limit only for long boundary keys, so without
    /// this check shards with short keys could grow the state beyond a frame. `held` is the last `byteCount`.
    public func objection(to command: LogCommand, held: Int) -> DatabaseError? {
        let added: Int? =
            switch command {
            case .createShard(let owned) where shards[owned.shard.id] == nil:
                owned.shard.range.byteCount
            case .shard(.activate(let shard, _, _, _)) where shards[shard.id] == nil:
                shard.range.byteCount
            case .shard(.takeOver(let shard, _, _, _)) where shards[shard.id] == nil:
                shard.range.byteCount
            case .shard(.adopt(let shard, _, _)) where shards[shard.id] == nil:
                shard.range.byteCount
            case .shard(.restore(let shard, _, let records)) where shards[shard.id] == nil:
                shard.range.byteCount + records.keys.byteCount
            case .shard(.split(let id, _, let key, let right)) where shards[right] == nil:
                key.count + (shards[id]?.shard.range.end?.count ?? 0)
            default: nil
            }
        return added.flatMap { lackOfSpace(for: $0, beside: held) }
    }

    private static let shortKeysBytes = 256
    private static let shardBytes = 80
    private static let releasedBytes = 12

    /// Encodes the membership and shards. The position, floor and time are kept in the applied record instead, which is
    /// written with every batch.
    public func encode(into writer: inout ByteWriter) {
        membership.encode(into: &writer)
        writer.write(list: shards.elements) { writer, owned in owned.encode(into: &writer) }
        writer.write(list: released.elements) { writer, entry in
            writer.write(entry.shard)
            writer.write(entry.epoch)
            writer.write(entry.into)
        }
    }

    /// Encodes only the import cursors and the progress of large commits. They change with every chunk or part, and the
    /// whole state of a group with many shards is too large to write that often.
    public func encodeCursors(into writer: inout ByteWriter) {
        writer.write(list: shards.elements.filter(\.isImporting)) { writer, held in
            writer.write(held.shard.id)
            writer.write(held.shard.epoch)
            if case .importing(_, _, let cursor) = held.phase { writer.write(cursor) }
        }
        for held in shards.elements where held.isLocked {
            writer.write(held.shard.id)
            held.commit?.encode(into: &writer)
        }
    }

    /// Merges import cursors that were stored before or after this state. A copy only moves forward, so the further
    /// cursor is the newer one.
    public mutating func mergeCursors(from reader: inout ByteReader) throws(DatabaseError) {
        let cursors = try reader.readList(elementBytesMin: 9) { (reader) throws(DatabaseError) in
            let id: ShardID = try reader.read()
            let epoch: Epoch = try reader.read()
            return (id, epoch, try reader.readOptionalBytes())
        }
        for (id, epoch, cursor) in cursors {
            guard var held = shards[id], held.shard.epoch == epoch,
                case .importing(let source, let floor, let known?) = held.phase,
                cursor.map({ compareBytes(known, $0) < 0 }) ?? true
            else { continue }
            held.phase = .importing(from: source, floor: floor, cursor: cursor)
            shards.set(held, for: id)
        }
        while !reader.isAtEnd {
            let (id, progress) = (try reader.read(ShardID.self), try LargeCommit(from: &reader))
            guard var held = shards[id] else { continue }
            held.commit?.mergeProgress(of: progress)
            shards.set(held, for: id)
        }
    }

    public init(
        from reader: inout ByteReader, applied: LogPosition, floor: Sequencer,
        time: Timestamp? = nil
    ) throws(DatabaseError) {
        self.applied = applied
        self.floor = floor
        loggedTime = time
        membership = try Membership(from: &reader)
        for owned in try reader.readList(
            elementBytesMin: 20,
            { (reader) throws(DatabaseError) in try OwnedShard(from: &reader) })
        {
            shards.set(owned, for: owned.shard.id)
        }
        for entry in try reader.readList(
            elementBytesMin: 12,
            { (reader) throws(DatabaseError) in
                ReleasedShard(
                    shard: try reader.read(), epoch: try reader.read(), into: try reader.read())
            })
        {
            released.set(entry, for: entry.shard)
        }
    }
}

extension SortedRecords where ID == ShardID, Record == OwnedShard {
    /// Returns the shard if it serves requests at `epoch`, and otherwise throws. Calling this on the shards, instead of
    /// `GroupState.owned`, avoids copying the rest of the group's state.
    @inlinable
    public func owned(_ id: ShardID, _ epoch: Epoch) throws(DatabaseError) -> OwnedShard {
        let owned = try ownedOrLocked(id, epoch)
        if owned.isLocked { throw .locked(id) }
        return owned
    }

    /// Returns the shard if it serves requests at `epoch`, even while a large commit locks it, and otherwise throws. It
    /// is for callers that access no record.
    @inlinable @inline(__always)
    public func ownedOrLocked(_ id: ShardID, _ epoch: Epoch) throws(DatabaseError) -> OwnedShard {
        guard let owned = self[id] else {
            throw DatabaseError(.staleEpoch, "shard \(id) is not in this group")
        }
        guard epoch <= owned.shard.epoch, epoch >= owned.lowestEpoch else {
            throw DatabaseError(
                .staleEpoch,
                "epoch mismatch: shard \(id) has epoch \(owned.shard.epoch), not \(epoch)")
        }
        if case .fenced(let target, _, _) = owned.phase {
            throw DatabaseError(
                .staleEpoch,
                "shard \(id) moved to group \(target), epoch \(owned.shard.epoch.next())")
        }
        if case .importing(.archive, _, _) = owned.phase {
            throw DatabaseError(.unavailable, "shard \(id) is being restored")
        }
        return owned
    }

    /// Returns the shard if it is importing at exactly `epoch`, and otherwise nil.
    public func importing(_ id: ShardID, _ epoch: Epoch) -> OwnedShard? {
        self[id].flatMap { $0.isImporting && $0.shard.epoch == epoch ? $0 : nil }
    }
}
