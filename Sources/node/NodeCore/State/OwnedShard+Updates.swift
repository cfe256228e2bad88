// Updates: ValueCore decides what becomes of a value, the shard's phase what is left in its place.

import KVBase
import ShardCore
import ValueCore

extension OwnedShard {
    /// Decides the effect of an `update` or `updateKey`, identically on every replica. `time` is the group time, and
    /// `record` the key's current record, or nil. Throws if the record is damaged or the update is malformed.
    ///
    /// Precondition: shard, epoch and range were checked with `GroupState.owned`.
    public func decide(
        _ operation: ClientOperation, sequencer: Sequencer, at time: Timestamp,
        routedKey: UnsafeRawBufferPointer, record: StoredRecord?
    ) throws(DatabaseError) -> WriteDecision {
        var decision = WriteDecision(sequencer)
        let version = record?.version
        decision.previous = version?.found(at: time) ?? .zero
        decision.error =
            objection(to: sequencer) ?? objection(to: version, routedKey, operation.flags)
            ?? operation.objection(to: decision.previous)
        if decision.error != nil { return decision }
        do throws(DatabaseError) {
            let present = record.flatMap { $0.isTombstone ? nil : $0.value }
            decision.adopt(try operation.outcome(for: present, at: time), of: operation, in: self)
        } catch {
            if error.code == .malformed { throw error }
            decision.error = error
        }
        return decision
    }

    /// Returns the error that aborts a transaction logged with `sequencer`, given the stored `version` of one of its
    /// keys, or nil if that key does not abort it.
    public func objection(
        to transaction: ClientOperation, sequencer: Sequencer, version: RecordVersion?,
        routedKey: UnsafeRawBufferPointer
    ) -> DatabaseError? {
        objection(to: sequencer) ?? objection(to: version, routedKey, transaction.flags)
    }
}

extension WriteDecision {
    /// Sets this decision's effect and response from the `outcome` of an update. In an importing shard, a removal
    /// leaves a tombstone.
    public mutating func adopt(
        _ outcome: ValueOutcome, of operation: ClientOperation, in owned: OwnedShard
    ) {
        switch outcome.effect {
        case .unchanged: sequencer = previous
        case .removed: effect = owned.isImporting ? .putTombstone : .remove
        case .put(let value): effect = .putNew(value)
        }
        response = operation.response(with: outcome)
    }
}

extension Transaction.Watched {
    /// Returns the error that aborts the transaction if the watched record has changed, or nil if it has not. `found`
    /// is the record's current sequencer, or `.zero` if there is no record.
    public func objection(to found: Sequencer) -> DatabaseError? {
        guard found != sequencer else { return nil }
        return DatabaseError(
            .conditionFailed,
            found == .zero
                ? "transaction aborted: a watched record was deleted"
                : "transaction aborted: a watched record was modified and now has sequencer \(found)"
        )
    }
}

extension ClientOperation {
    fileprivate func outcome(
        for present: StoredValue?, at time: Timestamp
    ) throws(DatabaseError) -> ValueOutcome {
        guard code == .update else { return try RecordUpdate(value).apply(to: present, at: time) }
        let field = try present?.found(at: time)
        try field?.expect(.string)
        return try ValueUpdate(value).apply(to: field, at: time, isField: true)
    }

    fileprivate func response(with outcome: ValueOutcome) -> Bytes {
        var writer = ByteWriter()
        outcome.response.encode(into: &writer)
        if code == .updateKey {
            writer.write(list: outcome.fields) { writer, field in field.encode(into: &writer) }
        }
        return writer.take()
    }
}

extension ValueUpdate {
    /// Decodes an update, which must use all of `bytes`.
    init(_ bytes: UnsafeRawBufferPointer) throws(DatabaseError) {
        var reader = ByteReader(bytes)
        try self.init(from: &reader)
        try reader.expectEnd()
    }
}
