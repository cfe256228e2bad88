// Which records requests and entries are going to read, by their storage keys.
//
// A key too many or too few costs time and changes no result. So what cannot be decoded or located has none here:
// whoever carries it out says what is wrong with it.

import KVBase
import NodeCore
import QuorumCore
import ShardCore
import StorageAPI

extension ReplicaStore {
    /// While it is taken in. Puts and deletes look only when they are applied.
    func keysRead(taking operation: Operation) -> [Bytes] {
        switch operation.code {
        case .get, .look, .update, .updateName: keys(of: operation)
        case .transact: Self.small(operation)?.operations.flatMap(keys(of:)) ?? []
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
            guard let transaction = Self.small(operation) else { return [] }
            return transaction.watched.flatMap(keys(of:))
                + transaction.operations.filter(\.dependsOnPrevious).flatMap(keys(of:))
        case .write(let operation):
            let onlyTells =
                (operation.code == .put || operation.code == .delete)
                && !operation.flags.contains(.conditional)
            guard operation.dependsOnPrevious, isAwaited || !onlyTells else { return [] }
            return keys(of: operation)
        case .range(let step):
            guard case .request(let content) = step.action else { return [] }
            return keys(content, in: step.shard)
        // Copies come in the order of their keys, so that one block serves many.
        case .importRecord, .command: return []
        }
    }

    // MARK: Transactions

    /// Larger ones read ahead as they go, this many records at a time. They may have more than a round holds, and be the
    /// first to find that look-ups are slow.
    private static let piece = 64

    /// To be called before each of `parts` is read. Overwrites `key`.
    func readAhead<Part>(
        in transaction: Transaction, _ parts: [Part], from place: Int, keys: (Part) -> [Bytes]
    ) {
        guard place % Self.piece == 0, !Self.isSmall(transaction), engine.wantsReadAhead else {
            return
        }
        var wanted = WantedKeys()
        wanted.add(parts[place...].prefix(Self.piece).flatMap(keys))
        changes.readAhead(wanted, in: engine)
    }

    private static func isSmall(_ transaction: Transaction) -> Bool {
        transaction.watched.count + transaction.operations.count <= piece
    }

    private static func small(_ operation: Operation) -> Transaction? {
        var reader = ByteReader(operation.value)
        return (try? Transaction(from: &reader)).flatMap { isSmall($0) ? $0 : nil }
    }

    // MARK: Keys

    func keys(of operation: Operation) -> [Bytes] {
        keys(operation.shard, operation.epoch, operation.key)
    }

    func keys(of watched: Transaction.Watched) -> [Bytes] {
        keys(watched.shard, watched.epoch, watched.key)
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
