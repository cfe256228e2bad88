// Applying transactions: all of one, or nothing.

import KVBase
import NodeCore
import ShardCore
import ValueCore

extension ReplicaStore {
    /// The most bytes of values that one transaction may read and write. That takes milliseconds on every replica.
    static let transactionWorkMax = 16 << 20
    static let transactionIsTooLarge = DatabaseError(
        .tooLarge,
        "transaction too large: the transaction would read and write more than \(transactionWorkMax) bytes"
    )
    static let responsesAreTooLarge = DatabaseError(
        .tooLarge,
        "transaction too large: the responses to the transaction would have more than"
            + " \(Limits.atomicBytesMax) bytes")

    /// Applies a `transact` operation to the open batch: all of its writes, or none. Every replica reads all records
    /// that decide the outcome, whether or not it responds.
    func applyTogether(
        _ operation: ClientOperation, _ sequencer: Sequencer, _ waiter: Waiter?,
        inherited: RequestNumber?
    ) throws(DatabaseError) {
        var reader = ByteReader(operation.value)
        let transaction = try Transaction(from: &reader)
        var responses = ByteWriter()
        let error = try changes.together { () throws(DatabaseError) in
            if let error = try objection(to: transaction, operation, sequencer) { return error }
            return try carryOut(transaction, operation, sequencer, waiter, into: &responses)
        }
        settle(operation, error)
        end(
            waiter, error, error == nil ? sequencer : .zero,
            response: error == nil ? responses.take() : [], inherited: inherited)
    }

    /// Returns the error that aborts the transaction, or nil if it may run. `whole` is the operation that encodes it.
    private func objection(
        to transaction: Transaction, _ whole: ClientOperation, _ sequencer: Sequencer
    ) throws(DatabaseError) -> DatabaseError? {
        func objection(
            _ shard: ShardID, _ epoch: Epoch, _ bytes: UnsafeRawBufferPointer,
            _ watched: Transaction.Watched? = nil
        ) throws(DatabaseError) -> DatabaseError? {
            guard let owned = try? locateInBatch(shard, epoch, bytes) else {
                return Self.movedOn(shard)
            }
            // Reads only what has to be known.
            guard watched != nil || owned.isImporting else { return nil }
            let hash = stableHash(key.bytes)
            // A prefetched version is current, because the batch has changed nothing before this transaction.
            let version =
                if let finding = changes.fetched?.finding(of: key.bytes, hash: hash) {
                    finding.version
                } else { try versionInBatch(hash) }
            return owned.objection(
                to: whole, sequencer: sequencer, version: version, routedKey: key.routedKey)
                ?? watched?.objection(to: version?.found(at: time(of: sequencer)) ?? .zero)
        }
        for operation in transaction.operations {
            let error = try objection(operation.shard, operation.epoch, operation.key)
            if let error { return error }
        }
        for watched in transaction.watched {
            let error = try objection(watched.shard, watched.epoch, watched.key, watched)
            if let error { return error }
        }
        if let result = transaction.result, !owns(result) { return Self.movedOn(result.shard) }
        return transaction.effects.first { !owns($0) }.map { Self.movedOn($0.shard) }
    }

    /// Executes the transaction's operations, and writes their responses. Returns nil on success, or the error that
    /// aborts the transaction, such as exceeding a size limit or using fields of an inline hash that has become a
    /// table. The caller must then undo its changes.
    private func carryOut(
        _ transaction: Transaction, _ whole: ClientOperation, _ sequencer: Sequencer,
        _ waiter: Waiter?, into responses: inout ByteWriter
    ) throws(DatabaseError) -> DatabaseError? {
        let end = changes.workBytes + Self.transactionWorkMax
        responses.write(UInt32(transaction.encodedCount - transaction.effects.count))
        let joined = JoinedUpdates.all(in: transaction)
        /// The results of operations that were executed together with an earlier one, by their index.
        var early: [Int: Bytes] = [:]
        for (index, var operation) in transaction.operations.enumerated() {
            operation.flags.formUnion(whole.flags.intersection(.previousImported))
            if let updates = joined[index] {
                early.merge(try carryOut(updates, operation, sequencer)) { $1 }
            }
            if let response = early.removeValue(forKey: index) {
                responses.writeRaw(response)
            } else if let error = try carryOut(operation, sequencer, waiter, into: &responses) {
                return error
            }
            guard changes.workBytes <= end else { return Self.transactionIsTooLarge }
            guard responses.count <= Limits.atomicBytesMax else { return Self.responsesAreTooLarge }
        }
        guard let result = transaction.result else { return nil }
        TransactionResponse(found: false, sequencer: sequencer, payload: result.value)
            .encode(into: &responses)
        guard responses.count <= Limits.atomicBytesMax || whole.flags.contains(.exemptsResult)
        else {
            return Self.responsesAreTooLarge
        }
        for effect in transaction.effects { try apply(effect, sequencer, nil) }
        return nil
    }

    /// Executes several updates of one hash as a single one, and returns their responses by index in the transaction.
    /// On failure it changes nothing and returns no responses, and the caller runs them one by one.
    private func carryOut(
        _ updates: JoinedUpdates, _ first: ClientOperation, _ sequencer: Sequencer
    ) throws(DatabaseError) -> [Int: Bytes] {
        try updates.encode().withRawBytes { (value) throws(DatabaseError) in
            var operation = first
            operation.value = value
            let owned = try locateInBatch(operation.shard, operation.epoch, operation.key)
            let hash = stableHash(key.bytes)
            let decision = try decide(operation, in: owned, sequencer, hash, asksPrevious: false)
            guard decision.error == nil else { return [:] }
            carryOut(decision, value, hash)
            var responses: [Int: Bytes] = [:]
            for (part, payload) in zip(updates.parts, try updates.answers(from: decision.response))
            {
                var writer = ByteWriter()
                writer.write(decision, payload)
                responses[part.index] = writer.take()
            }
            return responses
        }
    }

    private func carryOut(
        _ operation: ClientOperation, _ sequencer: Sequencer, _ waiter: Waiter?,
        into responses: inout ByteWriter
    ) throws(DatabaseError) -> DatabaseError? {
        guard operation.code.isWrite else {
            var (claimant, isPaged) = (TableID?.none, false)
            try read(operation, sequencer) { record, excerpt in
                // An empty list of fields asks only for the deadline, which a table's name has like any other key.
                if operation.value.count > 4 { claimant = try? record?.value.table() }
                isPaged = record?.value.kind == .pagedHash
                responses.writeReply(to: operation, record, excerpt)
            }
            if isPaged, operation.flags.contains(.abortsOnError) { return .isPagedHash }
            return claimant.map { .isTable($0) }
        }
        let owned = try locateInBatch(operation.shard, operation.epoch, operation.key)
        let hash = stableHash(key.bytes)
        let decision = try decide(
            operation, in: owned, sequencer, hash,
            asksPrevious: operation.flags.contains(.wantsPrevious))
        if let error = decision.error, operation.flags.contains(.abortsOnError) { return error }
        if decision.error?.code == .hasPages { return decision.error }
        if let error = decision.error, error.code == .isTable,
            case .fields = try RecordUpdate(operation.value).action
        {
            return error
        }
        carryOut(decision, operation.value, hash)
        changes.countRewrite(decision, by: operation, in: owned, for: waiter)
        responses.write(
            decision, decision.error.map { Bytes($0.message.utf8) } ?? decision.response)
        return nil
    }
}

extension ByteWriter {
    fileprivate mutating func write(_ decision: WriteDecision, _ payload: Bytes) {
        payload.withUnsafeBytes { payload in
            TransactionResponse(
                error: decision.error?.code, found: decision.previous != .zero,
                sequencer: decision.error == nil ? decision.sequencer : decision.previous,
                payload: payload
            ).encode(into: &self)
        }
    }

    mutating func writeReply(
        to operation: ClientOperation, _ record: StoredRecord?, _ excerpt: HashExcerpt?
    ) {
        func write(_ payload: UnsafeRawBufferPointer) {
            TransactionResponse(
                found: record != nil, sequencer: record?.sequencer ?? .zero, payload: payload
            ).encode(into: &self)
        }
        if let excerpt {
            excerpt.body.withUnsafeBytes { write($0) }
        } else {
            write(record?.response(to: operation) ?? UnsafeRawBufferPointer(start: nil, count: 0))
        }
    }
}
