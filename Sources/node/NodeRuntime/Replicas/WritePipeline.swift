import KVBase
import Metrics
import NodeCore
import RPC
import ReplicationCore
import ShardCore
import ValueCore
import WireProtocol

/// Collects the writes of one event loop turn into log entries, and responds to each write when its entry is applied or
/// can no longer be applied. Reads that must follow a pending write of their key wait in the same queue.
final class WritePipeline {
    /// How long a former leader waits to learn the outcome of the requests that it logged. The next leader commits or
    /// replaces them within a few round trips, and the routers' deadline is much longer.
    private static let orphansKept = Nanoseconds.seconds(1)
    /// The error for requests whose entry was logged before a leader change, and may or may not be committed.
    private static let leadershipLost = DatabaseError(
        .unknownOutcome, "the leader changed before the request completed")

    let counter: RequestCounter
    /// The memory of `requests`.
    let claim: QueueClaim
    @exclusivity(unchecked) private(set) var requests = RequestQueue()
    /// The keys for which programs wait. Writes from routers to these keys are postponed, so that the programs do not
    /// starve.
    @exclusivity(unchecked) var reservations = KeyReservations()
    @exclusivity(unchecked) var holds = ShardHolds()
    @exclusivity(unchecked) var settledWrites: SettledWrites
    @exclusivity(unchecked) var clock: SequencerClock
    @exclusivity(unchecked) private(set) var entryClock = EntryClock()
    @exclusivity(unchecked) private(set) var fullAcks = PendingFullAcks()
    /// The time at which a former leader fails its still unresolved logged requests with an unknown outcome.
    private(set) var orphansUntil = Instant.distantFuture

    private let raft: RaftDriver
    private let store: ReplicaStore
    private let context: NodeContext
    private let responder: Responder
    private let sessions: RouterSessions
    private let costs: RequestCosts

    init(_ raft: RaftDriver, responder: Responder, sessions: RouterSessions, costs: RequestCosts) {
        (self.raft, store, context) = (raft, raft.store, raft.context)
        (self.responder, self.sessions, self.costs) = (responder, sessions, costs)
        claim = QueueClaim(raft.context)
        counter = RequestCounter(of: store, costs: costs)
        settledWrites = SettledWrites(isWhole: store.state.applied == LogPosition())
        clock = SequencerClock(node: context.cluster.node)
        clock.observe(store.state.floor)
    }

    /// Whether a request may be waiting for this replica to apply committed entries: it leads, or still has logged
    /// requests. If false, entries are applied lazily, in larger batches.
    var isAwaited: Bool { raft.isLeader || requests.hasLogged }

    /// The log index that the entry containing the most recently queued write will have.
    var lastQueuedEntry: LogIndex {
        LogIndex(raft.core.lastPosition.index.rawValue + UInt64(requests.unlogged.count))
    }

    // MARK: Admitting

    /// Whether the log is too far behind, for the disk or the node's memory, to admit `operation`, which its router then
    /// retries. Always false if the write was admitted before and has waited for the former owner of a moving shard.
    func isLogSaturated(_ operation: ClientOperation) -> Bool {
        guard !operation.flags.contains(.previousImported) else { return false }
        guard hasMemory(for: operation.bytes.count) else { return true }
        return !requests.isEmpty
            && raft.disk.allowance.isUsedUp(unstaged: requests.unloggedBytes, at: context.now)
    }

    /// Returns whether the node's memory admits another `byteCount` bytes of writes to this queue, and claims them if so.
    func hasMemory(for byteCount: Int) -> Bool {
        claim.admits(byteCount, behind: requests.byteCount)
    }

    /// Throws if a voter is silent or lagging, so that a write with `ACKS ALL` fails at once instead of timing out.
    func checkVoters() throws(DatabaseError) {
        guard let straggler = raft.core.straggler(at: context.now) else { return }
        fullAcks.recordRefusal()
        let name =
            raft.nodeOf(straggler).flatMap { context.cluster.map.nodes[$0]?.name } ?? "a replica"
        throw DatabaseError(
            .overloaded,
            "\(name) does not answer or is behind, so not every replica would have the write; "
                + "nothing was applied")
    }

    /// Queues a put or a delete. Returns false if a program waits for the key, and the write must be retried. Throws if
    /// the queue is full, or if the disk has no space for a put. Precondition: `store.key` holds the write's storage
    /// key.
    func admitWrite(_ operation: ClientOperation, _ waiter: Waiter) throws(DatabaseError) -> Bool {
        if operation.code == .put, let lack = raft.disk.lackOfSpace { throw lack }
        let hash = stableHash(store.key.bytes)
        guard waiter.slot < 0 || !reservations.isReserved(hash) else { return false }
        try enqueue(operation.bytes, keyHash: hash, waiter: waiter)
        return true
    }

    /// Queues a write that depends on the stored record. Returns false if it must be retried, because too many responses
    /// are pending or a program waits for the key. Precondition: `store.key` holds its key.
    func admitUpdate(_ operation: ClientOperation, _ waiter: Waiter) throws(DatabaseError) -> Bool {
        try log(operation.bytes, [try subject(operation)], waiter)
    }

    /// Decodes the transaction that a router sent in `operation`. Throws if it is malformed, too large or carries a
    /// result.
    func transaction(in operation: ClientOperation) throws(DatabaseError) -> Transaction {
        var reader = ByteReader(operation.value)
        let transaction = try Transaction(from: &reader)
        guard transaction.result == nil, !operation.flags.contains(.exemptsResult) else {
            throw DatabaseError(.invalidRequest, "protocol error: only a leader logs results")
        }
        let byteCount = operation.value.count - (transaction.program?.bytes.count ?? 0)
        guard byteCount <= Limits.atomicBytesMax else {
            throw DatabaseError(
                .tooLarge, "invalid request size: transaction of \(byteCount) bytes")
        }
        return transaction
    }

    /// Queues a transaction, or returns false if it must be retried. The stored sizes of its records are looked up
    /// until the time `end`; later records count as the largest possible. `programKeys` are the keys used by the
    /// program that produced the transaction, if any.
    func log(
        _ operation: ClientOperation, _ transaction: Transaction, _ waiter: Waiter,
        lookingUntil end: Instant, programKeys: [RequestQueue.Subject] = []
    ) throws(DatabaseError) -> Bool {
        guard holds.isEmpty || !transaction.shards.contains(where: holds.contains) else {
            return false
        }
        var subjects: [RequestQueue.Subject] = []
        for operation in transaction.operations {
            _ = try store.locate(operation)
            subjects.append(try subject(operation, looksUp: context.now <= end))
        }
        let updates = subjects.reduce(0) { $0 + $1.demand.updateCount }
        guard updates <= Limits.commandFieldsMax else {
            throw DatabaseError(
                .tooLarge,
                "transaction too large: \(updates) fields in one transaction, at most"
                    + " \(Limits.commandFieldsMax) are allowed")
        }
        let isQueued = try resolvingAbsences(in: transaction, operation).withRawBytes {
            (bytes) throws(DatabaseError) in
            try log(bytes, subjects + programKeys, waiter, recordCount: transaction.recordCount)
        }
        guard isQueued else { return false }
        for one in transaction.operations { counter.count(one, try store.locate(one), waiter) }
        return true
    }

    /// Returns the encoded `operation`. For each key that WATCH found missing and that is still unwritten, the
    /// `AbsenceWatches` token is replaced with the sequencer `.zero`.
    private func resolvingAbsences(
        in transaction: Transaction, _ operation: ClientOperation
    ) throws(DatabaseError) -> Bytes {
        var watched = transaction.watched
        for (index, one) in transaction.watched.enumerated()
        where AbsenceWatches.isToken(one.sequencer) {
            let owned = try store.locate(one.shard, one.epoch, one.key)
            let key = stableHash(store.key.bytes)
            let isValid = store.absenceWatches.isValid(one.sequencer, for: key, in: owned) {
                // The entry of a write that was withdrawn may never come.
                $0 > store.state.applied.index && requests.isWritten(key)
            }
            if isValid { watched[index].sequencer = .zero }
        }
        var writer = ByteWriter(reserving: operation.bytes.count)
        writer.writeRaw(
            UnsafeRawBufferPointer(rebasing: operation.bytes.dropLast(operation.value.count)))
        writer.writeTransaction(watched: watched, operations: transaction.encodedCount)
        writer.writeRaw(UnsafeRawBufferPointer(rebasing: operation.bytes[writer.count...]))
        return writer.take()
    }

    /// Returns the key hash, stored size and write demand of the record at `store.key`, for the request queue. Without
    /// `looksUp`, the size is the largest possible. Throws if the operation is malformed.
    private func subject(_ operation: ClientOperation, looksUp: Bool = true) throws(DatabaseError)
        -> RequestQueue.Subject
    {
        let key = store.key.bytes
        return RequestQueue.Subject(
            keyHash: stableHash(key),
            presentBytes: looksUp
                ? try store.engine.get(key) { $0?.count ?? 0 } : Limits.valueBytesMax,
            demand: try operation.demand())
    }

    private func log(
        _ operation: UnsafeRawBufferPointer, _ subjects: [RequestQueue.Subject], _ waiter: Waiter,
        recordCount: Int = 1
    ) throws(DatabaseError) -> Bool {
        if let lack = raft.disk.lackOfSpace, subjects.contains(where: \.demand.needsSpace) {
            throw lack
        }
        if waiter.slot >= 0,
            subjects.contains(where: { reservations.isReserved($0.keyHash) })
        {
            return false
        }
        let responseBytes = subjects.reduce(0) {
            $0 + ($1.demand.answersValue ? $1.presentBytes : 0)
        }
        guard sessions[waiter]?.isBusy(for: responseBytes) != true else { return false }
        switch requests.update(operation, subjects, waiter, recordCount: recordCount) {
        case .taken: raft.markDirty()
        case .full: return false
        case .refused: throw queueIsFull()
        }
        guard !store.absenceWatches.isEmpty else { return true }
        let entry = lastQueuedEntry
        for subject in subjects where subject.demand.needsSpace {
            store.absenceWatches.didQueueWrite(subject.keyHash, at: entry)
        }
        return true
    }

    /// Queues a read behind the pending writes of its key, if there are any. The result says whether the read was
    /// queued, can be served now or must be retried.
    func orderRead(
        _ operation: ClientOperation, keyHash: UInt64, presentBytes: Int, _ waiter: Waiter
    )
        -> RequestQueue.ReadOrder
    {
        requests.read(operation.bytes, keyHash: keyHash, presentBytes: presentBytes, waiter)
    }

    /// Queues a read of several keys behind the last pending write to any of them, if there is one. The result says
    /// whether the read was queued, can be served now or must be retried.
    func orderRead(
        _ operation: ClientOperation, of subjects: [RequestQueue.Subject], _ waiter: Waiter
    )
        -> RequestQueue.ReadOrder
    {
        requests.read(operation.bytes, of: subjects, waiter)
    }

    // MARK: Batching

    /// Queues a write for this turn's entry. `keyHash` is the hash of the storage key, or nil for a command of the
    /// controller. `recordBytes` is the size of the records that the write reads and rewrites.
    func enqueue(
        _ operation: UnsafeRawBufferPointer, keyHash: UInt64?, waiter: Waiter, recordBytes: Int = 0
    ) throws(DatabaseError) {
        guard requests.write(operation, keyHash: keyHash, waiter, recordBytes: recordBytes) else {
            throw queueIsFull()
        }
        raft.markDirty()
    }

    /// Queues a log operation that needs no response.
    func enqueue(unawaited operation: Bytes, keyHash: UInt64? = nil, recordBytes: Int = 0)
        throws(DatabaseError)
    {
        try operation.withRawBytes { (bytes) throws(DatabaseError) in
            try enqueue(bytes, keyHash: keyHash, waiter: .noOne, recordBytes: recordBytes)
        }
    }

    /// Queues a control command, such as a shard change, for the log. Throws if it is too large or the queue is
    /// full.
    func enqueue(_ command: LogCommand, waiter: Waiter) throws(DatabaseError) {
        let isQueued = try command.encoded(for: store.group)
            .withUnsafeBytes {
                bytes in
                HandoverStep(command) == nil
                    ? requests.write(bytes, keyHash: nil, waiter)
                    : requests.writeAlone(bytes, waiter)
            }
        guard isQueued else { throw queueIsFull() }
        raft.markDirty()
    }

    /// Queues the write of a record that was read from the former owner of a shard that is being copied here. Throws if
    /// the record is outside the shard's range or the queue is full.
    func enqueueImport(
        _ record: ShardRecords.Record, _ owned: OwnedShard
    ) throws(DatabaseError) {
        let prefix = owned.partitioning.prefixByteCount
        guard record.routedKey.count >= prefix, owned.shard.range.contains(record.routedKey) else {
            throw DatabaseError(
                .malformed,
                "invalid shard copy: received a record outside the key range of shard \(owned.shard.id)"
            )
        }
        var writer = ByteWriter(reserving: 64 + record.routedKey.count + record.body.count)
        record.routedKey.withUnsafeBytes { routedKey in
            record.body.withUnsafeBytes { body in
                ImportedRecord(
                    shard: owned.shard.id, epoch: owned.shard.epoch,
                    key: UnsafeRawBufferPointer(rebasing: routedKey[prefix...]),
                    sequencer: record.sequencer, flags: body[0],
                    value: UnsafeRawBufferPointer(rebasing: body[1...])
                ).encode(for: store.group, into: &writer)
            }
        }
        let key = StorageLayout.key(store.id, owned.shard.table, record.routedKey)
        let hash = key.withUnsafeBytes { stableHash($0) }
        try enqueue(unawaited: writer.bytes, keyHash: hash)
    }

    /// Queues the encoded command that records a copied slice of a shard as ingested, and returns its entry's index.
    func enqueueSlice(_ command: Bytes) throws(DatabaseError) -> LogIndex {
        // Counting the command as a full entry gives it an entry of its own, which is where followers look for it.
        let isQueued = command.withUnsafeBytes {
            requests.write($0, keyHash: nil, .noOne, recordCount: RequestQueue.entryOperationsMax)
        }
        guard isQueued else { throw queueIsFull() }
        raft.markDirty()
        return lastQueuedEntry
    }

    /// Starts a new log entry for the writes of programs, and returns the index that it will have.
    func beginEntry() -> LogIndex { requests.beginEntry(after: raft.core.lastPosition.index) }

    /// Adds an operation to the entry that `beginEntry` has started, whatever its size.
    func extendEntry(_ operation: Bytes, _ waiter: Waiter) {
        operation.withUnsafeBytes { requests.extendEntry($0, waiter) }
    }

    /// Ensures that this turn logs an entry, an empty one if there are no writes. `waiter` gets a response when that
    /// entry is committed.
    func logMark(_ waiter: Waiter? = nil) {
        requests.mark(waiter)
        raft.markDirty()
    }

    private static let expiry = {
        var writer = ByteWriter()
        RecordUpdate(.expire).encode(into: &writer)
        return writer.take()
    }()

    /// Logs the expiry of a record, or of fields of an inline hash, so that every later leader also sees it as expired.
    /// `hash` is the hash of the storage key. `recordBytes` is the size of an inline hash that may keep other fields.
    /// Throws if a long-running program is using the shard or the queue is full.
    func logExpiry(
        of routedKey: Bytes, _ hash: UInt64, in owned: OwnedShard, recordBytes: Int = 0
    ) throws(DatabaseError) {
        // The program may have seen the record alive, and the page sweep would delete the pages of its collection.
        guard !holds.contains(owned.shard.id) else {
            throw DatabaseError(.unavailable, "a long program holds shard \(owned.shard.id)")
        }
        var writer = ByteWriter(reserving: ClientOperation.headerByteCount + routedKey.count + 1)
        routedKey.withUnsafeBytes { routedKey in
            let key = UnsafeRawBufferPointer(
                rebasing: routedKey[owned.partitioning.prefixByteCount...])
            Self.expiry.withUnsafeBytes {
                writer.writeOperation(
                    group: store.group, shard: owned.shard.id, epoch: owned.shard.epoch,
                    code: .updateKey, key: key, value: $0)
            }
        }
        try enqueue(unawaited: writer.bytes, keyHash: hash, recordBytes: 2 * recordBytes)
        context.metrics.expiredRecords.increment()
    }

    func queueIsFull() -> DatabaseError {
        context.metrics.groupQueueFull.increment()
        return DatabaseError(.overloaded, "the write queue of group \(store.group) is full")
    }

    // MARK: Proposing

    /// Sets the time of this turn's entries and programs, and returns the timestamp for their sequencers. Each turn gets
    /// a later timestamp than the turn before, even while the clock is behind, so that a database restored to a
    /// timestamp includes no later turn.
    func beginTurn() -> UInt64 {
        let time = context.versionTime
        // A former leader may have learned of the upgrade before this node.
        if store.isRaftGroup, context.formatVersion >= .loggedTime || store.state.loggedTime != nil
        {
            entryClock.advance(
                to: Timestamp(milliseconds: time / 1_000_000), group: store.state.time,
                now: context.now
            ) { [context] in
                context.clock.establishedTime != nil
            }
        }
        return max(time, clock.floor.time + 1)
    }

    /// Encodes the turn's batches as entry payloads for the Raft core, and issues their sequencers in log order.
    func makePayloads(wallClock: UInt64) -> [Bytes] {
        var payloads: [Bytes] = []
        var writes = 0
        let now = context.now
        for index in requests.unlogged.indices {
            let count = UInt32(requests.unlogged[index].count)
            if let oldest = requests.unlogged[index].waiters.first, oldest.slot >= 0 {
                context.metrics.proposeWait.observe(oldest.age(at: now))
            }
            // An empty batch, from `logMark`, gets a sequencer too.
            let base = clock.issue(max(1, count), wallClock: wallClock)
            raft.invariant(base > store.state.floor, "new sequencers are above all applied ones")
            payloads.append(requests.takePayload(of: index, base: base, time: entryClock.current))
            context.metrics.proposedOperations.increment(by: UInt64(count))
            writes += Int(count)
        }
        costs.charge(
            counter.unchargedWrites, entries: payloads, writes: writes,
            followers: max(0, raft.core.membership.voters.count - 1))
        return payloads
    }

    /// Records that the Raft core has appended the `count` entries of `makePayloads`, the first at `position`.
    func didLog(_ count: Int, from position: LogPosition) {
        precondition(count == requests.unlogged.count)
        requests.didLog(from: position, at: context.now)
    }

    func didBecomeLeader() {
        orphansUntil = .distantFuture
        entryClock.didBecomeLeader(at: context.now)
        clock.observe(store.state.floor)
    }

    func didLoseLeadership() {
        if requests.hasLogged { orphansUntil = context.now + Self.orphansKept }
    }

    // MARK: Completing

    /// Returns the requests in the entry at `position`, which is about to be applied; nil if another replica proposed
    /// it. Fails the queued requests whose entries it has replaced or whose outcome is now unknown.
    func settle(_ position: LogPosition) -> RequestQueue.Batch? {
        let settlement = requests.settle(position)
        for batch in settlement.unknown { leaveUnknown(batch, Self.leadershipLost) }
        for batch in settlement.replaced { refuse(batch) }
        let applied = settlement.applied
        store.changes.proposed = applied?.proposed ?? .origin
        if let applied {
            context.metrics.commitDuration.observe(raft.backlog.lastArrival - applied.proposed)
            context.metrics.proposalsCommitted.increment()
            for waiter in applied.marks { responder.finishCommand(waiter) }
        }
        return applied
    }

    /// Responds to the writes in `changes`, which were just written to the engine. `applying` and `applied` are the
    /// times at which applying began and ended.
    func complete(_ changes: EngineChanges, applying: Instant, applied: Instant) {
        let slowBound = context.times.slowBound
        for outcome in changes.outcomes where outcome.waiter.slot >= 0 {
            guard slowBound.isPassed(by: outcome.waiter.age(at: applied)) else { continue }
            context.times.keep(
                WriteStages(
                    group: store.group, proposed: outcome.proposed,
                    committed: raft.backlog.lastArrival,
                    applying: applying, applied: applied), of: outcome.waiter)
        }
        clock.observe(store.state.floor)
        // The group may now be idle, and other groups may need the memory before the next `expire`.
        claim.shrink(to: requests.byteCount)
        for number in changes.settled { settledWrites.record(number) }
        for (id, index, content) in changes.replyPieces {
            context.heldReplies.didApply(content, index: index, of: id, at: applied)
        }
        for (waiter, table, bytes) in changes.rewrites {
            costs.surcharge(bytes: bytes, to: table, for: waiter)
        }
        for outcome in changes.outcomes { reply(outcome) }
    }

    /// Responds with the outcome of an applied write; an `ACKS ALL` response first waits for all voters. If a former
    /// leader logged the write, the outcome is also remembered, since its router may ask for it here.
    func reply(_ outcome: EngineChanges.Outcome) {
        if let number = outcome.inherited, (outcome.error?.code).settlesWrite {
            settledWrites.record(
                SettledWrites.Outcome(
                    error: outcome.error, found: outcome.found, sequencer: outcome.sequencer,
                    response: outcome.response, previous: outcome.previous), of: number)
        }
        if let error = outcome.error {
            responder.reply(outcome.waiter, error: error, sequencer: outcome.sequencer)
        } else if outcome.waiter.acks == .all {
            holdForAll(outcome)
        } else {
            outcome.response.withUnsafeBytes {
                responder.reply(
                    outcome.waiter, flags: outcome.found ? .found : [],
                    sequencer: outcome.sequencer, payload: $0)
            }
        }
    }

    /// Responds to `ACKS LEADER` writes that are durable on this leader. Does nothing while the leader has no lease,
    /// since a successor may lack the writes. Writes that follow an unconfirmed read wait for it.
    func respondAlone() {
        guard requests.hasAlone else { return }
        let now = context.now
        raft.keepLease(at: now)
        guard !raft.isFailed, raft.core.holdsLease(at: now) else { return }
        var stored = raft.core.stored
        stored.index = min(stored.index, raft.core.lastEntryBeforeReads ?? stored.index)
        let responses = requests.takeAlone(
            through: stored, committed: raft.core.commit,
            lagMax: context.limits.tuning.leaseDuration, at: now)
        for (waiter, sequencer) in responses {
            responder.reply(waiter, flags: .byLeader, sequencer: sequencer)
        }
    }

    /// Delays the response to an applied `ACKS ALL` write until every voter has the write. A replica that no longer
    /// leads cannot find that out, and responds at once without `.byAll`.
    private func holdForAll(_ outcome: EngineChanges.Outcome) {
        let response = PendingFullAcks.Outcome(
            waiter: outcome.waiter, found: outcome.found, sequencer: outcome.sequencer,
            payload: outcome.response)
        guard raft.isLeader else { return send(response, []) }
        fullAcks.hold(response, until: store.state.applied.index, at: context.now)
        raft.awaitAllVoters(through: store.state.applied.index)
    }

    /// Sends the delayed `ACKS ALL` responses whose writes every voter has. After a loss of leadership it also sends
    /// the rest, without `.byAll`.
    func respondForAll() {
        guard !fullAcks.isEmpty else { return }
        let stored = raft.isLeader ? raft.core.storedByAll : raft.core.lastStoredByAll
        for response in fullAcks.release(through: stored) { send(response, .byAll) }
        guard !raft.isLeader else { return }
        for response in fullAcks.takeAll() { send(response, []) }
    }

    /// Forgets old write outcomes, and sends the `ACKS ALL` responses that have waited too long for a voter. Call it
    /// every second.
    func expire() {
        settledWrites.age(at: context.now)
        claim.shrink(to: requests.byteCount)
        for response in fullAcks.takeOverdue(at: context.now) { send(response, []) }
        if fullAcks.isBlocked, raft.core.straggler(at: context.now) == nil {
            fullAcks.recordAllVotersPresent()
        }
    }

    /// Sends a held `ACKS ALL` response. Without `.byAll`, the router reports that not all replicas confirmed.
    private func send(_ response: PendingFullAcks.Outcome, _ flags: ResponseFlags) {
        response.payload.withUnsafeBytes {
            responder.reply(
                response.waiter, flags: response.found ? flags.union(.found) : flags,
                sequencer: response.sequencer, payload: $0)
        }
    }

    // MARK: Failing

    /// Refuses the queued requests that are not logged yet with a not-leader error, so that their routers can retry
    /// them.
    func refuseUnlogged() {
        counter.unchargedWrites.removeAll()
        for batch in requests.removeUnlogged() { refuse(batch) }
    }

    /// Fails the logged requests with `error`, because the replica is stopping. Applied `ACKS ALL` writes that still
    /// wait for voters get their responses, without `.byAll`.
    func abandonLogged(_ error: DatabaseError) {
        for response in fullAcks.takeAll() { send(response, []) }
        failLogged(error)
    }

    /// Fails, with an unknown outcome, the requests that this replica logged as leader and that are still unresolved.
    func failOrphans() { failLogged(Self.leadershipLost) }

    private func failLogged(_ error: DatabaseError) {
        orphansUntil = .distantFuture
        for batch in requests.removeLogged() { leaveUnknown(batch, error) }
    }

    /// Refuses the requests of a batch that no replica will apply.
    private func refuse(_ batch: RequestQueue.Batch) {
        context.metrics.proposalsRefused.increment()
        for waiter in batch.waiters + batch.marks { raft.respondNotLeader(waiter) }
        for read in batch.reads { raft.respondNotLeader(read.waiter) }
    }

    /// Fails the requests of a batch that may or may not be committed.
    private func leaveUnknown(_ batch: RequestQueue.Batch, _ error: DatabaseError) {
        context.metrics.proposalsUnknown.increment()
        for waiter in batch.waiters + batch.marks { responder.reply(waiter, error: error) }
        for read in batch.reads { raft.respondNotLeader(read.waiter) }
    }
}

extension DatabaseError {
    /// This error, which stopped a replica, wrapped as the unknown-outcome error for a request that was already logged.
    /// The router must not retry such a request.
    var asUnknownOutcome: DatabaseError {
        DatabaseError(
            .unknownOutcome, "the replica stopped before the request completed: \(message)")
    }
}
