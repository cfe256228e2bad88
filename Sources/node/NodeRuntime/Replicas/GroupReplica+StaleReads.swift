// Reads that any replica may answer, when what it has is not too old.

import KVBase
import Metrics
import NodeCore
import ReplicationCore
import ShardCore
import StorageAPI
import WireProtocol

extension GroupReplica {
    /// Answers with what is applied here, and how old that may be. Such a read has no place among the writes of its
    /// key. A replica that cannot answer says so as one that does not lead, and the router asks another replica. False: it has
    /// to come again.
    func takeStale(_ operation: ClientOperation, _ waiter: Waiter) -> Bool {
        do throws(DatabaseError) {
            let ageMax = try operation.ageMax()
            guard operation.code == .get, !isInstallingSnapshot,
                let age = core.mandate.stateAge(at: context.now), age <= ageMax
            else {
                respondNotLeader(waiter)
                return true
            }
            return try respondStale(operation, waiter, age)
        } catch {
            refuse(waiter, error)
            return true
        }
    }

    private func mayAwaitConversion(_ owned: OwnedShard) throws(DatabaseError) -> Bool {
        let shard = owned.shard
        guard !core.canServeReads(at: context.now),
            conversions.mayInclude(
                shard.id, range: shard.range,
                isConvertedHash: context.cluster.map.tables[shard.table]?.isConvertedHash,
                formatVersion: context.formatVersion)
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
        guard owned.isFinal(store.key.routedKey), try !mayAwaitConversion(owned) else {
            // The record may be elsewhere. The router tries the leader next.
            respondNotLeader(waiter)
            return true
        }
        let time = readTime
        // Nil when what lies there is no record.
        let outcome = try store.engine.get(store.key.bytes) { bytes -> Bool? in
            var found: StoredRecord?
            if let bytes {
                guard let record = StoredRecord(bytes) else { return nil }
                // What is over by the clock of this node alone is over for the clients that read from it.
                if case .there = time.standing(of: record.value), !record.isTombstone {
                    found = record
                }
            }
            let value = found?.response(to: operation)
            guard node.sessions[waiter]?.isBusy(for: value?.count ?? 0) != true else {
                return false
            }
            var payload = ByteWriter(reserving: 8 + (value?.count ?? 0))
            payload.write(age.count)
            if let value { payload.writeRaw(value) }
            counter.countResponse(bytes: value?.count ?? 0, owned, waiter)
            if isLeader, let value {
                node.costs.load.add(
                    bytes: value.count, to: owned, group: group, routedKey: store.key.routedKey)
            }
            payload.bytes.withUnsafeBytes {
                node.responder.reply(
                    waiter, flags: found == nil ? .aged : [.aged, .found],
                    sequencer: found?.sequencer ?? .zero, payload: $0)
            }
            return true
        }
        guard let isTaken = outcome else { throw stopDamaged() }
        guard isTaken else { return false }
        context.metrics.gets.increment()
        if isLeader {
            // It has less time for others, whatever it is asked for.
            counter.count(operation, owned, waiter)
        } else {
            node.costs.tableLoads.add(
                to: owned.shard.table, operations: 1, records: 1, received: operation.key.count)
            node.costs.addToBatch(counter.costRequest(owned, waiter), bytes: operation.key.count)
        }
        return true
    }
}
