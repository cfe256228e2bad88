// Tables: how their keys are spread over shards, and on what kind of groups they live.

import KVBase
import QuorumCore

/// The storage engine of a group, and so of the tables placed on it.
public enum EngineKind: UInt8, Sendable, CaseIterable, CustomStringConvertible {
    /// A log-structured merge tree (RocksDB), for write-heavy tables.
    case lsm = 1
    /// A B+ tree (LMDB), for read-heavy tables.
    case btree = 2

    public var description: String { self == .lsm ? "LSM" : "BTREE" }
}

/// How a table's keys become routed keys, whose order defines the shards' ranges.
public enum Partitioning: Hashable, Sendable, CustomStringConvertible {
    /// The routed key is the key itself, so adjacent keys stay together and a listing touches few shards.
    case range
    /// Consistent hashing: the routed key is a 2-byte virtual range, then the key. Each of the 2 to
    /// 4,096 virtual ranges is a shard of its own, so that adding a group moves only its share.
    case hash(virtualRanges: UInt16, by: HashFunction = .key)

    public enum HashFunction: Sendable {
        /// Hashes the whole key with `stableHash`.
        case key
        /// Hashes to a Redis `HashSlot`, so that keys with the same hash tag share a shard. Format
        /// version 6.
        case slot
    }

    @inlinable
    public var usesSlots: Bool { if case .hash(_, .slot) = self { true } else { false } }

    public var description: String {
        switch self {
        case .range: "RANGE"
        case .hash(_, .key): "HASH"
        case .hash(_, .slot): "SLOT"
        }
    }

    public static let virtualRangesDefault: UInt16 = 64
    public static let virtualRangeBounds: ClosedRange<UInt16> = 2...4_096
    /// Set in the encoded number of virtual ranges if the hash function is `.slot`.
    private static let slotFlag: UInt16 = 0x8000

    /// The virtual range that a key belongs to; 0 for RANGE tables.
    @inlinable
    public func virtualRange(of key: UnsafeRawBufferPointer) -> UInt16 {
        switch self {
        case .range: return 0
        case .hash(let count, .slot):
            return UInt16(Int(HashSlot.of(key)) * Int(count) / HashSlot.count)
        case .hash(let count, .key):
            // Multiply-shift keeps each virtual range a contiguous piece of the hash space.
            return UInt16(((stableHash(key) >> 32) &* UInt64(count)) >> 32)
        }
    }

    /// The number of bytes that precede the user's key in a routed key.
    @inlinable
    public var prefixByteCount: Int { if case .range = self { 0 } else { 2 } }

    /// Returns the routed key of `key` as a new array.
    public func routedKey(_ key: UnsafeRawBufferPointer) -> Bytes {
        switch self {
        case .range: return Bytes(key)
        case .hash:
            let range = virtualRange(of: key)
            return [UInt8(range >> 8), UInt8(range & 0xFF)] + Bytes(key)
        }
    }

    public func routedRange(ofVirtualRange range: UInt16) -> KeyRange {
        guard case .hash(let count, _) = self else { return .all }
        func boundary(_ value: UInt16) -> Bytes { [UInt8(value >> 8), UInt8(value & 0xFF)] }
        return KeyRange(
            start: range == 0 ? [] : boundary(range),
            end: range + 1 == count ? nil : boundary(range + 1))
    }

    public func encode(into writer: inout ByteWriter) {
        switch self {
        case .range: writer.write(UInt16(0))
        case .hash(let count, .key): writer.write(count)
        case .hash(let count, .slot): writer.write(count | Self.slotFlag)
        }
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        let count = try reader.readUInt16()
        if count == 0 {
            self = .range
        } else if Self.virtualRangeBounds.contains(count) {
            self = .hash(virtualRanges: count)
        } else if Self.virtualRangeBounds.contains(count ^ Self.slotFlag) {
            self = .hash(virtualRanges: count ^ Self.slotFlag, by: .slot)
        } else {
            throw DatabaseError(.malformed, "invalid number of virtual ranges: \(count)")
        }
    }
}

/// A table as the cluster map holds it.
public struct Table: Hashable, Sendable, ByteCodable {
    public enum State: UInt8, Sendable {
        /// The table's shards are being created, and clients cannot see it yet.
        case creating = 1
        case active = 2
        /// The table's shards are being removed, and its requests are refused.
        case dropping = 3
        /// The table is being restored from a backup, and no map shows it.
        case restoring = 4
    }

    /// The name of the system table of Redis database 0, which has a record for each key and for each table's name. It
    /// is created when a router first asks for it, and clients cannot name it.
    public static let keyspace = "_keys"

    /// The most tables that a cluster can have: `Limits.tablesMax`, plus a reserve of half as many for users who have
    /// not used up their share of that limit, plus one for each Redis database.
    public static let countMax = Limits.tablesMax + Limits.tablesMax / 2 + DatabaseID.count

    public var id: TableID
    public var name: String
    public var partitioning: Partitioning
    public var engine: EngineKind
    /// The replication factor of the table's groups: 3 or 5, or 1 in development clusters.
    public var replicas: UInt8
    public var state: State
    /// The acknowledgement level of writes that do not specify one.
    public var acks: WriteAcks
    /// The read and write quorums and conflict handling of a quorum table, which lives on leaderless groups. Nil for a
    /// Raft table.
    public var quorum: QuorumPolicy?
    /// Whether the table was converted from an inline hash, so that DEL needs only the permission
    /// to write. Recorded from format version 6 on.
    public var isConvertedHash = false
    /// When the table got its name by swapping names with another table, in Unix milliseconds; 0 if it never did.
    /// Increases with each swap. Format version 6.
    public var renamedAt: UInt64 = 0
    /// The set of tables that must stay in one group with this one; nil if the table may be spread.
    /// Format version 7.
    public var colocation: Colocation?
    /// Whether a `MULTI` block on this table is atomic as a whole or only per shard. Format version 7.
    public var transactionScope = TransactionScope.block
    /// A hash of the name of the user who created the table, which counts against that user's share of
    /// `Limits.tablesMax`. It is 0 for operators and the default user, and below format version 7.
    public var creator: UInt64 = 0

    /// The bit that is set in the encoded state if table options follow it. Release 0.1 does not support options.
    private static let optionsFlag: UInt8 = 128

    public init(
        id: TableID, name: String, partitioning: Partitioning, engine: EngineKind, replicas: UInt8,
        state: State, acks: WriteAcks = .majority, quorum: QuorumPolicy? = nil
    ) {
        self.id = id
        self.name = name
        self.partitioning = partitioning
        self.engine = engine
        self.replicas = replicas
        self.state = state
        self.acks = acks
        self.quorum = quorum
    }

    /// Encodes the table. Options are omitted if all have their defaults, so that release 0.1 can
    /// read it.
    public func encode(into writer: inout ByteWriter) {
        writer.write(id)
        writer.write(name)
        partitioning.encode(into: &writer)
        writer.write(engine.rawValue)
        writer.write(replicas)
        let hasVersion7Options = colocation != nil || transactionScope != .block || creator != 0
        let hasVersion6Options = isConvertedHash || renamedAt != 0 || hasVersion7Options
        guard acks != .majority || quorum != nil || hasVersion6Options else {
            return writer.write(state.rawValue)
        }
        writer.write(state.rawValue | Self.optionsFlag)
        var options = ByteWriter()
        options.write(acks.rawValue)
        if quorum != nil || hasVersion6Options { options.write(quorum != nil) }
        quorum?.encode(into: &options)
        if hasVersion6Options { options.write(isConvertedHash) }
        if renamedAt != 0 || hasVersion7Options { options.write(renamedAt) }
        if hasVersion7Options {
            options.write(transactionScope.rawValue)
            options.write(colocation != nil)
            colocation?.encode(into: &options)
            if creator != 0 { options.write(creator) }
        }
        writer.write(options.take())
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        id = try reader.read()
        name = try reader.readString()
        partitioning = try Partitioning(from: &reader)
        engine = try reader.readEnum()
        replicas = try reader.readUInt8()
        let byte = try reader.readUInt8()
        guard let state = State(rawValue: byte & ~Self.optionsFlag) else {
            throw DatabaseError(
                .malformed, "corrupt or unsupported data: unknown table state \(byte)")
        }
        self.state = state
        acks = .majority
        quorum = nil
        guard byte & Self.optionsFlag != 0 else { return }
        // Newer programs may append further options.
        var options = ByteReader(try reader.readSlice())
        acks = try options.readEnum()
        if !options.isAtEnd, try options.readBool() { quorum = try QuorumPolicy(from: &options) }
        if !options.isAtEnd { isConvertedHash = try options.readBool() }
        if !options.isAtEnd { renamedAt = try options.readUInt64() }
        guard !options.isAtEnd else { return }
        transactionScope = try options.readEnum()
        if try options.readBool() { colocation = try Colocation(from: &options) }
        if !options.isAtEnd { creator = try options.readUInt64() }
    }
}
