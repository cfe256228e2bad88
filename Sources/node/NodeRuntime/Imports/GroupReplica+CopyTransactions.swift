// Transactions on shards that are being copied: what the former owners hold of their keys is logged in front of
// them, so that all of one takes effect or nothing.

import KVBase
import Metrics
import NodeCore
import ReplicationCore
import ShardCore
import ValueCore

extension GroupReplica {
    /// True when the transaction waits here, since the former owner may have a newer record of one of its keys.
    func holds(
        _ operation: ClientOperation, _ transaction: Transaction, _ waiter: Waiter,
        lookingUntil end: Instant
    ) throws(DatabaseError) -> Bool {
        guard !store.imports.isEmpty, !operation.flags.contains(.previousImported) else {
            return false
        }
        var needs: [(key: WaitingTransactions.Key, need: WaitingTransactions.Need)] = []
        func require(_ need: WaitingTransactions.Need, in owned: OwnedShard) throws(DatabaseError) {
            guard case .importing(.group(let source), _, .some) = owned.phase else { return }
            // What was written here since need not wait behind questions to a silent former owner.
            let version = context.now <= end ? try store.version(of: store.key.bytes) : nil
            guard !owned.isNewest(version, store.key.routedKey) else { return }
            let key = WaitingTransactions.Key(
                shard: owned.shard.id, epoch: owned.shard.epoch, source: source,
                routedKey: Bytes(store.key.routedKey))
            needs.append((key, need))
        }
        for one in transaction.operations {
            try require(one.dependsOnPrevious ? .value : .nothing, in: store.locate(one))
        }
        for watched in transaction.watched {
            try require(.version, in: store.locate(watched.shard, watched.epoch, watched.key))
        }
        guard !needs.isEmpty else { return false }
        guard
            copies.transactions.add(
                Bytes(operation.bytes), waiter, needs: needs,
                deadline: context.now + ShardCopies.operationWait)
        else {
            context.metrics.copyQueueFull.increment()
            throw DatabaseError(
                .overloaded,
                "too many transactions are waiting for shards that are being copied; retry later")
        }
        markDirty()
        return true
    }

    /// At the end of a turn, and as far as that has time.
    func continueTransactions() {
        guard !copies.transactions.isEmpty else { return }
        guard mayCopy else { return abandonTransactions() }
        copies.transactions.didApply(through: store.state.applied.index)
        while context.now <= context.shares.importing.end(from: context.now) {
            switch copies.transactions.takeOutcome() {
            case .ready(let operation, let waiter, let deadline):
                guard node.sessions[waiter] != nil,
                    !node.intake.admit(Self.behindImport(operation), waiter)
                else { continue }
                // Among the postponed requests of its router it would lose the mark, and begin again.
                copies.transactions.keepReady(operation, waiter, deadline: deadline)
            case .tooLarge(let waiter): refuse(waiter, ReplicaStore.transactionIsTooLarge)
            case .failed(let error, let waiter): refuse(waiter, error)
            case nil:
                let token = context.random.next()
                guard let key = copies.transactions.ask(token: token, at: context.now) else {
                    return
                }
                look(for: key, token)
            }
        }
        node.postpone(self)
    }

    /// The former owner is asked unless this group has something newer.
    private func look(for key: WaitingTransactions.Key, _ token: UInt64) {
        do throws(DatabaseError) {
            let owned = try store.state.owned(key.shard, key.epoch)
            let version = try StorageLayout.key(store.id, owned.shard.table, key.routedKey)
                .withRawBytes { (stored) throws(DatabaseError) in try store.version(of: stored) }
            let isHere = key.routedKey.withUnsafeBytes { owned.isNewest(version, $0) }
            if isHere { copies.transactions.pass(token) } else { ask(for: key, token) }
        } catch {
            copies.transactions.fail(token, error)
        }
    }

    private func ask(for key: WaitingTransactions.Key, _ token: UInt64) {
        ask(
            ShardReadRequest(
                of: key.routedKey, in: key.shard, key.epoch, from: key.source, to: group,
                token: token))
    }

    func receiveForTransaction(_ response: ShardRecords) {
        markDirty()
        let token = response.token
        guard let question = copies.transactions.question(token) else {
            return copies.transactions.pass(token)
        }
        guard isSound(response, asked: question.asked) else { return }
        do throws(DatabaseError) {
            let owned = try store.state.owned(question.key.shard, question.key.epoch)
            // Its copy may be finished: then the record is here.
            guard owned.isImporting, let record = response.records.first else {
                return copies.transactions.pass(token)
            }
            // Watched records have no limit of bytes, and could use up the room that deletes need.
            if question.need == .version, let lack = disk.lackOfSpace { throw lack }
            guard copies.transactions.canLogMore else {
                return copies.transactions.putBack(token)
            }
            try enqueueImport(record, owned)
            let entry = lastQueuedEntry
            let bytes = record.withStored { $0.value.content.count }
            copies.transactions.didLog(token, bytes: bytes, in: entry)
        } catch {
            copies.transactions.fail(token, error)
        }
    }

    func expireTransactions(_ now: Instant) {
        guard !copies.transactions.isEmpty else { return }
        for (token, question) in copies.transactions.tick(
            at: now, silence: ShardCopies.responseWait)
        {
            copies.passOverReplica(asked: question.asked, now: now)
            ask(for: question.key, token)
        }
        markDirty()
    }

    /// Records that were queued for them, or for fetches, may not reach the log.
    func abandonTransactions() {
        copies.loggedImports = LoggedImports()
        for waiter in copies.transactions.removeAll() { respondNotLeader(waiter) }
    }
}
