import KVBase

/// Builds the last transaction in the old store of a metadata migration: the record of where the metadata moved, and
/// its audit entry. They share one revision, so each store has both or neither.
public enum MigrationMarker {
    /// The admin request that started the metadata migration, with the details that its audit entry needs.
    public struct Request: Hashable, Sendable {
        public var number: UInt64
        public var caller: String
        /// The identity in the caller's certificate; see `AuditEntry`.
        public var proven: String?
        public var address: String
        public var verb: String

        public init(
            number: UInt64, caller: String, proven: String? = nil, address: String, verb: String
        ) {
            self.number = number
            self.caller = caller
            self.proven = proven
            self.address = address
            self.verb = verb
        }
    }

    /// Returns the transaction that stores `move`, the encoded migration record, with an audit entry that answers
    /// `request`. `get` reads a record of the state to migrate. The transaction fails if another controller has become
    /// active since, because that raises the term.
    public static func transaction(
        _ get: (Bytes) -> MetadataRecord?, move: Bytes, request: Request, said text: String,
        at: UInt64, hash: (Bytes) -> Bytes
    ) throws(DatabaseError) -> MetadataTransaction {
        var transaction = MetadataTransaction()
        for key in [StoreKey.term, StoreKey.home, StoreKey.auditHead] {
            transaction.comparisons.append(
                .init(key: key, modRevision: get(key)?.modRevision ?? .none))
        }
        transaction.put(StoreKey.home) { $0.writeRaw(move) }
        var head = try AuditHead(get(StoreKey.auditHead))
        let entry = AuditEntry(
            after: head, at: at, caller: request.caller, proven: request.proven,
            address: request.address, verb: request.verb,
            event: .answered(request: request.number, isDone: true, text: text), hash: hash)
        transaction.audit(entry, behind: &head)
        transaction.put(StoreKey.auditHead) { head.encode(into: &$0) }
        return transaction
    }
}
