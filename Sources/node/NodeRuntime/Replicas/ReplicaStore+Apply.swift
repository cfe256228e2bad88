// Applies committed record writes, shard commands and membership changes to the open batch. Every replica gets the same
// outcomes.

import BackupCore
import KVBase
import NodeCore
import ReplicationCore
import ShardCore
import ValueCore

extension ReplicaStore {
    // MARK: Records

    /// Applies a client's write to the open batch. `waiter` gets the outcome, if this replica responds. `inherited` is
    /// the request number if a former leader logged the write; the outcome is then kept for the router to ask for.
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
        try apply(operation, in: owned, sequencer, waiter, inherited: inherited)
    }

    /// Applies a write of one record of the shard `owned` to the open batch. Precondition: `self.key` holds the
    /// record's storage key.
    @inline(__always)
    func apply(
        _ operation: ClientOperation, in owned: OwnedShard, _ sequencer: Sequencer,
        _ waiter: Waiter?, inherited: RequestNumber? = nil
    ) throws(DatabaseError) {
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
        // Only for owned shards: while a shard is being copied, the previous record may be in its former group.
        let previous =
            inherited != nil && owned.phase == .owned
            ? try previousRecord(hash, at: time(of: sequencer)) : nil
        var decision = try decide(
            operation, in: owned, sequencer, hash,
            asksPrevious: (waiter != nil || inherited != nil)
                && operation.flags.contains(.wantsPrevious))
        // Only a table's claim on a name fails with this code.
        if decision.error?.code == .tableExists {
            try grow(operation, in: owned, sequencer, hash, &decision)
        }
        carryOut(decision, operation.value, hash)
        changes.countRewrite(decision, by: operation, in: owned, for: waiter)
        settle(operation, decision.error)
        end(
            waiter, decision.error, decision.error == nil ? decision.sequencer : decision.previous,
            found: decision.previous != .zero, response: decision.response, inherited: inherited,
            previous: previous)
    }

    /// Applies a program's logged result, and responds with it unless the shard's owner or epoch has changed. The
    /// program's effects name the same shard and epoch in the same entry, so they took effect exactly if this succeeds.
    private func applyResult(
        _ operation: ClientOperation, _ sequencer: Sequencer, _ waiter: Waiter?,
        inherited: RequestNumber?
    ) {
        guard owns(operation) else { return end(waiter, Self.movedOn(operation.shard), .zero) }
        settle(operation, nil)
        guard waiter != nil || inherited != nil else { return }
        end(waiter, nil, sequencer, response: Bytes(operation.value), inherited: inherited)
    }

    /// Whether the group owns the operation's shard in the operation's epoch, counting the open batch's changes.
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

    /// Calls `body` with the record that a read finds, including the open batch's changes, and with the requested
    /// fields of an inline hash. `sequencer` is the first one of the current entry, and sets the time for expiry.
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

    /// The group time that an operation with this sequencer uses to decide whether records have expired.
    func time(of sequencer: Sequencer) -> Timestamp { changes.contents.state.time(of: sequencer) }

    /// Returns the shard that holds the key `bytes`, as of the open batch, and sets `key` to its storage key.
    func locateInBatch(
        _ shard: ShardID, _ epoch: Epoch, _ bytes: UnsafeRawBufferPointer
    ) throws(DatabaseError) -> OwnedShard {
        let owned = try changes.contents.state.shards.owned(shard, epoch)
        try key.set(changes.contents.id, owned, bytes)
        return owned
    }

    /// Calls `body` with the record at `self.key`, whose hash is `hash`; nil if it is missing, deleted or expired.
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

    /// Returns a copy of the record at `self.key` before a write, so that a router can still ask for it after a leader
    /// change. A missing record yields an empty copy. Returns nil once the batch's copies exceed their size limit.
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

    /// Determines a write's effect on the record at `self.key`, and its response, without changing anything.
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

    /// Adds the decided change of the record at `self.key` to the batch. `flags` is the record flags byte for `value`.
    func carryOut(
        _ decision: WriteDecision, _ value: UnsafeRawBufferPointer, _ hash: UInt64, flags: UInt8 = 0
    ) {
        if awaitedKeys.contains(hash) { awaitedKeys.didWrite(key.bytes, decision, flags: flags) }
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

    /// Adds the operation's request number to `changes.settled` if its outcome is final, so that the write is not
    /// repeated. `error` is nil for success. Does nothing for an operation without a number.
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

    /// Throws if `command` would advance a shard copy past a slice of records that the engine lacks, which happens when
    /// its files were reverted to an earlier state. The log cannot restore those records.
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

    /// If `command` is a valid flush of a shard, deletes its records with one range deletion, and writes back the
    /// records that reserve the table names listed in the command. Call it before `apply`.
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

    /// Applies a shard command to the open batch. A refused command changes nothing, here or on any other replica.
    func apply(_ command: LogCommand, _ sequencer: Sequencer, _ waiter: Waiter?) {
        if command.endsSpan { changes.endsSpan = true }
        let shardCount = changes.contents.state.shards.count
        let before = changes.contents.state.shards[command.shardID]
        do throws(DatabaseError) {
            let effect = try changes.contents.state.apply(command, sequencer: sequencer)
            switch command {
            case .shard(.advance(_, _, _, .some)): changes.movedCursor = true
            case .ingested(let range) where range.to != .end: changes.movedCursor = true
            // Storing the state for each digest would make the comparison of a group quadratic in its shards.
            case .shard(.verify), .shard(.inspect): break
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
            for cleared in effect.cleared { prepareRange(of: cleared, for: command) }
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

    /// Records for backups how `command` changed the ownership of a shard's keys. `before` is the shard's prior state.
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

    /// Deletes all records in `range` at once, such as those left from an earlier ownership of a shard. It also removes
    /// the range from the garbage list, so that garbage collection does not delete new records.
    func clear(_ range: KeyRange) {
        changes.clear(range)
        changes.contents.garbage = changes.contents.garbage.flatMap { $0.without([range]) }
    }

    func setMembership(_ payload: Bytes) throws(DatabaseError) {
        changes.contents.state.membership = try Membership.decode(payload)
        changes.changedState = true
    }

    // MARK: Entries

    /// Marks the entry at `position` as applied in the open batch. `last` is its highest sequencer.
    func endEntry(at position: LogPosition, last: Sequencer = .zero) {
        changes.contents.state.floor = max(changes.contents.state.floor, last)
        changes.mark = max(changes.mark, last)
        changes.contents.state.applied = position
    }
}
