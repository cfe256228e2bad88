// Which records requests and entries are going to read, by their storage keys.
//
// A key too many or too few costs time and changes no result. So what cannot be decoded or located has none here:
// whoever carries it out says what is wrong with it.

import KVBase
import NodeCore
import QuorumCore
import ShardCore

extension ReplicaStore {
    /// While it is taken in. Puts and deletes look only when they are applied.
    func keysRead(taking operation: Operation) -> [Bytes] {
        switch operation.code {
        case .get, .look, .update, .updateName:
            keys(operation.shard, operation.epoch, operation.key)
        case .transact:
            Self.transaction(operation)?.operations.flatMap { keys($0.shard, $0.epoch, $0.key) }
                ?? []
        case .put, .delete, .list: []
        }
    }

    func keysRead(taking request: QuorumRequest) -> [Bytes] {
        request.content.mayChange ? [] : keys(request.content, in: request.shard)
    }

    /// `isAwaited`: somebody hears from this replica whether there was a record before.
    func keysRead(applying step: LoggedStep, isAwaited: Bool) -> [Bytes] {
        switch step {
        case .write(let operation) where operation.code == .transact:
            guard let transaction = Self.transaction(operation) else { return [] }
            return transaction.watched.flatMap { keys($0.shard, $0.epoch, $0.key) }
                + transaction.operations.filter(\.dependsOnPrevious).flatMap {
                    keys($0.shard, $0.epoch, $0.key)
                }
        case .write(let operation):
            let onlyTells =
                (operation.code == .put || operation.code == .delete)
                && !operation.flags.contains(.conditional)
            guard operation.dependsOnPrevious, isAwaited || !onlyTells else { return [] }
            return keys(operation.shard, operation.epoch, operation.key)
        case .range(let step):
            guard case .request(let content) = step.action else { return [] }
            return keys(content, in: step.shard)
        // Copies come in the order of their keys, so that one block serves many.
        case .importRecord, .command: return []
        }
    }

    private static func transaction(_ operation: Operation) -> Transaction? {
        var reader = ByteReader(operation.value)
        return try? Transaction(from: &reader)
    }

    private func keys(_ shard: ShardID, _ epoch: Epoch, _ bytes: UnsafeRawBufferPointer) -> [Bytes]
    {
        guard (try? locate(shard, epoch, bytes)) != nil else { return [] }
        return [Bytes(key.bytes)]
    }

    private func keys(_ content: QuorumRequest.Content, in shard: ShardID) -> [Bytes] {
        guard case .key(let key, _) = content, let held = ranges?[shard] else { return [] }
        return [StorageLayout.key(id, held.shard.table, key)]
    }
}
