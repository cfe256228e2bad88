import KVBase
import Metrics
import NodeCore
import ReplicationCore
import ShardCore
import StorageAPI
import WireProtocol

/// Serves the reads of one replica from its store: at once, or in order with the pending writes of their keys.
/// Methods that return false have not admitted the read, which must be retried when its router is less busy.
final class RecordReader {
    /// The outcome that `read` determines inside the engine's callback, and acts on after that has returned.
    private enum Step {
        /// The read has its response, or is queued behind the writes of its key.
        case admitted
        case retry
        case ending(recordBytes: Int)
        case damaged
    }

    /// The error that makes the router repeat a multi-key read as a transaction. Unlike the read, a transaction can
    /// wait for a shard's former owner, expire records, and spread slow lookups over several turns.
    private static let needsLog = DatabaseError(
        .refused, "this multi-key read must be retried as a transaction to be consistent")

    /// Called when the engine holds a value that cannot be decoded as a record. `GroupReplica` then stops the replica.
    var didFindDamage: () -> Void = {}

    private let raft: RaftDriver
    private let store: ReplicaStore
    private let context: NodeContext
    private let writes: WritePipeline
    private let responder: Responder
    private let sessions: RouterSessions
    private let costs: RequestCosts
    private var conversions = PendingConversions()

    init(
        _ raft: RaftDriver, writes: WritePipeline, responder: Responder, sessions: RouterSessions,
        costs: RequestCosts
    ) {
        (self.raft, store, context, self.writes) = (raft, raft.store, raft.context, writes)
        (self.responder, self.sessions, self.costs) = (responder, sessions, costs)
    }

    /// The time against which the deadlines of records are compared.
    var readTime: ReadTime { ReadTime(group: store.state.time, clock: context.versionTime) }

    /// Stops the replica over a damaged record, and returns the error that makes the router try the next leader.
    func stopDamaged() -> DatabaseError {
        didFindDamage()
        return DatabaseError(.unavailable, "the replica of group \(store.group) stopped")
    }

    // MARK: One key

    /// Responds to a read of one key, or returns false if it must be retried. If `isOrdered`, it first waits for the
    /// pending writes of the key. Reading a record that has just expired may log its expiry. Precondition: `store.key`
    /// holds the operation's storage key.
    func read(
        _ operation: ClientOperation, _ owned: OwnedShard, _ waiter: Waiter, isOrdered: Bool
    ) throws(DatabaseError) -> Bool {
        let key = store.key.bytes
        let names = try operation.code == .readRecord ? operation.fieldNames() : nil
        let step: Step = try store.engine.get(key) { bytes in
            let found: ReadResponse
            let presentBytes: Int
            switch ReadFinding(bytes, for: operation, names, at: readTime) {
            case .response(let response, let byteCount):
                (found, presentBytes) = (response, byteCount)
            case .ending(let recordBytes): return .ending(recordBytes: recordBytes)
            case .damaged: return .damaged
            }
            guard sessions[waiter]?.isBusy(for: presentBytes) != true else {
                return .retry
            }
            writes.counter.countResponse(bytes: presentBytes, owned, waiter)
            costs.load.add(
                bytes: presentBytes, to: owned, group: store.group, routedKey: store.key.routedKey)
            let position: RequestQueue.ReadOrder =
                !isOrdered || writes.requests.isEmpty
                ? .now
                : writes.orderRead(
                    operation, keyHash: stableHash(key), presentBytes: presentBytes, waiter)
            switch position {
            case .now: reply(operation, waiter, found)
            case .taken: break
            case .full: return .retry
            }
            return .admitted
        }
        switch step {
        case .admitted: return true
        case .retry: return false
        case .ending(let recordBytes):
            return try orderBehindExpiry(operation, owned, waiter, recordBytes)
        case .damaged: throw stopDamaged()
        }
    }

    /// Queues the read of an expired record behind a write to its key, and logs the expiry first if no write is
    /// pending. Returns false if the read was not queued and must be retried.
    private func orderBehindExpiry(
        _ operation: ClientOperation, _ owned: OwnedShard, _ waiter: Waiter, _ recordBytes: Int
    ) throws(DatabaseError) -> Bool {
        guard sessions[waiter]?.isBusy(for: recordBytes) != true else { return false }
        let hash = stableHash(store.key.bytes)
        if !writes.requests.willWrite(hash) {
            try writes.logExpiry(
                of: Bytes(store.key.routedKey), hash, in: owned, recordBytes: recordBytes)
        }
        let position = writes.orderRead(operation, keyHash: hash, presentBytes: recordBytes, waiter)
        if case .taken = position { return true }
        return false
    }

    /// Responds to a queued read from the batch that is being applied, so that it sees the operations before it.
    /// `sequencer` is the first one of the current entry.
    func serve(_ read: RequestQueue.Read, _ sequencer: Sequencer) throws(DatabaseError) {
        do throws(DatabaseError) {
            try read.operation.withOperation { (operation) throws(DatabaseError) in
                guard operation.code != .readRecords else {
                    return try serveMany(operation, read.waiter, sequencer)
                }
                try store.read(operation, sequencer) {
                    reply(operation, read.waiter, ReadResponse(record: $0, excerpt: $1))
                }
            }
        } catch {
            // A damaged record stops this replica. The client retries at the next leader, which has its own copy.
            let isDamaged = error.code == .malformed
            if isDamaged {
                raft.respondNotLeader(read.waiter)
            } else {
                responder.reply(read.waiter, error: error)
            }
            if isDamaged || error.code == .storageFailed { throw error }
        }
    }

    func reply(_ operation: ClientOperation, _ waiter: Waiter, _ found: ReadResponse) {
        context.metrics.gets.increment()
        if operation.flags.contains(.watches), found.isMissing {
            return responder.reply(waiter, flags: [], sequencer: absenceToken(for: operation))
        }
        found.respond(operation) {
            responder.reply(waiter, flags: $0, sequencer: $1, payload: $2)
        }
    }

    private func absenceToken(for look: ClientOperation) -> Sequencer {
        // If the shard has changed, no token is valid for the key.
        let key = (try? store.locate(look)).map { _ in stableHash(store.key.bytes) } ?? 0
        return store.absenceWatches.token(for: key, nonce: context.random.next())
    }

    // MARK: Several keys

    /// Responds to a multi-key read (`readRecords`) at one position of the log: now, or behind the last pending write
    /// to any of its keys. Returns false if it must be retried. Throws `needsLog` if it must be repeated as a
    /// transaction.
    func readMany(_ operation: ClientOperation, _ waiter: Waiter) throws(DatabaseError)
        -> Bool
    {
        let looks = try operation.looks()
        let (time, end) = (readTime, context.now + TurnShares.engineShare)
        var subjects: [RequestQueue.Subject] = []
        var responses = ByteWriter()
        responses.write(UInt32(looks.count))
        for look in looks {
            let before = responses.count
            try read(look, at: time, into: &responses)
            guard responses.count <= Limits.atomicBytesMax else {
                throw ReplicaStore.responsesAreTooLarge
            }
            guard sessions[waiter]?.isBusy(for: responses.count) != true else { return false }
            guard context.now <= end else { throw Self.needsLog }
            subjects.append(
                RequestQueue.Subject(
                    keyHash: stableHash(store.key.bytes), presentBytes: responses.count - before,
                    demand: WriteDemand()))
        }
        switch writes.orderRead(operation, of: subjects, waiter) {
        case .now: respond(to: waiter, with: responses)
        case .taken: break
        case .full: return false
        }
        for (look, subject) in zip(looks, subjects) {
            let owned = try store.locate(look)
            writes.counter.count(look, owned, waiter)
            writes.counter.countResponse(bytes: subject.presentBytes, owned, waiter)
            costs.load.add(
                bytes: subject.presentBytes, to: owned, group: store.group,
                routedKey: store.key.routedKey
            )
        }
        context.metrics.gets.increment(by: UInt64(looks.count))
        return true
    }

    private func serveMany(
        _ operation: ClientOperation, _ waiter: Waiter, _ sequencer: Sequencer
    ) throws(DatabaseError) {
        let looks = try operation.looks()
        var responses = ByteWriter()
        responses.write(UInt32(looks.count))
        for look in looks {
            try store.read(look, sequencer) { responses.writeReply(to: look, $0, $1) }
            guard responses.count <= Limits.atomicBytesMax else {
                throw ReplicaStore.responsesAreTooLarge
            }
        }
        respond(to: waiter, with: responses)
    }

    /// Appends the response for one key of a multi-key read to `responses`. Leaves its storage key in `store.key`.
    private func read(
        _ look: ClientOperation, at time: ReadTime, into responses: inout ByteWriter
    ) throws(DatabaseError) {
        let owned = try store.locate(look)
        if owned.isImporting,
            !owned.isNewest(try store.version(of: store.key.bytes), store.key.routedKey)
        {
            throw Self.needsLog
        }
        let names = try look.fieldNames()
        var (isExpiring, isDamaged) = (false, false)
        try store.engine.get(store.key.bytes) { bytes in
            switch ReadFinding(bytes, for: look, names, at: time) {
            case .response(let found, _):
                responses.writeReply(to: look, found.isMissing ? nil : found.record, found.excerpt)
            case .ending: isExpiring = true
            case .damaged: isDamaged = true
            }
        }
        if isDamaged { throw stopDamaged() }
        if isExpiring { throw Self.needsLog }
    }

    private func respond(to waiter: Waiter, with responses: ByteWriter) {
        responses.bytes.withUnsafeBytes {
            responder.reply(waiter, flags: [], sequencer: .zero, payload: $0)
        }
    }

    // MARK: Stale reads

    /// Responds with the locally applied record and a bound on its staleness, regardless of pending writes. A replica
    /// that is too far behind refuses, and the router asks another one. Such a leader, as in a sleeping group, has the
    /// read confirmed instead. Returns false if the read must be retried.
    func readStale(_ operation: ClientOperation, _ waiter: Waiter) -> Bool {
        do throws(DatabaseError) {
            let ageMax = try operation.ageMax()
            guard operation.code == .get, !store.isSwitching else {
                raft.respondNotLeader(waiter)
                return true
            }
            let now = context.now
            if raft.isLeader { raft.keepLease(at: now) }
            if let age = raft.core.leaseState.stateAge(at: now), age <= ageMax {
                return try respondStale(operation, waiter, age)
            }
            guard raft.core.canRead, !raft.isFailed else {
                raft.respondNotLeader(waiter)
                return true
            }
            return try respondStale(operation, raft.confirming(waiter), .zero)
        } catch {
            raft.refuse(waiter, error)
            return true
        }
    }

    private func mayAwaitConversion(_ owned: OwnedShard) throws(DatabaseError) -> Bool {
        let shard = owned.shard
        guard
            conversions.mayInclude(
                shard.id, range: shard.range,
                isConvertedHash: context.cluster.map.tables[shard.table]?.isConvertedHash)
        else { return false }
        var hasRecord = false
        let range = StorageLayout.range(store.id, shard.table, .all)
        let stop = try store.engine.scan(range, passing: ListMerge.deletedMax) { _, _ in
            hasRecord = true
            return false
        }
        guard hasRecord || stop != nil else { return true }
        conversions.didFindRecords(in: shard.id, shardCount: store.state.shards.count)
        return false
    }

    private func respondStale(
        _ operation: ClientOperation, _ waiter: Waiter, _ age: Nanoseconds
    ) throws(DatabaseError) -> Bool {
        let owned = try store.locate(operation)
        // Only a leader's state has the age zero, and it lacks no conversion.
        let isIncomplete = if age == .zero { false } else { try mayAwaitConversion(owned) }
        guard owned.isFinal(store.key.routedKey), !isIncomplete else {
            // The record may be elsewhere. The router tries the leader next.
            raft.respondNotLeader(waiter)
            return true
        }
        let time = readTime
        // The outcome is nil if the record is damaged.
        let outcome = try store.engine.get(store.key.bytes) { bytes -> Bool? in
            var found: StoredRecord?
            if let bytes {
                guard let record = StoredRecord(bytes) else { return nil }
                // For a stale read, this node's clock alone decides whether a record has expired.
                if case .there = time.expiry(of: record.value), !record.isTombstone {
                    found = record
                }
            }
            let value = found?.response(to: operation)
            guard sessions[waiter]?.isBusy(for: value?.count ?? 0) != true else {
                return false
            }
            var payload = ByteWriter(reserving: 8 + (value?.count ?? 0))
            payload.write(age.count)
            if let value { payload.writeRaw(value) }
            writes.counter.countResponse(bytes: value?.count ?? 0, owned, waiter)
            if raft.isLeader, let value {
                costs.load.add(
                    bytes: value.count, to: owned, group: store.group,
                    routedKey: store.key.routedKey)
            }
            payload.bytes.withUnsafeBytes {
                responder.reply(
                    waiter, flags: found == nil ? .aged : [.aged, .found],
                    sequencer: found?.sequencer ?? .zero, payload: $0)
            }
            return true
        }
        guard let isAdmitted = outcome else { throw stopDamaged() }
        guard isAdmitted else { return false }
        context.metrics.gets.increment()
        if raft.isLeader {
            // Stale reads add to a leader's load like any others.
            writes.counter.count(operation, owned, waiter)
        } else {
            costs.tableLoads.add(
                to: owned.shard.table, operations: 1, records: 1, received: operation.key.count)
            costs.addToBatch(writes.counter.costRequest(owned, waiter), bytes: operation.key.count)
        }
        return true
    }
}

extension ClientOperation {
    func looks() throws(DatabaseError) -> [ClientOperation] {
        var reader = ByteReader(value)
        let parts = try Transaction(from: &reader)
        guard parts.watched.isEmpty, parts.encodedCount == parts.operations.count,
            parts.operations.allSatisfy({ $0.code == .readRecord })
        else {
            throw DatabaseError(
                .invalidRequest, "protocol error: a multi-key read may contain only read operations"
            )
        }
        return parts.operations
    }
}
