// Updates of fields of inline hashes within a transaction. Each alone writes its hash again, so
// that a thousand of them would copy it a thousand times. Those of one hash are joined, and take
// one pass over it.

import KVBase
import ShardCore
import ValueCore

/// A transaction's updates of one inline hash, executed as one at the position of the first, so that the hash is
/// rewritten once. It is valid only as long as the transaction's bytes.
public struct JoinedUpdates {
    public struct Part: Hashable, Sendable {
        /// The operation's index in the transaction.
        public var index: Int
        fileprivate var fieldCount: Int
    }

    /// Whether the updates keep or remove fields. The two kinds are not joined, because a hash that loses its last
    /// field also loses its deadline.
    private enum Kind { case keeping, removing }

    private struct Subject: Hashable {
        var shard: ShardID
        var key: Bytes
    }

    /// The joined operations, in the order of the transaction.
    public private(set) var parts: [Part]
    private var updates: [FieldUpdate]
    private let kind: Kind

    private init?(_ operation: ClientOperation, at index: Int) {
        guard operation.code == .updateKey, operation.flags.isEmpty,
            let update = try? RecordUpdate(operation.value), update.droppedTable == .none,
            case .fields(let updates, let options) = update.action, options.isEmpty
        else { return nil }
        if updates.allSatisfy({ !$0.update.mayRemove }) {
            kind = .keeping
        } else if updates.allSatisfy({ $0.update.removes }) {
            kind = .removing
        } else {
            return nil
        }
        self.updates = updates
        parts = [Part(index: index, fieldCount: updates.count)]
    }

    /// Finds all joinable updates of a transaction, keyed by the index of their first operation.
    public static func all(in transaction: Transaction) -> [Int: JoinedUpdates] {
        var open: [Subject: JoinedUpdates] = [:]
        var ended: [Int: JoinedUpdates] = [:]
        func end(_ joined: JoinedUpdates?) {
            if let joined, joined.parts.count > 1 { ended[joined.parts[0].index] = joined }
        }
        for (index, operation) in transaction.operations.enumerated() {
            let next = JoinedUpdates(operation, at: index)
            if next == nil, open.isEmpty { continue }
            let subject = Subject(shard: operation.shard, key: Bytes(operation.key))
            if let next, open[subject]?.kind == next.kind {
                open[subject]!.parts += next.parts
                open[subject]!.updates += next.updates
            } else {
                end(open.removeValue(forKey: subject))
                open[subject] = next
            }
        }
        for joined in open.values { end(joined) }
        return ended
    }

    /// Encodes the single update that has the effect of all parts.
    public func encode() -> Bytes {
        var writer = ByteWriter()
        RecordUpdate(.fields(updates)).encode(into: &writer)
        return writer.take()
    }

    /// Splits the response of the joined update into one response per part. Each reports whether the hash existed
    /// before the first part.
    public func answers(from response: Bytes) throws(DatabaseError) -> [Bytes] {
        try ByteReader.decode(response) { (reader) throws(DatabaseError) in
            let hash = try ValueResponse(from: &reader)
            var fields = try reader.readList(elementBytesMin: 2) {
                (reader) throws(DatabaseError) in try ValueResponse(from: &reader)
            }[...]
            return parts.map { part in
                var writer = ByteWriter()
                hash.encode(into: &writer)
                writer.write(list: fields.prefix(part.fieldCount)) { writer, field in
                    field.encode(into: &writer)
                }
                fields = fields.dropFirst(part.fieldCount)
                return writer.take()
            }
        }
    }
}
