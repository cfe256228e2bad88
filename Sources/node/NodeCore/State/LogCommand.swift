// What only a group's log holds, beside the writes of clients: commands to shards, and the records of a
// copy. Logged by the group's leader, never sent by a router.

import KVBase
import ShardCore
import ValueCore

/// A command to the shards of a group.
public enum LogCommand: Hashable, Sendable {
    case createShard(OwnedShard)
    case dropShard(Shard)
    case shard(ShardCommand)
    case ingested(IngestedRange)
    /// Makes all other replicas replace their records by a snapshot, so that they match the replica `reference`.
    case resync(reference: ReplicaID)
    /// The source group of this import had an unsafe quorum recovery, so the replicas may differ when the copy ends.
    case sourceRevived(ShardID, Epoch)

    /// The operation codes of commands in `OperationEncoding`, which follow those of clients.
    enum Code: UInt8 {
        case createShard = 16
        case dropShard = 17
        case shard = 18
        case ingested = 21
        case resync = 22
        case sourceRevived = 23
    }

    /// Throws if a command of `count` bytes, without its header, is too large.
    private static func check(_ count: Int) throws(DatabaseError) {
        let most = Limits.shardCommandBytesMax
        guard count <= most else {
            throw DatabaseError(
                .refused,
                "log entry too large: the command has \(count) bytes; the limit is \(most)")
        }
    }

    /// Encodes the command for the group's log. Throws if it is too large.
    public func encoded(for group: GroupID) throws(DatabaseError)
        -> Bytes
    {
        var value = ByteWriter()
        let code: Code
        let (id, epoch): (ShardID, Epoch)
        switch self {
        case .createShard(let owned):
            (code, id, epoch) = (.createShard, owned.shard.id, owned.shard.epoch)
            owned.encode(into: &value)
        case .dropShard(let shard):
            (code, id, epoch) = (.dropShard, shard.id, shard.epoch)
            OwnedShard(shard: shard, partitioning: .range).encode(into: &value)
        case .shard(let command):
            (code, id, epoch) = (.shard, command.shard, command.epoch)
            command.encode(into: &value)
        case .ingested(let range):
            (code, id, epoch) = (.ingested, range.shard, range.epoch)
            range.encode(into: &value)
        case .resync(let reference):
            (code, id, epoch) = (.resync, .none, .none)
            value.write(reference)
        case .sourceRevived(let shard, let importing):
            (code, id, epoch) = (.sourceRevived, shard, importing)
        }
        try Self.check(value.count)
        var writer = ByteWriter(reserving: OperationEncoding.headerByteCount + value.count)
        value.bytes.withUnsafeBytes {
            writer.writeOperationEncoding(
                group: group, shard: id, epoch: epoch, code: code.rawValue,
                key: UnsafeRawBufferPointer(start: nil, count: 0), value: $0)
        }
        return writer.take()
    }

    /// Decodes the first step of a log entry's payload if it is a command with `code`, and otherwise returns nil. This
    /// runs for every entry, so it checks the code byte before decoding anything.
    init?(first code: Code, in payload: Bytes) {
        let codeOffset = Sequencer.byteCount + 4 + 12
        guard payload.count > codeOffset, payload[codeOffset] == code.rawValue else { return nil }
        let found = payload.withUnsafeBytes { bytes -> LogCommand? in
            guard var batch = try? CommandBatch(bytes),
                case .command(let command) = try? batch.next()
            else { return nil }
            return command
        }
        guard let found else { return nil }
        self = found
    }

    /// Decodes a command, or returns nil if the encoding is another kind of operation.
    init?(_ encoding: OperationEncoding) throws(DatabaseError) {
        guard let code = Code(rawValue: encoding.code) else { return nil }
        try Self.check(encoding.value.count)
        var reader = ByteReader(encoding.value)
        switch code {
        case .createShard: self = .createShard(try OwnedShard(from: &reader))
        case .dropShard: self = .dropShard(try OwnedShard(from: &reader).shard)
        case .ingested: self = .ingested(try IngestedRange(from: &reader))
        case .resync: self = .resync(reference: try reader.read())
        case .sourceRevived: self = .sourceRevived(encoding.shard, encoding.epoch)
        case .shard: self = .shard(try ShardCommand(from: &reader))
        }
    }
}

/// A record copied from a shard's former owner, decoded in place. It is valid only as long as those bytes.
public struct ImportedRecord {
    static let code: UInt8 = 19

    public var shard: ShardID
    public var epoch: Epoch
    /// The user's key.
    public var key: UnsafeRawBufferPointer
    /// The sequencer that the record has at the former owner.
    public var sequencer: Sequencer
    public var flags: UInt8
    public var value: UnsafeRawBufferPointer

    public var isTombstone: Bool { flags & StorageLayout.tombstoneFlag != 0 }

    public init(
        shard: ShardID, epoch: Epoch, key: UnsafeRawBufferPointer, sequencer: Sequencer,
        flags: UInt8, value: UnsafeRawBufferPointer
    ) {
        self.shard = shard
        self.epoch = epoch
        self.key = key
        self.sequencer = sequencer
        self.flags = flags
        self.value = value
    }

    /// Encodes the record as a log operation. The tombstone bit goes in the operation's flags, as in the first release.
    public func encode(for group: GroupID, into writer: inout ByteWriter) {
        writer.writeOperationEncoding(
            group: group, shard: shard, epoch: epoch, code: Self.code,
            flags: isTombstone ? .tombstone : [],
            recordFlags: flags & ~StorageLayout.tombstoneFlag, expected: sequencer, key: key,
            value: value)
    }

    init(_ encoding: OperationEncoding) throws(DatabaseError) {
        let kindBits = encoding.bytes[OperationEncoding.recordFlagsOffset] & StoredValue.kindBits
        let isPage = kindBits >> 2 == ValueKind.page.rawValue
        guard encoding.flags.contains(.conditional), encoding.key.count <= Limits.keyBytesMax,
            encoding.value.count <= StoredValue.contentBytesMax(isLargePage: isPage)
        else {
            throw DatabaseError(
                .malformed,
                "invalid imported record: key of \(encoding.key.count) bytes, value of"
                    + " \(encoding.value.count) bytes, flags \(encoding.flags.rawValue)")
        }
        shard = encoding.shard
        epoch = encoding.epoch
        key = encoding.key
        sequencer = encoding.expected
        flags =
            encoding.bytes[OperationEncoding.recordFlagsOffset]
            | (encoding.flags.contains(.tombstone) ? StorageLayout.tombstoneFlag : 0)
        value = encoding.value
        if flags > StorageLayout.tombstoneFlag { _ = try StoredValue(flags: flags, value) }
    }
}
