// Types that keep the tables of a transaction in one group (docs/internals/rules.md#colocation).
// Format version 7.

import KVBase

/// A table's membership in a colocation set: tables whose shards automatic moves never put into
/// different groups.
public struct Colocation: Hashable, Sendable {
    public static let clientBytesMax = 128

    /// The id of the set, equal for all its tables. A set may consist of a single table.
    public var set: UInt32
    /// Whether an operator declared the set, so that all its shards belong in one group. Otherwise
    /// it was inferred from a transaction that a router saw.
    public var isDeclared = false
    /// The name of the client whose transaction caused the set to be inferred, or empty for a declared set.
    public var client = ""
    /// Whether the set's shards wait to be moved back into one group, after a transaction was refused because its keys
    /// were in different groups.
    public var awaitsReunion = false
    /// Whether a restore, a swap or refused transactions brought the table into its set, so that all shards of the set
    /// must be moved into one group, wherever they were created. Implies `awaitsReunion`.
    public var isDisplaced = false

    public init(set: UInt32) { self.set = set }

    func encode(into writer: inout ByteWriter) {
        writer.write(set)
        writer.write(isDeclared)
        writer.write(client)
        writer.write(awaitsReunion)
        writer.write(isDisplaced)
    }

    init(from reader: inout ByteReader) throws(DatabaseError) {
        set = try reader.readUInt32()
        isDeclared = try reader.readBool()
        client = try reader.readString()
        awaitsReunion = try reader.readBool()
        isDisplaced = try reader.readBool()
    }
}

/// Whether a `MULTI` block without `WATCH` on a table is atomic as a whole or only per shard.
public enum TransactionScope: UInt8, Sendable, CaseIterable, CustomStringConvertible {
    /// The whole block is atomic, so all its keys must be in one group.
    case block = 1
    /// The block's commands are atomic only within each shard, so the table can be spread over groups.
    case shard = 2

    public var description: String { self == .block ? "block" : "shard" }
}

/// A router's report that a transaction needed the shards `first` and `second` to be in the same group. They are the
/// same shard if the transaction used several keys of one shard, which a split could separate.
public struct TransactionLink: Hashable, Sendable {
    /// The most links in one report.
    public static let countMax = 256

    public var first: ShardID
    public var second: ShardID
    /// Whether the transaction was refused because the shards were in different groups.
    public var isRefused: Bool
    /// The name of the client that sent the transaction, shown to operators. At most `Colocation.clientBytesMax` bytes
    /// long.
    public var client: String

    public init(first: ShardID, second: ShardID, isRefused: Bool, client: String) {
        self.first = first
        self.second = second
        self.isRefused = isRefused
        self.client = client
    }

    public func encode(into writer: inout ByteWriter) {
        writer.write(first)
        writer.write(second)
        writer.write(isRefused)
        writer.write(client)
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        first = try reader.read()
        second = try reader.read()
        isRefused = try reader.readBool()
        client = try reader.readString()
        guard client.utf8.count <= Colocation.clientBytesMax else {
            throw DatabaseError(.malformed, "protocol error: the name of a client is too long")
        }
    }
}
