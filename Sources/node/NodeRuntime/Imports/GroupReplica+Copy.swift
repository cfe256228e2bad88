// What the leader does for shards that it imports, however their records are copied: progress, pauses, and reads
// from the former owner. `ShardTransfers` copies the records.

import KVBase
import NodeCore
import ReplicationCore
import ShardCore
import StorageAPI
import WireProtocol

extension GroupReplica {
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

    var mayCopy: Bool { isLeader && core.canPropose && !isFailed }

    /// Called every tick on the leader, and on every replica when a shard or a cursor has changed.
    func continueCopies() {
        if node.level < .bulkTransfers { continueChunks() } else { copies.chunks.removeAll() }
        shardTransfers.poll()
    }

    /// The cursor has passed these records.
    func countCopied(bytes: UInt64, records: UInt64, of owned: OwnedShard) {
        guard isLeader else { return }
        var account = account(of: owned)
        account.records += records
        if account.bytes.add(bytes) { node.controllers.reportSoon() }
        copies.accounts.set(account, for: owned.shard.id)
    }

    func isCopyHeld(of shard: ShardID) -> Bool {
        node.now < copies.accounts[shard]?.heldUntil ?? .origin
    }

    private func account(of owned: OwnedShard) -> ShardCopies.Account {
        if let known = copies.accounts[owned.shard.id], known.epoch == owned.shard.epoch {
            return known
        }
        return ShardCopies.Account(epoch: owned.shard.epoch)
    }

    /// Lets the copy of a shard rest for a while; operations still fetch what they need.
    func holdCopy(of shard: ShardID, for time: Nanoseconds = NodeCommand.holdTime) {
        guard let owned = store.state.shards[shard] else { return }
        var account = account(of: owned)
        account.heldUntil = node.now + time
        copies.accounts.set(account, for: shard)
    }

    /// Of every copy that this replica leads.
    func copyReports() -> [CopyReport] {
        guard isLeader, core.canPropose, !isFailed else { return [] }
        return store.imports.compactMap { id in
            guard let owned = store.state.shards[id],
                case .importing(let source, _, let cursor) = owned.phase
            else { return nil }
            let account = account(of: owned)
            // A verification must follow the `resync` that a suspect leader is about to log.
            var report = CopyReport(
                shard: id, epoch: owned.shard.epoch, isWhole: cursor == nil && !store.isSuspect,
                bytes: account.bytes.total ?? 0, records: account.records,
                isThrottled: disk.scheduler.isThrottled(.move)
            )
            if cursor != nil, case .archive = source {
                report.problem = disk.lackOfSpareRoom ?? node.restores.problem(of: id)
            }
            return report
        }
    }

    func ask(_ request: ShardReadRequest) {
        let own = node.cluster.node
        let others = (node.cluster.map.groups[request.source]?.placements ?? []).filter {
            $0.node != own
        }
        let isHere =
            node.replica(request.source)?.isFenced(request.shard, for: request.epoch) == true
        let target = isHere || others.isEmpty ? own : others[copies.turn % others.count].node
        if target == own {
            return node.receive(ShardRead(request: request, asker: target, came: node.now))
        }
        node.peers.send(.shardRead, to: target) { request.encode(into: &$0) }
    }

    func receive(_ answer: ShardRecords) {
        if let place = copies.chunks.firstIndex(where: { $0.token == answer.token }) {
            install(answer, place)
        } else if let fetch = copies.fetches[answer.token] {
            resume(fetch, with: answer)
        } else if let place = copies.pages.firstIndex(where: { $0.unanswered[answer.token] != nil })
        {
            receivePart(answer, place)
        } else if !programs.receive(answer) {
            receiveForTransaction(answer)
        }
    }

    func isSound(_ answer: ShardRecords, asked: Instant) -> Bool {
        if answer.error == nil, answer.digest == ShardRecords.digest(of: answer.records) {
            return true
        }
        // Asked again, of another replica, once this one counts as silent.
        copies.passOverReplica(asked: asked, now: node.now)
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
        try writer.bytes.withRawBytes { (bytes) throws(DatabaseError) in
            try enqueue(bytes, keyHash: hash, waiter: .noOne)
        }
    }

    // MARK: Operations that depend on the former owner

    /// The leadership is gone: none of what waits here was logged.
    func abandonCopies() {
        abandonTransactions()
        let fetches = copies.fetches
        let pages = copies.pages
        copies.grantRequest?.cancel()
        copies = ShardCopies()
        if isFailed { shardTransfers.reset() }
        for page in pages { answerNotLeader(page.waiter) }
        for fetch in fetches.all {
            for (_, waiter) in fetch.operations { answerNotLeader(waiter) }
        }
    }
}
