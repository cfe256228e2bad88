// Operations that depend on the former owner of a shard: they wait until it told what it holds of their
// key.

import KVBase
import Metrics
import NodeCore
import ReplicationCore
import ShardCore
import ValueCore
import WireProtocol

extension GroupReplica {
    /// True when the operation waits here until the former owner told what it holds of the key.
    /// Whatever comes for a key that is being fetched waits behind it, so that the order stays.
    ///
    /// `store.key` holds the operation's key.
    func waitsForFormerOwner(
        _ operation: ClientOperation, _ owned: OwnedShard, _ waiter: Waiter
    ) throws(DatabaseError) -> Bool {
        if case .owned = owned.phase, copies.fetches.isEmpty { return false }
        guard !operation.flags.contains(.previousImported) else { return false }
        let key = store.key
        let routedKey = Bytes(key.routedKey)
        let pending = copies.fetches.token(of: routedKey, in: operation.shard)
        var former = GroupID.none
        if pending == nil {
            guard case .importing(.group(let source), _, .some) = owned.phase else { return false }
            former = source
            guard operation.dependsOnPrevious,
                !owned.isNewest(try store.version(of: key.bytes), key.routedKey)
            else { return false }
        }
        guard copies.fetches.operationCount < ShardCopies.waitingOperationsMax else {
            context.metrics.copyQueueFull.increment()
            throw DatabaseError(
                .overloaded,
                "too many requests are waiting for shard \(operation.shard), which is being copied; retry later"
            )
        }
        if let pending {
            copies.fetches.append(Bytes(operation.bytes), waiter, to: pending)
            return true
        }
        let now = context.now
        let fetch = PendingFetches.Fetch(
            shard: owned.shard.id, epoch: owned.shard.epoch, routedKey: routedKey,
            token: context.random.next(), asked: now, deadline: now + ShardCopies.operationWait,
            operations: [(Bytes(operation.bytes), waiter)])
        copies.fetches.insert(fetch)
        ask(fetch, of: former)
        return true
    }

    private func ask(_ fetch: PendingFetches.Fetch, of source: GroupID) {
        ask(
            ShardReadRequest(
                of: fetch.routedKey, in: fetch.shard, fetch.epoch, from: source, to: group,
                token: fetch.token))
    }

    /// The former owner has spoken: its record is logged in front of the operations.
    func resume(_ fetch: PendingFetches.Fetch, with response: ShardRecords) {
        guard isSound(response, asked: fetch.asked) else {
            // As a rule the replica has yet to apply the fence. The next tick asks again, not the timeout.
            return copies.fetches.setAsked(fetch.token, to: .origin)
        }
        copies.fetches.remove(fetch.token)
        guard core.canPropose, let owned = try? store.state.owned(fetch.shard, fetch.epoch) else {
            for (_, waiter) in fetch.operations { respondNotLeader(waiter) }
            return
        }
        do throws(DatabaseError) {
            if let record = response.records.first {
                let key = StorageLayout.key(store.id, owned.shard.table, fetch.routedKey)
                let own = try key.withRawBytes { (key) throws(DatabaseError) in
                    try store.version(of: key)?.sequencer ?? .zero
                }
                if own <= record.sequencer, read(fetch, of: key, from: record, owned) { return }
                // Reads need the record on the leader only, and a postponed one asks again and again.
                let isNeeded =
                    fetch.hasWrite && !copies.loggedImports.contains(fetch)
                    ? owned.mustLog(fetched: record.sequencer, own: own, of: fetch.routedKey)
                    : own < record.sequencer
                if isNeeded {
                    try enqueueImport(record, owned)
                    copies.loggedImports.insert(fetch)
                }
            }
        } catch {
            for (_, waiter) in fetch.operations { node.responder.reply(waiter, error: error) }
            return
        }
        let marked = fetch.operations.map { bytes, waiter in (Self.behindImport(bytes), waiter) }
        node.intake.carryOutFirst(marked) { node.intake.admit(marked[$0].0, marked[$0].1) }
    }

    /// Marks that what the former owner has of all that the operation depends on is logged before it.
    static func behindImport(_ operation: Bytes) -> Bytes {
        var marked = operation
        marked[ClientOperation.flagsOffset] |= OperationFlags.previousImported.lowByte
        return marked
    }

    /// Answers when nothing but reads waits, no write of the key is under way, and the former owner's record is not
    /// about to end: nothing need be logged then. False when it is otherwise. Precondition: no newer one is here.
    private func read(
        _ fetch: PendingFetches.Fetch, of key: Bytes, from record: ShardRecords.Record,
        _ owned: OwnedShard
    ) -> Bool {
        // A shard whose copy is finished keeps no tombstones: only its own records count then.
        guard owned.isImporting, core.canServeReads(at: context.now),
            !requests.isWritten(key.withUnsafeBytes { stableHash($0) })
        else { return false }
        for (bytes, _) in fetch.operations {
            let isRead = bytes.withUnsafeBytes { bytes in
                var reader = ByteReader(bytes)
                guard let operation = try? ClientOperation(from: &reader) else { return false }
                return !operation.code.isWrite && !operation.flags.contains(.quorumRead)
            }
            guard isRead else { return false }
        }
        return record.withStored { record in
            // Its deadline counts only now: an older record must not take its place.
            let time = readTime
            var findings: [(StoredRecord?, HashExcerpt?)] = []
            for (bytes, _) in fetch.operations {
                let finding = bytes.withUnsafeBytes { bytes in
                    var reader = ByteReader(bytes)
                    return try? time.standing(
                        of: record.value, ClientOperation(from: &reader).fieldNames())
                }
                // What cannot be read is dealt with once it is logged.
                guard let (standing, excerpt) = finding else { return false }
                switch standing {
                case .there: findings.append((record, excerpt))
                case .over: findings.append((nil, nil))
                case .ending: return false
                }
            }
            node.intake.carryOutFirst(fetch.operations) { index in
                let ((bytes, waiter), (present, excerpt)) = (
                    fetch.operations[index], findings[index]
                )
                return bytes.withUnsafeBytes { bytes in
                    var reader = ByteReader(bytes)
                    guard let operation = try? ClientOperation(from: &reader) else { return true }
                    return respondUnlessBusy(operation, waiter, present, excerpt)
                }
            }
            return true
        }
    }

    /// Answers with what the former owner holds. False: its router is busy.
    private func respondUnlessBusy(
        _ operation: ClientOperation, _ waiter: Waiter, _ record: StoredRecord?,
        _ excerpt: HashExcerpt?
    ) -> Bool {
        if excerpt != nil || !operation.flags.contains(.withoutValue), let record,
            node.sessions[waiter]?.isBusy(for: record.body.count) == true
        {
            return false
        }
        reply(operation, waiter, ReadResponse(record: record, excerpt: excerpt))
        return true
    }

    func expireFetches(_ now: Instant) {
        guard !copies.fetches.isEmpty else { return }
        for fetch in copies.fetches.all(where: { $0.deadline <= now }) {
            copies.fetches.remove(fetch.token)
            for (_, waiter) in fetch.operations {
                node.responder.reply(
                    waiter,
                    error: DatabaseError(
                        .unavailable,
                        "the source group of moving shard \(fetch.shard) does not respond"))
            }
        }
        for fetch in copies.fetches.all(where: { now - $0.asked >= ShardCopies.responseWait }) {
            copies.fetches.setAsked(fetch.token, to: now)
            copies.passOverReplica(asked: fetch.asked, now: now)
            guard case .importing(.group(let source), _, _) = store.state.shards[fetch.shard]?.phase
            else {
                continue
            }
            ask(fetch, of: source)
        }
    }
}
