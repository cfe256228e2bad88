// What a committed entry does to the batch under construction: writes to records, commands of the controller
// to shards, members. Decided alike on every replica.

import BackupCore
import KVBase
import NodeCore
import ReplicationCore
import ShardCore
import ValueCore

extension ReplicaStore {
    // MARK: Records

    /// `waiter`: the request that is to hear of the outcome, if it is answered here. `inherited`: the operation's number, when a
    /// former leader had logged it.
    func apply(
        _ operation: ClientOperation, _ sequencer: Sequencer, _ waiter: Waiter?,
        inherited: RequestNumber? = nil
    ) throws(DatabaseError) {
        if operation.code == .transact {
            return try applyTogether(operation, sequencer, waiter, inherited: inherited)
        }
        if operation.code == .result {
            return applyResult(operation, sequencer, waiter, inherited: inherited)
        }
        guard let owned = try? locateInBatch(operation.shard, operation.epoch, operation.key)
        else { return end(waiter, Self.movedOn(operation.shard), .zero) }
        let hash = stableHash(key.bytes)
        if operation.code == .store {
            guard StoredRecord(sequencer, body: operation.value)?.isTombstone == false else {
                throw DatabaseError(.malformed, "corrupt log entry: invalid record of a program")
            }
            absenceWatches.didCreate(hash)
            return changes.put(
                key.bytes, hash: hash, sequencer,
                UnsafeRawBufferPointer(rebasing: operation.value[1...]), flags: operation.value[0])
        }
        // A shard that is being copied may have it in its former group.
        let previous =
            inherited != nil && owned.phase == .owned
            ? try previousRecord(hash, at: time(of: sequencer)) : nil
        var decision = try decide(
            operation, in: owned, sequencer, hash,
            asksPrevious: (waiter != nil || inherited != nil)
                && operation.flags.contains(.wantsPrevious))
        // Only a claim ends so.
        if decision.error?.code == .tableExists {
            try grow(operation, in: owned, sequencer, hash, &decision)
        }
        carryOut(decision, operation.value, hash)
        settle(operation, decision.error)
        end(
            waiter, decision.error, decision.error == nil ? decision.sequencer : decision.previous,
            found: decision.previous != .zero, response: decision.response, inherited: inherited,
            previous: previous)
    }

    /// The program's effects name the same shard and epoch in the same entry, so they took effect unless this fails.
    private func applyResult(
        _ operation: ClientOperation, _ sequencer: Sequencer, _ waiter: Waiter?,
        inherited: RequestNumber?
    ) {
        guard owns(operation) else { return end(waiter, Self.movedOn(operation.shard), .zero) }
        settle(operation, nil)
        guard waiter != nil || inherited != nil else { return }
        end(waiter, nil, sequencer, response: Bytes(operation.value), inherited: inherited)
    }

    /// Whether the batch so far leaves the operation's shard here, with that epoch.
    func owns(_ operation: ClientOperation) -> Bool {
        (try? changes.contents.state.shards.owned(operation.shard, operation.epoch)) != nil
    }

    /// Applies a record that was copied from a shard's former owner. It needs no response.
    func apply(_ record: ImportedRecord) throws(DatabaseError) {
        let shards = changes.contents.state.shards
        guard let owned = shards.importing(record.shard, record.epoch),
            (try? key.set(changes.contents.id, owned, record.key)) != nil
        else { return }
        let hash = stableHash(key.bytes)
        let decision = try owned.decide(record) { () throws(DatabaseError) in
            try changes.withRecord(of: key.bytes, hash: hash, in: engine) {
                stored -> RecordVersion? in
                guard let stored else { return nil }
                // An identical record may stem from a slice. It is written again, because a copy of this replica
                // that is in progress sees only batches.
                let value = UnsafeRawBufferPointer(rebasing: stored.body.dropFirst())
                let isIdentical =
                    stored.sequencer == record.sequencer && stored.body.first == record.flags
                    && compareBytes(value, record.value) == 0
                return isIdentical ? nil : stored.version
            }
        }
        changes.importing { carryOut(decision, record.value, hash, flags: record.flags) }
    }

    /// Calls `body` with the record that a read finds at this place in the batch, between
    /// operations of the entry that begins with `sequencer`, and with the fields that it wants of
    /// an inline hash.
    func read(
        _ operation: ClientOperation, _ sequencer: Sequencer,
        _ body: (StoredRecord?, HashExcerpt?) -> Void
    ) throws(DatabaseError) {
        _ = try locateInBatch(operation.shard, operation.epoch, operation.key)
        let time = time(of: sequencer)
        let names = try operation.fieldNames()
        try withRecord(stableHash(key.bytes), at: time) { record in
            Result { () throws(DatabaseError) in
                guard let names, let record, record.value.kind == .hash else {
                    return body(record, nil)
                }
                body(record, try record.value.excerpt(names, at: time))
            }
        }.get()
    }

    static func movedOn(_ shard: ShardID) -> DatabaseError {
        DatabaseError(.staleEpoch, "shard \(shard) changed before the write was applied")
    }

    /// The time by which an operation with this sequencer judges deadlines.
    func time(of sequencer: Sequencer) -> Timestamp { changes.contents.state.time(of: sequencer) }

    /// As `locate`, with the shards as the batch leaves them so far.
    func locateInBatch(
        _ shard: ShardID, _ epoch: Epoch, _ bytes: UnsafeRawBufferPointer
    ) throws(DatabaseError) -> OwnedShard {
        let owned = try changes.contents.state.shards.owned(shard, epoch)
        try key.set(changes.contents.id, owned, bytes)
        return owned
    }

    /// Calls `body` with the record of `key`, nil when there is none or it is over.
    func withRecord<R>(
        _ hash: UInt64, at time: Timestamp, _ body: (StoredRecord?) -> R
    ) throws(DatabaseError) -> R {
        try changes.withRecord(of: key.bytes, hash: hash, in: engine) { record in
            body(record.flatMap { $0.isThere(at: time) ? $0 : nil })
        }
    }

    func versionInBatch(_ hash: UInt64) throws(DatabaseError) -> RecordVersion? {
        try changes.withRecord(of: key.bytes, hash: hash, in: engine) { $0?.version }
    }

    /// The record before a write, for `SettledWrites`; nil if the batch has no space left for it.
    private func previousRecord(
        _ hash: UInt64, at time: Timestamp
    ) throws(DatabaseError) -> SettledWrites.PreviousRecord? {
        try withRecord(hash, at: time) { record in
            Result { () throws(DatabaseError) -> SettledWrites.PreviousRecord? in
                guard let record else {
                    return SettledWrites.PreviousRecord(sequencer: .zero, value: [])
                }
                changes.previousBytes += record.body.count
                guard changes.previousBytes <= SettledWrites.outcomeBytesMax else { return nil }
                let value =
                    try record.value.kind == .hash
                    ? record.value.excerpt(.all, at: time).body : Bytes(record.body)
                return SettledWrites.PreviousRecord(
                    sequencer: record.sequencer, value: value, headByteCount: record.headByteCount)
            }
        }.get()
    }

    /// What a write does to the record of `key`.
    func decide(
        _ operation: ClientOperation, in owned: OwnedShard, _ sequencer: Sequencer, _ hash: UInt64,
        asksPrevious: Bool
    ) throws(DatabaseError) -> WriteDecision {
        guard operation.code == .update || operation.code == .updateKey else {
            return try owned.decide(
                operation, sequencer: sequencer, at: time(of: sequencer), routedKey: key.routedKey,
                asksPrevious: asksPrevious
            ) { () throws(DatabaseError) in try versionInBatch(hash) }
        }
        let time = time(of: sequencer)
        return try changes.withRecord(of: key.bytes, hash: hash, in: engine) { record in
            Result { () throws(DatabaseError) -> WriteDecision in
                try owned.decide(
                    operation, sequencer: sequencer, at: time, routedKey: key.routedKey,
                    record: record)
            }
        }.get()
    }

    /// Does to the record of `key` what was decided. `flags`: of `value`.
    func carryOut(
        _ decision: WriteDecision, _ value: UnsafeRawBufferPointer, _ hash: UInt64, flags: UInt8 = 0
    ) {
        switch decision.effect {
        case .put: changes.put(key.bytes, hash: hash, decision.sequencer, value, flags: flags)
        case .putNew(let value):
            // Only names can be watched, and only updates create them.
            absenceWatches.didCreate(hash)
            changes.put(key.bytes, hash: hash, decision.sequencer, value)
        case .putTombstone:
            changes.contents.importHints.didWriteTombstone()
            let nothing = UnsafeRawBufferPointer(start: nil, count: 0)
            changes.put(
                key.bytes, hash: hash, decision.sequencer, nothing,
                flags: StorageLayout.tombstoneFlag)
        case .remove: changes.remove(key.bytes, hash: hash, decision.sequencer)
        case .none: break
        }
    }

    /// Records a numbered write that has a final outcome, so that it is not repeated.
    func settle(_ operation: ClientOperation, _ error: DatabaseError?) {
        guard let number = operation.number, (error?.code).settlesWrite else { return }
        changes.settled.append(number)
    }

    func end(
        _ waiter: Waiter?, _ error: DatabaseError?, _ sequencer: Sequencer, found: Bool = false,
        response: Bytes = [], inherited: RequestNumber? = nil,
        previous: SettledWrites.PreviousRecord? = nil
    ) {
        guard waiter != nil || inherited != nil else { return }
        changes.outcomes.append(
            EngineChanges.Outcome(
                waiter: waiter ?? .noOne, error: error, found: found, sequencer: sequencer,
                response: response, proposed: changes.proposed, inherited: inherited,
                previous: previous
            ))
    }

    // MARK: Shards and members

    /// Throws if `command` would move a cursor past a slice that the engine has lost, as it has when its files were
    /// put back to an earlier state. The log cannot restore those records.
    func checkIngested(_ command: LogCommand) throws(DatabaseError) {
        guard case .ingested(let range) = command, let witness = range.witness,
            let owned = changes.contents.state.shards.importing(range.shard, range.epoch),
            owned.cursor == CopyPosition(range.from)
        else { return }
        let stored = StorageLayout.key(changes.contents.id, owned.shard.table, witness)
        let isPresent = try stored.withRawBytes { (key) throws(DatabaseError) in
            try changes.withRecord(of: key, hash: stableHash(key), in: engine) { $0 != nil }
        }
        guard isPresent else {
            throw DatabaseError(
                .malformed,
                "copied records of shard \(range.shard) are missing from the storage engine")
        }
    }

    /// Call before `apply`. If `command` is a valid flush, deletes the shard's records with one range deletion, and writes
    /// the claims that it keeps again.
    func deleteFlushed(by command: LogCommand, _ sequencer: Sequencer) throws(DatabaseError) {
        guard case .shard(.flush(let id, let epoch, _, let names)) = command,
            let owned = try? changes.contents.state.flushable(id, epoch)
        else { return }
        var claims: [(key: Bytes, value: NewValue)] = []
        for name in names where owned.shard.range.contains(name) {
            let stored = StorageLayout.key(changes.contents.id, owned.shard.table, name)
            try stored.withRawBytes { (key) throws(DatabaseError) in
                try changes.withRecord(of: key, hash: stableHash(key), in: engine) { record in
                    guard let value = record?.value, value.kind == .table else { return }
                    claims.append((stored, NewValue(value)))
                }
            }
        }
        clear(range(of: owned))
        for claim in claims {
            claim.key.withUnsafeBytes {
                changes.put($0, hash: stableHash($0), sequencer, claim.value)
            }
        }
        guard changes.recordsChanges else { return }
        changes.events.append(
            RangeEvent(
                index: changes.contents.state.applied.index.next(), sequencer: sequencer,
                table: owned.shard.table, range: owned.shard.range, kind: .flushed))
    }

    /// A command that is refused changes nothing, here or on any other replica.
    func apply(_ command: LogCommand, _ sequencer: Sequencer, _ waiter: Waiter?) {
        if command.endsSpan { changes.endsSpan = true }
        let shardCount = changes.contents.state.shards.count
        let before = changes.contents.state.shards[command.shardID]
        do throws(DatabaseError) {
            let effect = try changes.contents.state.apply(command, sequencer: sequencer)
            switch command {
            case .shard(.advance(_, _, _, .some)): changes.movedCursor = true
            case .ingested(let range) where range.to != .end: changes.movedCursor = true
            default: changes.changedState = true
            }
            if case .ingested(let slice) = command, var part = before {
                part.shard.range = KeyRange(
                    start: slice.from, end: slice.to.key ?? part.shard.range.end)
                changes.ingested.append(range(of: part))
            }
            if case .dropShard(let shard) = command {
                ranges?.clear(shard.id, isKept: false, in: &changes.batch)
            }
            // The records are deleted little by little.
            if let removed = effect.garbage { changes.contents.garbage.append(range(of: removed)) }
            for cleared in effect.cleared { clear(range(of: cleared)) }
            // An adopted shard may include parts of others.
            if let finished = effect.finished,
                effect.restored != nil
                    || changes.contents.importHints.mayHaveTombstones(finished.shard.id)
            {
                changes.contents.sweeps.append(range(of: finished))
            }
            let after = changes.contents.state.shards[command.shardID]
            changes.contents.importHints.didChange(command.shardID, from: before, to: after)
            updateFrozenMark(from: before, to: after)
            if effect.verified != nil { changes.asksForDigest = true }
            if changes.recordsChanges { recordEvent(command, sequencer, before) }
            changes.commands.append(
                EngineChanges.Applied(
                    command: command, effect: effect,
                    changedCount: changes.contents.state.shards.count != shardCount))
            end(waiter, nil, effect.floor)
        } catch {
            end(waiter, error, .zero)
        }
    }

    /// For a backup: what became of the keys of the shard, which was `before`.
    func recordEvent(_ command: LogCommand, _ sequencer: Sequencer, _ before: OwnedShard?) {
        let state = changes.contents.state
        let event = RangeEvent(
            command, before: before, after: state.shards[command.shardID],
            index: state.applied.index.next(), sequencer: sequencer)
        if let event { changes.events.append(event) }
    }

    func range(of owned: OwnedShard) -> KeyRange {
        StorageLayout.range(changes.contents.id, owned.shard.table, owned.shard.range)
    }

    /// A shard comes back to a store that may still hold records of an earlier stay: they go at once, and
    /// the collection of garbage must not reach the new ones.
    func clear(_ range: KeyRange) {
        changes.clear(range)
        changes.contents.garbage = changes.contents.garbage.flatMap { $0.without([range]) }
    }

    func setMembership(_ payload: Bytes) throws(DatabaseError) {
        changes.contents.state.membership = try Membership.decode(payload)
        changes.changedState = true
    }

    // MARK: Entries

    /// Everything of the entry at `position` is in the batch. `last`: its highest sequencer.
    func endEntry(at position: LogPosition, last: Sequencer = .zero) {
        changes.contents.state.floor = max(changes.contents.state.floor, last)
        changes.mark = max(changes.mark, last)
        changes.contents.state.applied = position
    }
}
