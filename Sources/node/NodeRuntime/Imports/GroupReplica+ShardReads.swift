// The former owner of a shard: what lies behind its fence is read by the group that takes the shard over.

import KVBase
import NodeCore
import ShardCore
import StorageAPI

extension HostedReplica {
    /// Whether this replica can serve the group that imports the shard with `epoch`.
    func isFenced(_ shard: ShardID, for epoch: Epoch) -> Bool {
        guard !isFailed, !isInstallingSnapshot, let held = store.state.shards[shard],
            case .fenced = held.phase
        else { return false }
        return held.shard.epoch.next() == epoch
    }
}

extension GroupReplica {

    /// Answers from what lies behind the fence, and gives up where much was deleted. `passesAll`: it does
    /// not, for a node that would take an answer without records for the end of the shard.
    func response(_ request: ShardReadRequest, passesAll: Bool = false) -> ShardRecords {
        do throws(DatabaseError) {
            guard !isFailed, !isInstallingSnapshot else {
                throw DatabaseError(
                    .unavailable,
                    "replica \(id) cannot serve as a copy source: its data is incomplete")
            }
            let held = try store.state.readable(request.shard, request.epoch)
            guard case .fenced = held.phase else {
                throw DatabaseError(
                    .staleEpoch,
                    "cannot copy shard \(request.shard) yet: it is not read-only on this "
                        + "source replica"
                )
            }
            var range = held.shard.range
            if compareBytes(range.start, request.from) < 0 { range.start = request.from }
            if let to = request.to, range.end.map({ compareBytes(to, $0) < 0 }) ?? true {
                range.end = to
            }
            return try read(range, of: held, request, passesAll: passesAll)
        } catch {
            if error.fault != nil { disk.report(error) }
            return ShardRecords(target: request.target, token: request.token, error: error)
        }
    }

    private func read(
        _ range: KeyRange, of held: OwnedShard, _ request: ShardReadRequest, passesAll: Bool
    ) throws(DatabaseError) -> ShardRecords {
        var records: [ShardRecords.Record] = []
        var bytes = 0
        var next: Bytes?
        var isDamaged = false
        guard !range.isEmpty else {
            return ShardRecords(target: request.target, token: request.token)
        }
        let prefix = StorageLayout.keyPrefixByteCount
        func take(_ key: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer) -> Bool {
            if bytes >= request.bytesMax {
                next = Bytes(key[prefix...])
                return false
            }
            guard let record = StoredRecord(value) else {
                isDamaged = true
                return false
            }
            records.append(
                ShardRecords.Record(
                    routedKey: Bytes(key[prefix...]), sequencer: record.sequencer,
                    body: Bytes(record.body)))
            bytes += key.count + value.count
            return true
        }
        let stored = StorageLayout.range(store.id, held.shard.table, range)
        if range.end == range.start + [0] {
            // A single key. A scan would bypass the filters and the record cache, and seek in every level.
            try stored.start.withRawBytes { (key) throws(DatabaseError) in
                try store.engine.get(key) { value in
                    if let value { _ = take(key, value) }
                }
            }
        } else if passesAll {
            try store.engine.scan(stored, take)
        } else if let stop = try store.engine.scan(stored, passing: ListMerge.deletedMax, take) {
            next = stop[prefix...] + [0]
        }
        if isDamaged {
            throw DatabaseError(.storageFailed, "a record of shard \(held.shard.id) is damaged")
        }
        var response = ShardRecords(
            target: request.target, token: request.token, to: next, records: records)
        response.strain = context.times.strain
        return response
    }
}
