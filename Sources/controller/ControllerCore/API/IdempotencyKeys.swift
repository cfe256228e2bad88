// Idempotency keys of the HTTP API. A key is durable before its request runs, so no controller runs it again.

import KVBase

public struct IdempotencyRecord: Hashable, Sendable {
    public let key: String
    /// A hash of the call and its arguments.
    public let fingerprint: Bytes
    /// When the key was first used, in Unix milliseconds.
    let createdAt: UInt64
    /// The response to repeat for a retry. It is empty while the request runs, and stays empty if
    /// the controller failed before storing it.
    public internal(set) var response: Bytes = []
}

extension IdempotencyRecord {
    func encode(into writer: inout ByteWriter) {
        writer.write(key)
        writer.write(fingerprint)
        writer.write(createdAt)
        writer.write(response)
    }

    init(from reader: inout ByteReader) throws(DatabaseError) {
        key = try reader.readString()
        fingerprint = try reader.readBytes()
        createdAt = try reader.readUInt64()
        response = try reader.readBytes()
    }
}

public struct IdempotencyKeys: Sendable {
    public static let countMax = 4_096
    public static let responseBytesMax = 8 << 10
    static let retentionMilliseconds: UInt64 = 24 * 3_600_000
    /// The most expired keys that are deleted when a new key is reserved, so that the changes fit one etcd transaction.
    private static let purgeMax = 16

    /// The keys' records, oldest first, including changes that are not durable yet.
    private var records: [IdempotencyRecord]

    init(_ records: [IdempotencyRecord]) {
        self.records = records.sorted { $0.createdAt < $1.createdAt }
    }

    public subscript(key: String) -> IdempotencyRecord? { records.first { $0.key == key } }

    /// Records a new key, deletes some expired keys, and adds these changes to `transaction`. Throws if the key is in
    /// use or `countMax` is reached, because evicting a key early would let its request run twice.
    mutating func reserve(
        _ key: String, fingerprint: Bytes, at wallClock: UInt64,
        in transaction: inout MetadataTransaction
    ) throws(DatabaseError) {
        guard self[key] == nil else {
            throw DatabaseError(.refused, "idempotency key \(key) is already in use")
        }
        let expired = records.prefix(Self.purgeMax)
            .prefix { $0.createdAt + Self.retentionMilliseconds <= wallClock }.map(\.key)
        guard records.count - expired.count < Self.countMax else {
            throw DatabaseError(
                .overloaded,
                "limit reached: \(Self.countMax) idempotency keys were used within 24 hours; "
                    + "retry later, or without a key"
            )
        }
        for old in expired { release(old, in: &transaction) }
        let record = IdempotencyRecord(key: key, fingerprint: fingerprint, createdAt: wallClock)
        records.insert(record, at: records.count { $0.createdAt <= wallClock })
        transaction.put(StoreKey.idempotency(key)) { record.encode(into: &$0) }
    }

    mutating func complete(
        _ key: String, response: Bytes, in transaction: inout MetadataTransaction
    ) throws(DatabaseError) {
        guard let index = records.firstIndex(where: { $0.key == key }) else {
            throw DatabaseError(.refused, "idempotency key \(key) has expired")
        }
        guard response.count <= Self.responseBytesMax else {
            throw DatabaseError(
                .tooLarge,
                "responses above \(Self.responseBytesMax) bytes are not stored for "
                    + "idempotent retries")
        }
        records[index].response = response
        let record = records[index]
        transaction.put(StoreKey.idempotency(key)) { record.encode(into: &$0) }
    }

    mutating func release(_ key: String, in transaction: inout MetadataTransaction) {
        records.removeAll { $0.key == key }
        transaction.changes.append(.delete(key: StoreKey.idempotency(key)))
    }
}
