// The encoding of client operations. It is the same on the wire and in the log, so a leader copies
// a write only once, from the receive buffer into the log entry.

import KVBase

public enum OperationCode: UInt8, Sendable {
    case get = 1
    case put = 2
    case delete = 3
    /// Reads one page of records in key order; the value is an encoded `ListRequest`.
    case list = 4
    /// Changes a table field based on its current value; the value is an encoded `ValueUpdate`.
    case update = 5
    /// Changes the record of a Redis key based on its current value; the value is an encoded
    /// `RecordUpdate`.
    case updateKey = 6
    /// Reads a record with its kind and expiry time, returned as the stored flags byte and the bytes after it. If the
    /// operation's value names fields (`FieldNames` in ValueCore), only those fields of an inline hash are returned,
    /// and no content of any other kind of record.
    case readRecord = 7
    /// Applies several operations atomically; the value is an encoded `Transaction`.
    case transact = 8
    /// Several `readRecord` reads at one log position, encoded like a `Transaction`. Never logged.
    case readRecords = 9
    /// Redis commands that the leader evaluates; the value is an encoded `Program`. Only their effects are logged.
    case execute = 10
    /// Like `execute`, but for read-only commands, so it is safe to repeat.
    case query = 11
    /// Only in a log: writes a record that a program produced. The value is the flags byte and what follows it.
    case store = 12
    /// Only in a log: records a program's request number and, as the value, the program's response. It is in the same
    /// log entry as the program's effects.
    case result = 13
    /// Evaluates a blocking Redis command without writing anything, and registers the command as waiting if it would
    /// block.
    case wait = 14
    // Codes from 16 on occur only in a group's log (`LogCommand` and `ImportedRecord` in NodeCore).

    /// Whether the operation goes through the log.
    @inlinable
    public var isWrite: Bool {
        switch self {
        case .get, .list, .readRecord, .readRecords, .query, .wait: false
        case .put, .delete, .update, .updateKey, .transact, .execute, .store, .result: true
        }
    }

    @inlinable
    public var isProgram: Bool { self == .execute || self == .query || self == .wait }

    /// Whether the operation is the logged effect of a program. Only leaders create these, never
    /// routers.
    @inlinable
    public var isEffect: Bool { self == .store || self == .result }

    /// The largest allowed value, in bytes.
    var valueBytesMax: Int {
        switch self {
        case .list: Limits.listRequestBytesMax
        // An update needs space for its options besides the new value.
        case .update, .updateKey, .store: Limits.valueBytesMax + (64 << 10)
        case .transact: Limits.evaluatedTransactionBytesMax
        case .readRecords: Limits.atomicBytesMax
        // A pipeline ends after the command that takes it beyond 256 KiB.
        case .execute, .query, .wait, .result: Limits.programBytesMax + (512 << 10)
        case .get, .put, .delete, .readRecord: Limits.valueBytesMax
        }
    }
}

public struct OperationFlags: OptionSet, Hashable, Sendable {
    /// The flag bits. Release 0.1 has all its flags in the low byte, and ignores the high byte.
    public var rawValue: UInt16
    public init(rawValue: UInt16) { self.rawValue = rawValue }
    /// The operation takes effect only if the record's sequencer equals `expected`. An expected sequencer of `.zero`
    /// requires that no record exists.
    public static let conditional = OperationFlags(rawValue: 1)
    /// The response to a put or delete says whether a record existed before.
    public static let wantsPrevious = OperationFlags(rawValue: 2)
    /// Makes a leader of release 0.5 confirm the read with a majority, as later ones always do.
    public static let quorumRead = OperationFlags(rawValue: 4)
    /// The response omits the record's content. Responses that have a record's kind and expiry time, as for
    /// `readRecord` and lists, still have both, and a key that names a table still has its table ID.
    public static let withoutValue = OperationFlags(rawValue: 8)
    /// The record that a shard move imports from the former owner is a tombstone.
    public static let tombstone = OperationFlags(rawValue: 16)
    /// During a shard move, the operation need not wait for its key to be imported: the former owner's record is
    /// already earlier in the log, or is older than the new owner's record. Only the new owner's leader sets this,
    /// never a router.
    public static let previousImported = OperationFlags(rawValue: 32)
    /// A `RequestNumber` follows the header.
    public static let numbered = OperationFlags(rawValue: 64)
    /// Any replica may serve this get if its data is no older than the maximum age that the operation's value holds.
    /// The response then states how stale the result may be.
    public static let stale = OperationFlags(rawValue: 256)
    /// The leader acknowledges the write without waiting for a majority. With `acksAll`, it instead waits for all
    /// voters. See `WriteAcks`.
    public static let acksLeader = OperationFlags(rawValue: 512)
    public static let acksAll = OperationFlags(rawValue: 1_024)
    /// Marks a read for Redis WATCH. For a missing key, the response has a token in place of a sequencer, with which
    /// the leader later checks that the key was not written in between (`AbsenceWatches`).
    public static let watches = OperationFlags(rawValue: 2_048)
    /// Within a transaction: if this write fails, the whole transaction fails with its error.
    public static let abortsOnError = OperationFlags(rawValue: 4_096)
    /// When an inline hash is converted to a table, the new records keep the sequencer of the hash.
    public static let keepsSequencer = OperationFlags(rawValue: 8_192)
    /// For a logged transaction: the result of its program does not count toward the limit on responses. Only a leader
    /// sets this. It is a flag so that older entries keep their outcome when they are applied again.
    public static let exemptsResult = OperationFlags(rawValue: 16_384)

    /// The flags in the byte at `ClientOperation.flagsOffset`.
    public var lowByte: UInt8 { UInt8(truncatingIfNeeded: rawValue) }
}

/// Identifies a write, so that the next leader can report its outcome if the previous leader does
/// not respond.
public struct RequestNumber: Hashable, Sendable {
    public static let byteCount = 16
    public static let leaderTermOffset = OperationEncoding.headerByteCount + 12

    /// A random id of the router, valid for the life of its process.
    public var router: UInt64
    /// Increases with each operation of the router, and wraps around.
    public var serial: UInt32
    /// The low 32 bits of the only term in which the write may be logged. Other leaders refuse it,
    /// so the write's outcome is certain once a later term has begun.
    public var leaderTerm: UInt32

    public init(router: UInt64, serial: UInt32, leaderTerm: UInt32) {
        self.router = router
        self.serial = serial
        self.leaderTerm = leaderTerm
    }

    public func isFor(_ term: Term) -> Bool {
        leaderTerm == UInt32(truncatingIfNeeded: term.rawValue)
    }
}

/// A zero-copy view of the encoding shared by client operations and all other commands in a group's
/// log. Does not validate the code, and checks lengths only against the buffer.
///
/// Layout, little-endian: group 4, shard 4, epoch 4, code 1, flags 1, flags of a migrating record or
/// else a `UserTag` 1, more flags 1, key length 4, value length 4, request number 16 (router 8, serial 4, leader's
/// term 4; when numbered), expected sequencer 16 (when conditional), key, value.
public struct OperationEncoding {
    public static let headerByteCount = 24
    /// The offset of the header byte that holds the flags of a record imported from another group. In a client
    /// operation, this byte holds the `UserTag`.
    public static let recordFlagsOffset = 14

    public var group: GroupID
    public var shard: ShardID
    public var epoch: Epoch
    public var code: UInt8
    public var flags: OperationFlags
    public var number: RequestNumber?
    public var expected: Sequencer
    public var key: UnsafeRawBufferPointer
    public var value: UnsafeRawBufferPointer
    /// The whole encoding, including the header.
    public var bytes: UnsafeRawBufferPointer

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        let start = reader.offset
        let header = try reader.readRaw(Self.headerByteCount)
        func load<T: FixedWidthInteger>(_ offset: Int, as _: T.Type) -> T {
            T(littleEndian: header.loadUnaligned(fromByteOffset: offset, as: T.self))
        }
        group = GroupID(load(0, as: UInt32.self))
        shard = ShardID(load(4, as: UInt32.self))
        epoch = Epoch(load(8, as: UInt32.self))
        code = header[12]
        flags = OperationFlags(rawValue: UInt16(header[13]) | UInt16(header[15]) << 8)
        let keyCount = Int(load(16, as: UInt32.self))
        let valueCount = Int(load(20, as: UInt32.self))
        if flags.contains(.numbered) {
            number = RequestNumber(
                router: try reader.readUInt64(), serial: try reader.readUInt32(),
                leaderTerm: try reader.readUInt32())
        }
        expected = flags.contains(.conditional) ? try reader.readSequencer() : .zero
        key = try reader.readRaw(keyCount)
        value = try reader.readRaw(valueCount)
        bytes = UnsafeRawBufferPointer(rebasing: reader.buffer[start..<reader.offset])
    }
}

/// A view of a client operation in a frame or log entry. Must not outlive that buffer.
public struct ClientOperation {
    public static let headerByteCount = OperationEncoding.headerByteCount
    /// Where the low byte of the flags lies in an operation's bytes.
    public static let flagsOffset = 13

    public static func keyOffset(_ flags: OperationFlags) -> Int {
        headerByteCount + (flags.contains(.numbered) ? RequestNumber.byteCount : 0)
            + (flags.contains(.conditional) ? Sequencer.byteCount : 0)
    }

    public var group: GroupID
    public var shard: ShardID
    public var epoch: Epoch
    public var code: OperationCode
    public var flags: OperationFlags
    public var number: RequestNumber?
    public var expected: Sequencer
    public var key: UnsafeRawBufferPointer
    public var value: UnsafeRawBufferPointer
    /// The whole encoding, including the header.
    public var bytes: UnsafeRawBufferPointer

    /// Reads one operation and checks its lengths against `Limits`.
    public init(from reader: inout ByteReader) throws(DatabaseError) {
        try self.init(try OperationEncoding(from: &reader))
    }

    public init(_ encoding: OperationEncoding) throws(DatabaseError) {
        guard let code = OperationCode(rawValue: encoding.code) else {
            throw DatabaseError(
                .malformed, "protocol error: unknown operation code \(encoding.code)")
        }
        guard encoding.key.count <= Limits.keyBytesMax, encoding.value.count <= code.valueBytesMax
        else {
            throw DatabaseError(
                .tooLarge,
                "invalid request size: key of \(encoding.key.count) bytes, value of \(encoding.value.count) bytes"
            )
        }
        group = encoding.group
        shard = encoding.shard
        epoch = encoding.epoch
        self.code = code
        flags = encoding.flags
        number = encoding.number
        expected = encoding.expected
        key = encoding.key
        value = encoding.value
        bytes = encoding.bytes
    }
}

extension ByteWriter {
    /// Appends one client operation. A non-nil `expected` makes the operation conditional on the record having that
    /// sequencer.
    public mutating func writeOperation(
        group: GroupID, shard: ShardID, epoch: Epoch, code: OperationCode,
        flags: OperationFlags = [], number: RequestNumber? = nil, expected: Sequencer? = nil,
        user: UserTag = .untagged, key: UnsafeRawBufferPointer, value: UnsafeRawBufferPointer
    ) {
        writeOperationEncoding(
            group: group, shard: shard, epoch: epoch, code: code.rawValue, flags: flags,
            recordFlags: user.rawValue, number: number, expected: expected, key: key, value: value)
    }

    /// Appends an operation or log command in the layout of `OperationEncoding`.
    public mutating func writeOperationEncoding(
        group: GroupID, shard: ShardID, epoch: Epoch, code: UInt8, flags: OperationFlags = [],
        recordFlags: UInt8 = 0, number: RequestNumber? = nil, expected: Sequencer? = nil,
        key: UnsafeRawBufferPointer, value: UnsafeRawBufferPointer
    ) {
        var flags = flags
        if number != nil { flags.insert(.numbered) }
        if expected != nil { flags.insert(.conditional) }
        writeRaw(
            bytesOf: (
                group.rawValue.littleEndian, shard.rawValue.littleEndian,
                epoch.rawValue.littleEndian, code, flags.lowByte, recordFlags,
                UInt8(flags.rawValue >> 8), UInt32(key.count).littleEndian,
                UInt32(value.count).littleEndian
            ))
        if let number {
            writeRaw(
                bytesOf: (
                    number.router.littleEndian, number.serial.littleEndian,
                    number.leaderTerm.littleEndian
                ))
        }
        if let expected { write(expected) }
        writeRaw(key)
        writeRaw(value)
    }
}
