// One replica of a group of the migration simulation: the real state machine and its records.

import BackupCore
import KVBase
import NodeCore
import ReplicationCore
import ShardCore
import ValueCore

struct MigrationReplica {
    struct Applied {
        /// Without their waiters.
        var outcomes: [MigrationOutcome] = []
        var writes: [MigrationWrite] = []
        /// The shard that the entry asks to be digested.
        var verified: OwnedShard?
        /// For a backup.
        var changes: [RecordChange] = []
        var events: [RangeEvent] = []
        /// The highest sequencer that it was logged with.
        var mark = Sequencer.zero
    }

    let group: GroupID
    private(set) var state: GroupState
    /// By routed key, which is the key here. Never walked unsorted.
    private(set) var records: [Bytes: MigrationRecord] = [:]
    private(set) var applied = 0
    var hints = ImportHints()
    var judgesByOwnClock = false
    private let canary: MigrationCanary?
    let backupCanary: BackupCanary?
    /// Of the entry at hand.
    private var changes: [RecordChange] = []

    /// `membership`: nil where the log is linearized already.
    init(
        group: GroupID, canary: MigrationCanary?, _ backupCanary: BackupCanary? = nil,
        membership: Membership? = nil
    ) {
        self.group = group
        self.canary = canary
        self.backupCanary = backupCanary
        let alone = Member(replica: ReplicaID(1), node: NodeID(group.rawValue))
        state = GroupState(membership: membership ?? Membership(voters: [alone]))
    }

    /// As it comes back from a disk, where the cursors of copies are a record of their own.
    func reopened() throws(DatabaseError) -> MigrationReplica {
        var copy = self
        copy.hints = ImportHints()
        var writer = ByteWriter()
        state.encode(into: &writer)
        let (applied, floor) = (state.applied, state.floor)
        copy.state = try ByteReader.decode(writer.take()) { (reader) throws(DatabaseError) in
            try GroupState(from: &reader, applied: applied, floor: floor)
        }
        state.encodeCursors(into: &writer)
        try ByteReader.decode(writer.take()) { (reader) throws(DatabaseError) in
            try copy.state.mergeCursors(from: &reader)
        }
        return copy
    }

    func sortedKeys(in range: KeyRange) -> [Bytes] {
        records.keys.filter { range.contains($0) }.sorted { compareBytes($0, $1) < 0 }
    }

    mutating func ingest(_ blocks: [MigrationBlock]) {
        for block in blocks {
            let stored = records[block.key]?.version
            let isBroken = canary == .sliceOverDelete && stored?.isTombstone == true
            if isBroken || stored?.isReplaced(by: block.record.version) != false {
                records[block.key] = block.record
            }
        }
    }

    // MARK: Tombstones and digests

    private func shard(of key: Bytes) -> OwnedShard? {
        state.shards.elements.first { $0.shard.range.contains(key) }
    }

    /// Forgets the tombstones of shards that are owned.
    mutating func sweep() {
        for (key, record) in records where record.version.isTombstone {
            let phase = shard(of: key)?.phase
            if phase == .owned || canary == .earlySweep && phase != nil { records[key] = nil }
        }
    }

    /// What replicas must agree on.
    var compared: [Bytes: MigrationRecord] {
        records.filter { key, record in
            shard(of: key)?.isCompared(record.version) ?? !record.version.isTombstone
        }
    }

    func digest(of owned: OwnedShard) -> RecordDigest {
        var digest = RecordDigest()
        for key in sortedKeys(in: owned.shard.range) {
            guard let record = records[key], owned.isCompared(record.version) else { continue }
            key.withUnsafeBytes { key in
                record.body.withUnsafeBytes { digest.add(key, record.version.sequencer, $0) }
            }
        }
        return digest
    }

    mutating func loseRecord() {
        let keys = sortedKeys(in: .all)
        if let key = keys.first { records[key] = nil }
    }

    // MARK: Apply

    /// The next entry of a log.
    mutating func apply(
        _ entry: LogEntry
    ) throws(Violation) -> Applied {
        guard entry.index == state.applied.index.next() else {
            throw Violation(
                description: "group \(group): entry \(entry.index) behind \(state.applied.index)")
        }
        var result = Applied()
        switch entry.kind {
        case .noop: break
        case .membership:
            guard let membership = try? Membership.decode(entry.payload) else {
                throw Violation(description: "group \(group): members that do not decode")
            }
            state.membership = membership
        case .command: result = try apply(entry.payload)
        }
        state.applied = LogPosition(index: entry.index, term: entry.term)
        return result
    }

    mutating func apply(
        _ payload: Bytes
    ) throws(Violation) -> Applied {
        // A real replica would stop here. Canaries must be found without this check.
        if canary == nil, let range = IngestedRange(entry: payload), let witness = range.witness,
            state.shards.importing(range.shard, range.epoch)?.cursor == CopyPosition(range.from),
            records[witness] == nil
        {
            throw Violation(description: "group \(group): the witness of a slice is missing")
        }
        var result = Applied()
        applied += 1
        changes = []
        do throws(DatabaseError) {
            try payload.withRawBytes { (payload) throws(DatabaseError) in
                var batch = try CommandBatch(payload)
                for position in 0..<Int(batch.count) {
                    let step = try batch.next()
                    let sequencer = batch.base.advanced(by: UInt32(position))
                    var outcome = MigrationOutcome(waiter: .none)
                    do throws(DatabaseError) {
                        switch step {
                        case .command(let command):
                            let before = state.shards[command.shardID]
                            let effect = try apply(command, sequencer)
                            hints.didChange(
                                command.shardID, from: before, to: state.shards[command.shardID])
                            outcome.sequencer = effect.floor
                            if let verified = effect.verified { result.verified = verified }
                            let event = RangeEvent(
                                command, before: before, after: state.shards[command.shardID],
                                index: LogIndex(UInt64(applied)), sequencer: sequencer)
                            if let event { result.events.append(event) }
                        case .importRecord(let record): try apply(record, sequencer)
                        case .range, .commit: break
                        case .write(let operation) where operation.code == .transact:
                            result.writes += try transact(operation, sequencer, &outcome)
                        case .write(let operation):
                            if let write = try write(operation, sequencer, &outcome) {
                                result.writes.append(write)
                            }
                        }
                    } catch {
                        outcome.error = error
                    }
                    result.outcomes.append(outcome)
                }
                state.floor = max(state.floor, batch.last)
                result.mark = batch.last
            }
        } catch {
            throw Violation(
                description: "group \(group): entry \(applied) does not decode: \(error)")
        }
        result.changes = changes
        return result
    }

    private mutating func apply(
        _ logged: LogCommand, _ sequencer: Sequencer
    ) throws(DatabaseError) -> CommandEffect {
        guard case .shard(var command) = logged else {
            return try state.apply(logged, sequencer: sequencer)
        }
        switch (canary, command) {
        case (.noCursorCheck, .advance(let id, let epoch, _, let to)):
            if case .importing(_, _, let cursor?) = state.shards[id]?.phase,
                to.map({ compareBytes(cursor, $0) < 0 }) ?? true
            {
                command = .advance(id, epoch, from: cursor, to: to)
            }
        case (.noFloor, .activate(let shard, let partitioning, let source, _)):
            command = .activate(shard, partitioning, from: source, floor: .zero)
        case (.noMergeEpochs, .merge(let id, let epoch, let neighbour, let other)):
            command = .merge(
                id, state.shards[id]?.shard.epoch ?? epoch, with: neighbour,
                at: state.shards[neighbour]?.shard.epoch ?? other)
        default: break
        }
        let effect = try state.apply(command, sequencer: sequencer)
        // Garbage stays until something clears it: the worst that a slow collection can do.
        for cleared in effect.cleared {
            for key in sortedKeys(in: cleared.shard.range) { records[key] = nil }
        }
        return effect
    }

    private mutating func apply(
        _ record: ImportedRecord, _ logged: Sequencer
    ) throws(DatabaseError) {
        let (owned, key) = try locate(record.shard, record.epoch, record.key)
        let present = records[key]?.version
        let decision = try owned.decide(record) { () throws(DatabaseError) in present }
        if let error = decision.error { throw error }
        take(decision, record.value, of: key, flags: record.flags)
        if backupCanary == .importsAsChanges { recordChange(of: key, in: owned, logged) }
    }

    /// What a backup gets to know of a write.
    private mutating func recordChange(
        of key: Bytes, in owned: OwnedShard, _ sequencer: Sequencer
    ) {
        let record = records[key].flatMap { $0.version.isTombstone ? nil : $0.body }
        changes.append(
            RecordChange(
                table: owned.shard.table, key: key, sequencer: sequencer, record: record))
    }

    private mutating func write(
        _ operation: ClientOperation, _ sequencer: Sequencer, _ outcome: inout MigrationOutcome
    ) throws(DatabaseError) -> MigrationWrite? {
        let (owned, key) = try locate(operation.shard, operation.epoch, operation.key)
        let time = time(of: sequencer)
        var decision = try decide(operation, in: owned, sequencer, at: time, records[key])
        outcome.sequencer = decision.sequencer
        outcome.previous = decision.previous
        outcome.error = decision.error
        guard decision.effect != .none else {
            if backupCanary == .undecided, operation.code == .put {
                changes.append(
                    RecordChange(
                        table: owned.shard.table, key: key, sequencer: sequencer,
                        record: [0] + Bytes(operation.value)))
            }
            return nil
        }
        if canary == .noTombstones, decision.effect == .putTombstone { decision.effect = .remove }
        take(decision, operation.value, of: key)
        recordChange(of: key, in: owned, decision.sequencer)
        let version = records[key]?.version
        return MigrationWrite(
            shard: operation.shard, epoch: operation.epoch, key: key,
            sequencer: decision.sequencer,
            deadline: version.flatMap { $0.isTombstone ? nil : $0.deadline },
            record: version?.isTombstone == false ? records[key]?.body : nil,
            found: operation.dependsOnPrevious ? decision.previous : nil, time: time)
    }

    private func decide(
        _ operation: ClientOperation, in owned: OwnedShard, _ sequencer: Sequencer,
        at time: Timestamp,
        _ present: MigrationRecord?
    ) throws(DatabaseError) -> WriteDecision {
        guard operation.code == .update || operation.code == .updateKey else {
            return try owned.decide(
                operation, sequencer: sequencer, at: time, routedKey: operation.key,
                asksPrevious: true, present: { () throws(DatabaseError) in present?.version })
        }
        func decide(_ record: StoredRecord?) throws(DatabaseError) -> WriteDecision {
            try owned.decide(
                operation, sequencer: sequencer, at: time, routedKey: operation.key, record: record)
        }
        guard let present else { return try decide(nil) }
        return try present.withStored(decide)
    }

    private func time(of sequencer: Sequencer) -> Timestamp {
        state.time(of: sequencer) + (judgesByOwnClock ? 50 : 0)
    }

    /// All of a transaction, or nothing when it throws.
    private mutating func transact(
        _ whole: ClientOperation, _ sequencer: Sequencer, _ outcome: inout MigrationOutcome
    ) throws(DatabaseError) -> [MigrationWrite] {
        var reader = ByteReader(whole.value)
        let transaction = try Transaction(from: &reader)
        for operation in transaction.operations {
            _ = try version(operation.shard, operation.epoch, operation.key, for: whole, sequencer)
        }
        var seen: [Bytes: Sequencer] = [:]
        for watched in transaction.watched {
            let version = try version(
                watched.shard, watched.epoch, watched.key, for: whole, sequencer)
            let found = version?.found(at: time(of: sequencer)) ?? .zero
            if let error = watched.objection(to: found) { throw error }
            seen[Bytes(watched.key)] = watched.sequencer
        }
        var writes: [MigrationWrite] = []
        for var operation in transaction.operations {
            operation.flags.formUnion(whole.flags.intersection(.previousImported))
            var ignored = MigrationOutcome(waiter: .none)
            if var write = try write(operation, sequencer, &ignored) {
                write.found = write.found ?? seen[write.key]
                writes.append(write)
            }
        }
        outcome.sequencer = sequencer
        return writes
    }

    /// What a transaction finds of a key; throws when it cannot rest on that.
    private func version(
        _ shard: ShardID, _ epoch: Epoch, _ bytes: UnsafeRawBufferPointer,
        for whole: ClientOperation,
        _ sequencer: Sequencer
    ) throws(DatabaseError) -> RecordVersion? {
        let (owned, key) = try locate(shard, epoch, bytes)
        let version = records[key]?.version
        let objection = owned.objection(
            to: whole, sequencer: sequencer, version: version, routedKey: bytes)
        if let objection { throw objection }
        return version
    }

    func locate(
        _ shard: ShardID, _ epoch: Epoch, _ key: UnsafeRawBufferPointer
    ) throws(DatabaseError) -> (OwnedShard, Bytes) {
        let owned = try state.owned(shard, epoch)
        guard owned.shard.range.contains(key) else {
            throw DatabaseError(.staleEpoch, "the key is not in the shard")
        }
        return (owned, Bytes(key))
    }

    /// `flags`: of `value`.
    private mutating func take(
        _ decision: WriteDecision, _ value: UnsafeRawBufferPointer, of key: Bytes, flags: UInt8 = 0
    ) {
        switch decision.effect {
        case .put: records[key] = MigrationRecord(decision.sequencer, flags: flags, value)
        case .putNew(let value): records[key] = MigrationRecord(decision.sequencer, value)
        case .putTombstone:
            records[key] = MigrationRecord(
                decision.sequencer, body: [StorageLayout.tombstoneFlag])
        case .remove: records[key] = nil
        case .none: break
        }
    }
}
