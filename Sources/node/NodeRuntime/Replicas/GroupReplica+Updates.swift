// The way in for writes that depend on what is there: updates, and transactions of several operations.

import KVBase
import Metrics
import NodeCore
import ReplicationCore
import ShardCore
import StorageAPI
import ValueCore

extension GroupReplica {
    /// Gives an update its place. False: enough answers are on their way or a program waits for the key, and it has to come again.
    /// Precondition: `store.key` holds its key.
    func takeUpdate(_ operation: ClientOperation, _ waiter: Waiter) throws(DatabaseError) -> Bool {
        try checkLevel()
        return try log(operation.bytes, [try subject(operation)], waiter)
    }

    /// The same for a transaction. Every shard that it names must be here.
    func takeTransaction(_ operation: ClientOperation, _ waiter: Waiter) throws(DatabaseError)
        -> Bool
    {
        try checkLevel()
        var reader = ByteReader(operation.value)
        let transaction = try Transaction(from: &reader)
        guard transaction.result == nil else {
            throw DatabaseError(.invalidRequest, "protocol error: only a leader logs results")
        }
        node.costs.transactionalTables.recordTables(of: transaction, now: context.now) {
            store.state.shards[$0]?.shard.table
        }
        // Records that there is no time to look up count as the worst that they can be.
        let end = context.now + TurnShares.engineShare
        if try holds(operation, transaction, waiter, lookingUntil: end) { return true }
        guard let program = transaction.program else {
            return try log(operation, transaction, waiter, lookingUntil: end)
        }
        try programs.admit(program, waiter, within: EnclosingTransaction(operation))
        return true
    }

    /// False as for `takeUpdate`. `programKeys`: those that the transaction's program has used.
    func log(
        _ operation: ClientOperation, _ transaction: Transaction, _ waiter: Waiter,
        lookingUntil end: Instant, programKeys: [RequestQueue.Subject] = []
    ) throws(DatabaseError) -> Bool {
        var subjects: [RequestQueue.Subject] = []
        for operation in transaction.operations {
            _ = try store.locate(operation)
            subjects.append(try subject(operation, looks: context.now <= end))
        }
        let updates = subjects.reduce(0) { $0 + $1.demand.updateCount }
        guard updates <= Limits.commandFieldsMax else {
            throw DatabaseError(
                .tooLarge,
                "transaction too large: \(updates) fields in one transaction, at most"
                    + " \(Limits.commandFieldsMax) are allowed")
        }
        let isTaken = try resolvingAbsences(in: transaction, operation).withRawBytes {
            (bytes) throws(DatabaseError) in
            try log(bytes, subjects + programKeys, waiter, recordCount: transaction.recordCount)
        }
        guard isTaken else { return false }
        for one in transaction.operations { counter.count(one, try store.locate(one), waiter) }
        return true
    }

    /// The bytes of `operation`, with `.zero` in place of each valid token of `AbsenceWatches`.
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

    /// Log entries with such operations are unknown to the first release. A router that sends one knows of the format version already,
    /// and this node does in a moment.
    private func checkLevel() throws(DatabaseError) {
        guard context.formatVersion < .loggedUpdates else { return }
        throw DatabaseError(
            .unavailable,
            "this feature requires cluster format version 2, but the cluster is at"
                + " \(context.formatVersion.rawValue): see kvctl upgrade status"
        )
    }

    /// The record that the operation depends on, which `store.key` names. Throws when no replica could read the
    /// operation.
    private func subject(_ operation: ClientOperation, looks: Bool = true) throws(DatabaseError)
        -> RequestQueue.Subject
    {
        let key = store.key.bytes
        return RequestQueue.Subject(
            keyHash: stableHash(key),
            presentBytes: looks
                ? try store.engine.get(key) { $0?.count ?? 0 } : Limits.valueBytesMax,
            demand: try operation.demand())
    }

    private func log(
        _ operation: UnsafeRawBufferPointer, _ subjects: [RequestQueue.Subject], _ waiter: Waiter,
        recordCount: Int = 1
    ) throws(DatabaseError) -> Bool {
        if let lack = disk.lackOfSpace, subjects.contains(where: \.demand.needsSpace) { throw lack }
        if waiter.slot >= 0,
            subjects.contains(where: { programs.reservations.isReserved($0.keyHash) })
        {
            return false
        }
        let responseBytes = subjects.reduce(0) {
            $0 + ($1.demand.answersValue ? $1.presentBytes : 0)
        }
        guard node.sessions[waiter]?.isBusy(for: responseBytes) != true else { return false }
        switch requests.update(operation, subjects, waiter, recordCount: recordCount) {
        case .taken: markDirty()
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

    // MARK: Expiry

    private static let expiry = {
        var writer = ByteWriter()
        RecordUpdate(.expire).encode(into: &writer)
        return writer.take()
    }()

    /// Has the log say that a record, or fields of an inline hash, are over, if they are: from then
    /// on they are for every leader. `hash`: of the storage key. `recordBytes`: of a hash that may
    /// keep other fields.
    func logExpiry(
        of routedKey: Bytes, _ hash: UInt64, in owned: OwnedShard, recordBytes: Int = 0
    ) throws(DatabaseError) {
        var writer = ByteWriter(reserving: ClientOperation.headerByteCount + routedKey.count + 1)
        routedKey.withUnsafeBytes { routedKey in
            let key = UnsafeRawBufferPointer(
                rebasing: routedKey[owned.partitioning.prefixByteCount...])
            Self.expiry.withUnsafeBytes {
                writer.writeOperation(
                    group: group, shard: owned.shard.id, epoch: owned.shard.epoch,
                    code: .updateName, key: key, value: $0)
            }
        }
        try writer.bytes.withRawBytes { (bytes) throws(DatabaseError) in
            try enqueue(bytes, keyHash: hash, waiter: .noOne, recordBytes: 2 * recordBytes)
        }
        context.metrics.expiredRecords.increment()
    }
}
