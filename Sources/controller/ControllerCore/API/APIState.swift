// What the HTTP API keeps in the metadata.

import KVBase

public enum APIChange: Hashable, Sendable {
    case createToken(APIToken)
    case revokeToken(String)
    case reserveKey(String, fingerprint: Bytes)
    case completeKey(String, response: Bytes)
    /// Frees the idempotency key of a request that had no effect and may be retried.
    case releaseKey(String)

    /// Describes the change for the decision log.
    var logDescription: String {
        switch self {
        case .createToken, .revokeToken: "a change of API tokens"
        case .reserveKey, .completeKey, .releaseKey: "a change of idempotency keys"
        }
    }
}

public struct APIState: Sendable {
    public internal(set) var tokens: APITokens
    public private(set) var idempotencyKeys: IdempotencyKeys

    init(_ durable: DurableState) {
        tokens = APITokens(durable.apiTokens)
        idempotencyKeys = IdempotencyKeys(durable.idempotencyRecords)
    }

    /// Validates the change, applies it in memory, and returns the transaction that stores it.
    mutating func accept(
        _ change: APIChange, wallClock: UInt64
    ) throws(DatabaseError) -> MetadataTransaction {
        var transaction = MetadataTransaction()
        switch change {
        case .createToken(let token):
            try tokens.create(token)
            transaction.put(StoreKey.apiToken(token.name)) { token.encode(into: &$0) }
        case .revokeToken(let name):
            try tokens.revoke(name)
            transaction.changes.append(.delete(key: StoreKey.apiToken(name)))
        case .reserveKey(let key, let fingerprint):
            try idempotencyKeys.reserve(
                key, fingerprint: fingerprint, at: wallClock, in: &transaction)
        case .completeKey(let key, let response):
            try idempotencyKeys.complete(key, response: response, in: &transaction)
        case .releaseKey(let key): idempotencyKeys.release(key, in: &transaction)
        }
        return transaction
    }
}
