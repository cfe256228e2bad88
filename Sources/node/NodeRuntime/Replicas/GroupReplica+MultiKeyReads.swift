// `lookMany`: several keys read at one position of the log, without a log entry.

import KVBase
import Metrics
import NodeCore
import ShardCore
import StorageAPI
import WireProtocol

extension GroupReplica {
    /// The router repeats the read as a transaction, which can wait for a former owner, expire records and spread
    /// slow lookups over several turns.
    private static let needsLog = DatabaseError(
        .refused, "this multi-key read must be retried as a transaction to be consistent")

    /// Answers now, or behind the last pending write to any of the keys. False: the operation has to come again.
    func takeMultiKeyRead(_ operation: ClientOperation, _ waiter: Waiter) throws(DatabaseError)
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
                throw ReplicaStore.answersAreTooLarge
            }
            guard node.sessions[waiter]?.isBusy(for: responses.count) != true else { return false }
            guard context.now <= end else { throw Self.needsLog }
            subjects.append(
                RequestQueue.Subject(
                    keyHash: stableHash(store.key.bytes), presentBytes: responses.count - before,
                    demand: WriteDemand()))
        }
        switch requests.read(operation.bytes, of: subjects, waiter) {
        case .now: respond(to: waiter, with: responses)
        case .taken: break
        case .full: return false
        }
        for (look, subject) in zip(looks, subjects) {
            let owned = try store.locate(look)
            counter.count(look, owned, waiter)
            counter.countResponse(bytes: subject.presentBytes, owned, waiter)
            node.costs.load.add(
                bytes: subject.presentBytes, to: owned, group: group, routedKey: store.key.routedKey
            )
        }
        context.metrics.gets.increment(by: UInt64(looks.count))
        return true
    }

    /// Answers at the read's position in the batch under construction, whose current entry begins with `sequencer`.
    func serveMultiKeyRead(
        _ operation: ClientOperation, _ waiter: Waiter, _ sequencer: Sequencer
    ) throws(DatabaseError) {
        let looks = try operation.looks()
        var responses = ByteWriter()
        responses.write(UInt32(looks.count))
        for look in looks {
            try store.read(look, sequencer) { responses.writeReply(to: look, $0, $1) }
            guard responses.count <= Limits.atomicBytesMax else {
                throw ReplicaStore.answersAreTooLarge
            }
        }
        respond(to: waiter, with: responses)
    }

    /// Leaves the storage key in `store.key`.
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
            node.responder.reply(waiter, flags: [], sequencer: .zero, payload: $0)
        }
    }
}

extension ClientOperation {
    fileprivate func looks() throws(DatabaseError) -> [ClientOperation] {
        var reader = ByteReader(value)
        let parts = try Transaction(from: &reader)
        guard parts.watched.isEmpty, parts.encodedCount == parts.operations.count,
            parts.operations.allSatisfy({ $0.code == .look })
        else {
            throw DatabaseError(
                .invalidRequest, "protocol error: a multi-key read may contain only read operations"
            )
        }
        return parts.operations
    }
}
