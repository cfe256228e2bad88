// Reading single records, by lease or quorum.

import KVBase
import Metrics
import NodeCore
import ReplicationCore
import ShardCore
import StorageAPI
import ValueCore
import WireProtocol

extension GroupReplica {
    /// What `takeRead` makes of a `ReadFinding` while the engine lends the record.
    private enum Step {
        /// Answered, or at its place between the writes of the key.
        case taken
        case comesAgain
        case ending(recordBytes: Int)
        case damaged
    }

    /// By which deadlines are judged now.
    var readTime: ReadTime { ReadTime(floor: store.state.floor, clock: context.versionTime) }

    /// Answers a get or look now or, if `isOrdered`, gives it its place between the writes of its key that are under way. False:
    /// it has to come again. Precondition: `store.key` holds its key.
    func takeRead(
        _ operation: ClientOperation, _ owned: OwnedShard, _ waiter: Waiter, isOrdered: Bool
    ) throws(DatabaseError) -> Bool {
        let key = store.key.bytes
        let names = try operation.code == .look ? operation.fieldNames() : nil
        let step: Step = try store.engine.get(key) { bytes in
            let found: ReadResponse
            let presentBytes: Int
            switch ReadFinding(bytes, for: operation, names, at: readTime) {
            case .response(let response, let byteCount):
                (found, presentBytes) = (response, byteCount)
            case .ending(let recordBytes): return .ending(recordBytes: recordBytes)
            case .damaged: return .damaged
            }
            guard node.sessions[waiter]?.isBusy(for: presentBytes) != true else {
                return .comesAgain
            }
            counter.countResponse(bytes: presentBytes, owned, waiter)
            node.costs.load.add(
                bytes: presentBytes, to: owned, group: group, routedKey: store.key.routedKey)
            let place: RequestQueue.ReadPlace =
                !isOrdered || requests.isEmpty
                ? .now
                : requests.read(
                    operation.bytes, keyHash: stableHash(key), presentBytes: presentBytes, waiter)
            switch place {
            case .now: reply(operation, waiter, found)
            case .taken: break
            case .full: return .comesAgain
            }
            return .taken
        }
        switch step {
        case .taken: return true
        case .comesAgain: return false
        case .ending(let recordBytes):
            return try takePlaceBehindExpiry(operation, owned, waiter, recordBytes)
        case .damaged: throw stopDamaged()
        }
    }

    /// The next entry passes the deadline, and the read is answered behind it.
    private func takePlaceBehindExpiry(
        _ operation: ClientOperation, _ owned: OwnedShard, _ waiter: Waiter, _ recordBytes: Int
    ) throws(DatabaseError) -> Bool {
        guard node.sessions[waiter]?.isBusy(for: recordBytes) != true else { return false }
        let hash = stableHash(store.key.bytes)
        if !requests.willWrite(hash) {
            try logExpiry(
                of: Bytes(store.key.routedKey), hash, in: owned, recordBytes: recordBytes)
        }
        let place = requests.read(
            operation.bytes, keyHash: hash, presentBytes: recordBytes, waiter)
        if case .taken = place { return true }
        return false
    }

    /// What lies in the engine is no record. The client asks the next leader.
    func stopDamaged() -> DatabaseError {
        stop(because: "a record is damaged")
        return DatabaseError(.unavailable, "the replica of group \(group) stopped")
    }

    /// Answers a read at its place in the batch under construction: with what the operations before it
    /// leave of its key. Its entry begins with `sequencer`.
    func serve(_ read: RequestQueue.Read, _ sequencer: Sequencer) throws(DatabaseError) {
        do throws(DatabaseError) {
            try read.operation.withRawBytes { (bytes) throws(DatabaseError) in
                var reader = ByteReader(bytes)
                let operation = try ClientOperation(from: &reader)
                guard operation.code != .lookMany else {
                    return try serveMultiKeyRead(operation, read.waiter, sequencer)
                }
                try store.read(operation, sequencer) {
                    reply(operation, read.waiter, ReadResponse(record: $0, excerpt: $1))
                }
            }
        } catch {
            // A damaged record ends this replica, not the client: the next leader has another one.
            let isDamaged = error.code == .malformed
            if isDamaged {
                respondNotLeader(read.waiter)
            } else {
                node.responder.reply(read.waiter, error: error)
            }
            if isDamaged || error.code == .storageFailed { throw error }
        }
    }

    func reply(_ operation: ClientOperation, _ waiter: Waiter, _ found: ReadResponse) {
        context.metrics.gets.increment()
        if operation.flags.contains(.watches), found.isMissing {
            return node.responder.reply(waiter, flags: [], sequencer: absenceToken(for: operation))
        }
        found.respond(operation) {
            node.responder.reply(waiter, flags: $0, sequencer: $1, payload: $2)
        }
    }

    private func absenceToken(for look: ClientOperation) -> Sequencer {
        // If the shard has changed, no token is valid for the key.
        let key = (try? store.locate(look)).map { _ in stableHash(store.key.bytes) } ?? 0
        return store.absenceWatches.token(for: key, nonce: context.random.next())
    }
}
