// Predicts the storage keys that requests and entries will read, so that they can be prefetched.
//
// A wrong prediction costs time but changes no result. So an operation that cannot be decoded or located adds no keys:
// executing it reports the error.

import KVBase
import NodeCore
import QuorumCore
import ShardCore
import StorageAPI

extension ReplicaStore {
    /// Adds to `wanted` the storage keys that admitting the operation reads. Puts and deletes add none, since they read
    /// only when they are applied.
    func addKeysRead(taking operation: ClientOperation, to wanted: inout WantedKeys) {
        switch operation.code {
        case .get, .readRecord, .update, .updateKey: addKey(of: operation, to: &wanted)
        case .transact, .readRecords:
            for one in Self.small(operation)?.operations ?? [] { addKey(of: one, to: &wanted) }
        case .put, .delete, .list, .execute, .query, .wait, .store, .result: break
        }
    }

    func addKeysRead(taking request: QuorumRequest, to wanted: inout WantedKeys) {
        if !request.content.mayChange { addKey(request.content, in: request.shard, to: &wanted) }
    }

    /// Adds the keys that applying `step` reads. `isAwaited` means that this replica responds to clients, so plain puts
    /// and deletes may also read the previous record.
    func addKeysRead(applying step: LoggedStep, isAwaited: Bool, to wanted: inout WantedKeys) {
        switch step {
        case .write(let operation) where operation.code == .transact:
            guard let transaction = Self.small(operation) else { return }
            for key in recordsRead(by: transaction) + versionsRead(by: transaction) {
                key.withUnsafeBytes { wanted.add($0) }
            }
        case .write(let operation):
            let onlyReports =
                (operation.code == .put || operation.code == .delete)
                && !operation.flags.contains(.conditional)
            guard operation.dependsOnPrevious, isAwaited || !onlyReports else { return }
            addKey(of: operation, to: &wanted)
        case .range(let step):
            guard case .request(let content) = step.action else { return }
            addKey(content, in: step.shard, to: &wanted)
        case .commit: break
        // Copies come in the order of their keys, so that one block serves many.
        case .importRecord, .command: break
        }
    }

    // MARK: Transactions

    func recordsToFetch(for transaction: Transaction) -> FetchedRecords {
        FetchedRecords(
            records: recordsRead(by: transaction), versions: versionsRead(by: transaction),
            bytesMax: Self.transactionWorkMax)
    }

    /// The storage keys of the records that the transaction reads. In an importing shard, every write reads its record.
    private func recordsRead(by transaction: Transaction) -> [Bytes] {
        transaction.operations.filter { $0.dependsOnPrevious || imports.contains($0.shard) }
            .flatMap(keys(of:))
    }

    /// The storage keys whose record versions decide whether the transaction takes effect: its watched keys, and its
    /// keys in importing shards. These reads count toward no size limit.
    private func versionsRead(by transaction: Transaction) -> [Bytes] {
        transaction.operations.filter { imports.contains($0.shard) }.flatMap(keys(of:))
            + transaction.watched.flatMap { keys($0.shard, $0.epoch, $0.key) }
    }

    private static func small(_ operation: ClientOperation) -> Transaction? {
        var reader = ByteReader(operation.value)
        return (try? Transaction(from: &reader)).flatMap { $0.isLarge ? nil : $0 }
    }

    // MARK: Keys

    private func keys(of operation: ClientOperation) -> [Bytes] {
        keys(operation.shard, operation.epoch, operation.key)
    }

    private func keys(_ shard: ShardID, _ epoch: Epoch, _ bytes: UnsafeRawBufferPointer) -> [Bytes]
    {
        guard (try? locate(shard, epoch, bytes)) != nil else { return [] }
        return [Bytes(key.bytes)]
    }

    private func addKey(of operation: ClientOperation, to wanted: inout WantedKeys) {
        if (try? locate(operation)) != nil { wanted.add(key.bytes) }
    }

    private func addKey(
        _ content: QuorumRequest.Content, in shard: ShardID, to wanted: inout WantedKeys
    ) {
        guard case .key(let key, _) = content, let held = ranges?[shard] else { return }
        StorageLayout.key(id, held.shard.table, key).withUnsafeBytes { wanted.add($0) }
    }
}
