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
    /// What `takeRead` finds in the engine.
    private enum Finding {
        /// Answered, or at its place between the writes of the key.
        case taken
        case comesAgain
        /// It, or a field that is asked for, is over by this node's clock alone. Of the hash that may be left:
        case ending(recordBytes: Int)
        case damaged
    }

    /// By which deadlines are judged now. Only records that have one, or fields, are worth a look at the clock.
    var readTime: ReadTime { ReadTime(floor: store.state.floor, clock: node.versionTime) }

    /// Answers a get or look now, or gives it its place between the writes of its key that are under way. False:
    /// it has to come again. Precondition: `store.key` holds its key.
    func takeRead(
        _ operation: Operation, _ owned: OwnedShard, _ waiter: Waiter
    ) throws(DatabaseError) -> Bool {
        let key = store.key.bytes
        let names = try operation.code == .look ? operation.fieldNames() : nil
        let finding: Finding = try store.engine.get(key) { bytes in
            var record: StoredRecord?
            var excerpt: HashExcerpt?
            if let bytes {
                record = StoredRecord(bytes)
                guard let found = record else { return .damaged }
                if found.value.deadline != .never || found.value.kind == .hash {
                    guard let (standing, fields) = try? readTime.standing(of: found.value, names)
                    else { return .damaged }
                    switch standing {
                    case .there: excerpt = fields
                    case .over: record = nil
                    case .ending:
                        return .ending(
                            recordBytes: found.value.kind == .hash ? bytes.count : 0)
                    }
                }
            }
            let presentBytes =
                excerpt?.body.count
                ?? (operation.flags.contains(.withoutValue) ? 0 : bytes?.count ?? 0)
            guard node.sessions[waiter]?.isBusy(for: presentBytes) != true else {
                return .comesAgain
            }
            node.tableLoads.add(to: owned.shard.table, sent: presentBytes)
            node.load.add(bytes: presentBytes, to: owned, group: group)
            let place: RequestQueue.ReadPlace =
                requests.isEmpty
                ? .now
                : requests.read(
                    operation.bytes, keyHash: stableHash(key), presentBytes: presentBytes, waiter)
            switch place {
            case .now: answer(operation, waiter, record, excerpt)
            case .taken: break
            case .full: return .comesAgain
            }
            return .taken
        }
        switch finding {
        case .taken: return true
        case .comesAgain: return false
        case .ending(let recordBytes):
            return try takePlaceBehindExpiry(operation, owned, waiter, recordBytes)
        case .damaged: throw stopDamaged()
        }
    }

    /// The next entry passes the deadline, and the read is answered behind it.
    private func takePlaceBehindExpiry(
        _ operation: Operation, _ owned: OwnedShard, _ waiter: Waiter, _ recordBytes: Int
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
                let operation = try Operation(from: &reader)
                try store.read(operation, sequencer) { answer(operation, read.waiter, $0, $1) }
            }
        } catch {
            // A damaged record ends this replica, not the client: the next leader has another one.
            let isDamaged = error.code == .malformed
            if isDamaged {
                answerNotLeader(read.waiter)
            } else {
                node.answer(read.waiter, error: error)
            }
            if isDamaged || error.code == .storageFailed { throw error }
        }
    }

    /// Answers a get or look with the record of its key; nil: there is none, or it is over. `excerpt`: the fields that
    /// it wants of a small hash.
    func answer(
        _ operation: Operation, _ waiter: Waiter, _ record: StoredRecord?, _ excerpt: HashExcerpt?
    ) {
        node.metrics.gets.increment()
        guard let record, !record.isTombstone else {
            node.answer(waiter, flags: [], sequencer: .zero)
            return
        }
        guard let excerpt else {
            return node.answer(
                waiter, flags: .found, sequencer: record.sequencer,
                payload: record.answer(to: operation))
        }
        excerpt.body.withUnsafeBytes {
            node.answer(waiter, flags: .found, sequencer: record.sequencer, payload: $0)
        }
    }
}
