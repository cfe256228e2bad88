// Requests from routers and kvctl to the active controller to create and drop tables.

import KVBase
import QuorumCore

/// Options for a new quorum table. Defaults derive from the replication factor.
public struct QuorumTableOptions: Hashable, Sendable {
    public var writes: Int?
    public var reads: Int?
    public var conflicts: Conflicts
    public var isSloppy: Bool
    public var isWeak: Bool

    public init(
        writes: Int? = nil, reads: Int? = nil, conflicts: Conflicts = .last, isSloppy: Bool = false,
        isWeak: Bool = false
    ) {
        self.writes = writes
        self.reads = reads
        self.conflicts = conflicts
        self.isSloppy = isSloppy
        self.isWeak = isWeak
    }

    /// Returns the quorum policy for `copies` replicas, with a majority for an unset read or write quorum. If the
    /// policy is invalid, throws an error that says what to request instead.
    public func policy(copies: Int) throws(DatabaseError) -> QuorumPolicy {
        let policy = QuorumPolicy(
            copies: copies, writes: writes ?? copies / 2 + 1, reads: reads ?? copies / 2 + 1,
            conflicts: conflicts, isSloppy: isSloppy, isWeak: isWeak)
        try policy.check()
        return policy
    }

    func encode(into writer: inout ByteWriter) {
        // Clamping is safe, because an excessive quorum stays excessive.
        writer.write(UInt8(clamping: writes ?? 0))
        writer.write(UInt8(clamping: reads ?? 0))
        writer.write(conflicts.rawValue)
        writer.write(isSloppy)
        writer.write(isWeak)
    }

    init(from reader: inout ByteReader) throws(DatabaseError) {
        let writes = Int(try reader.readUInt8())
        let reads = Int(try reader.readUInt8())
        self.init(
            writes: writes == 0 ? nil : writes, reads: reads == 0 ? nil : reads,
            conflicts: try reader.readEnum(), isSloppy: try reader.readBool(),
            isWeak: try reader.readBool())
    }
}

public enum TableRequest: Hashable, Sendable {
    /// Creates a table. `splitPoints` are the start keys of the second and later shards of a RANGE
    /// table, in ascending order. With `ifMissing`, an existing table counts as success. `partner` names a table
    /// with which the new one is colocated, and needs `FormatVersion.colocationUse`.
    case create(
        name: String, partitioning: Partitioning, engine: EngineKind, replicas: UInt8?,
        splitPoints: [Bytes], ifMissing: Bool, acks: WriteAcks = .majority,
        quorum: QuorumTableOptions? = nil, partner: String? = nil)
    case drop(name: String)
    /// Converts the inline hash stored under the key `name` into a table, as when the hash has outgrown its record.
    case grow(name: String)
    /// Changes nothing, but once the response arrives, the sender's cluster map is at least as new as the controller's
    /// was at the request. A router sends it before it reports that a table does not exist.
    case confirmMap
    /// Requests a cluster-unique number for the sequencers of a router's quorum writes (`QuorumOperation.Clock`). A
    /// successful response has the number, encoded as a `NodeID`, after its error field.
    case number
    /// Deletes the keys of a database, but not its tables. After `.refused` nothing was deleted, because a shard is
    /// moving or changing, and the request may be repeated. Format version 6.
    case flush(DatabaseID)

    public var isRepeatable: Bool {
        switch self {
        case .create(_, _, _, _, _, let ifMissing, _, _, _): ifMissing
        case .drop, .flush: false
        case .confirmMap, .grow, .number: true
        }
    }

    public func encode(into writer: inout ByteWriter) {
        switch self {
        case .create(
            let name, let partitioning, let engine, let replicas, let splits, let ifMissing,
            let acks, let quorum, let partner):
            // Kind 5 is a table with an acknowledgement level, kind 6 a quorum table, and kind 9 kind 5 with a partner.
            writer.write(UInt8(quorum != nil ? 6 : partner != nil ? 9 : acks == .majority ? 1 : 5))
            writer.write(name)
            partitioning.encode(into: &writer)
            writer.write(engine.rawValue)
            writer.write(replicas ?? 0)
            writer.write(list: splits) { writer, key in writer.write(key) }
            writer.write(ifMissing)
            if let quorum {
                quorum.encode(into: &writer)
            } else if acks != .majority || partner != nil {
                writer.write(acks.rawValue)
                if let partner { writer.write(partner) }
            }
        case .drop(let name):
            writer.write(UInt8(2))
            writer.write(name)
        case .confirmMap: writer.write(UInt8(3))
        case .grow(let name):
            writer.write(UInt8(4))
            writer.write(name)
        case .number: writer.write(UInt8(7))
        case .flush(let database):
            writer.write(UInt8(8))
            writer.write(database.number)
        }
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        switch try reader.readUInt8() {
        case let kind where [1, 5, 6, 9].contains(kind):
            let name = try reader.readString()
            let partitioning = try Partitioning(from: &reader)
            let engine: EngineKind = try reader.readEnum()
            let replicas = try reader.readUInt8()
            let splits = try reader.readList(elementBytesMin: 4) {
                (reader) throws(DatabaseError) in try reader.readBytes()
            }
            self = .create(
                name: name, partitioning: partitioning, engine: engine,
                replicas: replicas == 0 ? nil : replicas, splitPoints: splits,
                ifMissing: try reader.readBool(),
                acks: kind == 5 || kind == 9 ? try reader.readEnum() : .majority,
                quorum: kind == 6 ? try QuorumTableOptions(from: &reader) : nil,
                partner: kind == 9 ? try reader.readString() : nil)
        case 2: self = .drop(name: try reader.readString())
        case 3: self = .confirmMap
        case 4: self = .grow(name: try reader.readString())
        case 7: self = .number
        case 8: self = .flush(try DatabaseID(from: &reader))
        case let kind:
            throw DatabaseError(.malformed, "protocol error: unknown table request type \(kind)")
        }
    }
}
