// What the leader does for shards that it imports, however their records are copied: progress, pauses, and reads
// from the former owner. `ShardTransfers` copies the records.

import KVBase
import NodeCore
import ReplicationCore
import ShardCore
import StorageAPI
import WireProtocol

extension GroupReplica: ImportingReplica {
    // MARK: The copy

    /// Only the tick goes through all that waits: thousands of answers may come at once.
    func tickCopies(_ now: Instant) {
        if !copies.isIdle, mayCopy {
            expireFetches(now)
            expirePages(now)
            expireTransactions(now)
        }
        continueCopies()
    }

    /// Called every tick on the leader, and on every replica when a shard or a cursor has changed.
    func continueCopies() {
        if context.formatVersion < .bulkTransfers {
            continueChunkedCopy()
        } else {
            chunkedCopy = nil
        }
        shardTransfers.poll()
    }

    /// Reports the progress of every copy that this replica leads.
    func copyReports() -> [CopyReport] {
        guard isLeader, core.canPropose, !isFailed else { return [] }
        return store.imports.compactMap { id in
            guard let owned = store.state.shards[id],
                case .importing(let source, _, let cursor) = owned.phase
            else { return nil }
            let account = importProgress.account(of: owned)
            // A verification must follow the `resync` that a suspect leader is about to log.
            var report = CopyReport(
                shard: id, epoch: owned.shard.epoch, isWhole: cursor == nil && !store.isSuspect,
                bytes: account.bytes.total ?? 0, records: account.records,
                isThrottled: disk.scheduler.isThrottled(.move)
            )
            if cursor != nil, case .archive = source {
                report.problem = disk.lackOfSpareSpace ?? node.archiveReads.problem(of: id)
            }
            return report
        }
    }

    func ask(_ request: ShardReadRequest) {
        let own = context.cluster.node
        let others = (context.cluster.map.groups[request.source]?.placements ?? []).filter {
            $0.node != own
        }
        let isHere =
            node.replicas[request.source]?.isFenced(request.shard, for: request.epoch) == true
        let target = isHere || others.isEmpty ? own : others[copies.turn % others.count].node
        if target == own {
            return node.shardReads.receive(
                ShardRead(request: request, requester: target, came: context.now))
        }
        context.peers.send(.shardRead, to: target) { request.encode(into: &$0) }
    }

    func receive(_ response: ShardRecords) {
        if chunkedCopy?.receive(response) == true { return }
        if let fetch = copies.fetches[response.token] {
            resume(fetch, with: response)
        } else if let index = copies.pages.firstIndex(where: {
            $0.unanswered[response.token] != nil
        }) {
            receivePart(response, index)
        } else if !programs.receive(response) {
            receiveForTransaction(response)
        }
    }

    func isSound(_ response: ShardRecords, asked: Instant) -> Bool {
        if response.error == nil, response.digest == ShardRecords.digest(of: response.records) {
            return true
        }
        // Asked again, of another replica, once this one counts as silent.
        copies.passOverReplica(asked: asked, now: context.now)
        return false
    }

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
                ).encode(for: group, into: &writer)
            }
        }
        let key = StorageLayout.key(store.id, owned.shard.table, record.routedKey)
        let hash = key.withUnsafeBytes { stableHash($0) }
        try enqueue(unawaited: writer.bytes, keyHash: hash)
    }

    func enqueueSlice(_ command: Bytes) throws(DatabaseError) -> LogIndex {
        // Counting as a full entry keeps it alone in one, where followers look for it.
        let isQueued = command.withUnsafeBytes {
            requests.write($0, keyHash: nil, .noOne, recordCount: RequestQueue.entryOperationsMax)
        }
        guard isQueued else { throw queueIsFull() }
        markDirty()
        return lastQueuedEntry
    }

    // MARK: Operations that depend on the former owner

    /// The leadership is gone: none of what waits here was logged.
    func abandonCopies() {
        abandonTransactions()
        let fetches = copies.fetches
        let pages = copies.pages
        chunkedCopy = nil
        importProgress.reset()
        copies = ShardCopies()
        if isFailed { shardTransfers.reset() }
        for page in pages { respondNotLeader(page.waiter) }
        for fetch in fetches.all {
            for (_, waiter) in fetch.operations { respondNotLeader(waiter) }
        }
    }
}
