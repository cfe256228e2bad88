// Transactions on shards that are being copied: what the former owners hold of their keys is logged in front of
// them, so that all of one takes effect or nothing.

import KVBase
import NodeCore
import ReplicationCore
import ShardCore

extension GroupReplica {
    /// True when the transaction waits until the former owners told what they hold of its keys. After `end` they are
    /// asked without a look at what is here.
    func holds(
        _ operation: Operation, _ transaction: Transaction, _ waiter: Waiter,
        lookingUntil end: Instant
    ) throws(DatabaseError) -> Bool {
        guard !operation.flags.contains(.previousImported) else { return false }
        var keys: Set<Bytes> = []
        var asked: [ShardCopies.Page.Part] = []
        func ask(
            _ shard: ShardID, _ epoch: Epoch, _ key: UnsafeRawBufferPointer
        ) throws(DatabaseError) {
            let owned = try store.locate(shard, epoch, key)
            guard case .importing(.group(let source), _, .some) = owned.phase else { return }
            let hasTime = node.now <= end
            let version = hasTime ? try store.version(of: store.key.bytes) : nil
            guard !owned.isNewest(version, store.key.routedKey),
                keys.insert(Bytes(store.key.bytes)).inserted
            else { return }
            asked.append(
                ShardCopies.Page.Part(
                    request: ShardReadRequest(
                        of: Bytes(store.key.routedKey), in: owned.shard.id, owned.shard.epoch,
                        from: source, to: group, token: node.random.next()),
                    asked: node.now, isSurelyNeeded: hasTime))
        }
        for one in transaction.operations { try ask(one.shard, one.epoch, one.key) }
        for watched in transaction.watched { try ask(watched.shard, watched.epoch, watched.key) }
        return try holds(
            operation, waiter, until: asked, bytesMax: ReplicaStore.transactionWorkMax)
    }

    /// All former owners have spoken, or of more than a transaction may read.
    func finishTransaction(_ page: ShardCopies.Page) throws(DatabaseError) {
        if let objection = page.objection { throw objection }
        guard core.canPropose else { return answerNotLeader(page.waiter) }
        for part in page.parts {
            let owned = try store.state.owned(part.request.shard, part.request.epoch)
            // Its copy may be finished: then the record is here.
            guard owned.isImporting, let record = part.answer?.records.first else { continue }
            try enqueueImport(record, owned)
        }
        carryOutBehindImport(page.operation, page.waiter)
    }
}
