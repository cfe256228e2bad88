// The way in for writes that depend on what is there: updates, and transactions of several operations.

import KVBase
import Metrics
import NodeCore
import ShardCore
import StorageAPI
import ValueCore

extension GroupReplica {
    /// Gives an update its place. False: enough answers are on their way, and it has to come again.
    /// Precondition: `store.key` holds its key.
    func takeUpdate(_ operation: Operation, _ waiter: Waiter) throws(DatabaseError) -> Bool {
        try checkLevel()
        return try log(operation, [try subject(operation)], waiter)
    }

    /// The same for a transaction. Every shard that it names must be here.
    func takeTransaction(_ operation: Operation, _ waiter: Waiter) throws(DatabaseError) -> Bool {
        try checkLevel()
        var reader = ByteReader(operation.value)
        let transaction = try Transaction(from: &reader)
        // Records that there is no time to look up count as the worst that they can be.
        let end = node.now + NodeServer.engineShare
        if try holds(operation, transaction, waiter, lookingUntil: end) { return true }
        var subjects: [RequestQueue.Subject] = []
        for operation in transaction.operations {
            _ = try store.locate(operation)
            subjects.append(try subject(operation, looks: node.now <= end))
        }
        let updates = subjects.reduce(0) { $0 + $1.demand.updateCount }
        guard updates <= Limits.commandFieldsMax else {
            throw DatabaseError(
                .tooLarge,
                "\(updates) fields in one transaction, at most \(Limits.commandFieldsMax)")
        }
        guard try log(operation, subjects, waiter, recordCount: transaction.recordCount) else {
            return false
        }
        for one in transaction.operations { count(one, try store.locate(one)) }
        return true
    }

    /// Log entries with such operations are unknown to the first release. Whoever sends one knows of the level already,
    /// and this node does in a moment.
    private func checkLevel() throws(DatabaseError) {
        guard node.level < .second else { return }
        throw DatabaseError(
            .unavailable,
            "this needs level 2 of the cluster, in force is \(node.level.rawValue): see kvctl upgrade status"
        )
    }

    /// The record that the operation depends on, which `store.key` names. Throws when no replica could read the
    /// operation.
    private func subject(_ operation: Operation, looks: Bool = true) throws(DatabaseError)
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
        _ operation: Operation, _ subjects: [RequestQueue.Subject], _ waiter: Waiter,
        recordCount: Int = 1
    ) throws(DatabaseError) -> Bool {
        if let lack = disk.lackOfRoom, subjects.contains(where: \.demand.needsRoom) { throw lack }
        let answerBytes = subjects.reduce(0) {
            $0 + ($1.demand.answersValue ? $1.presentBytes : 0)
        }
        guard node.sessions[waiter]?.isBusy(for: answerBytes) != true else { return false }
        switch requests.update(operation.bytes, subjects, waiter, recordCount: recordCount) {
        case .taken: markDirty()
        case .full: return false
        case .refused: throw queueIsFull()
        }
        return true
    }

    // MARK: Expiry

    private static let expiry = {
        var writer = ByteWriter()
        RecordUpdate(.expire).encode(into: &writer)
        return writer.take()
    }()

    /// Has the log say that a record, or fields of a small hash, are over, if they are: from then on they are for every
    /// leader. `hash`: of the storage key. `recordBytes`: of a hash that may keep other fields.
    func logExpiry(
        of routedKey: Bytes, _ hash: UInt64, in owned: OwnedShard, recordBytes: Int = 0
    ) throws(DatabaseError) {
        var writer = ByteWriter(reserving: Operation.headerByteCount + routedKey.count + 1)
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
        node.metrics.expiredRecords.increment()
    }
}
