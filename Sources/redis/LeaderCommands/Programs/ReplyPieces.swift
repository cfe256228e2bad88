// The replies of a program that exceed a frame. Their pieces hold each reply after its length in 4 bytes.

import KVBase
import PubSubCore
import ShardCore
import ValueCore

/// Stands in a program's result for replies that exceed a frame. The router must fetch them in pieces from the node
/// that responded.
public struct ReplyTransfer: Equatable, Sendable {
    /// The first byte of an encoded result that has a `ReplyTransfer`. No `ProgramResult.Ending` uses this value.
    public static let tag: UInt8 = 5
    /// The most bytes of published messages in a result whose replies are sent in pieces. With this limit such replies
    /// always exceed `Limits.programWriteBytesMax`, so they are logged only in a large commit.
    static let messageBytesMax = Limits.programBytesMax - Limits.programWriteBytesMax

    public let id: UInt64
    public let size: TransferSize

    /// Splits a large result into pieces that hold its replies, and an encoded result that has a `ReplyTransfer` in
    /// their place. Returns nil if the result fits a frame.
    public static func divide(_ result: ProgramResult, as id: UInt64) -> (
        pieces: [Bytes], result: Bytes
    )? {
        let replyBytes = result.replies.reduce(0) { $0 + $1.count + 4 }
        let messageBytes = result.messages.reduce(0) {
            $0 + $1.channel.count + $1.message.count + 9
        }
        guard replyBytes > Limits.programWriteBytesMax,
            replyBytes + messageBytes > Limits.programBytesMax
        else { return nil }
        var (pieces, rest) = (Pieces(), result)
        for reply in exchange(&rest.replies, with: []) {
            pieces.append(withUnsafeBytes(of: UInt32(reply.count).littleEndian) { Bytes($0) })
            pieces.append(reply)
        }
        var writer = ByteWriter()
        writer.write(tag)
        writer.write(id)
        pieces.size.encode(into: &writer)
        writer.writeRaw(rest.encode())
        return ((0..<pieces.size.pieceCount).map { Bytes(pieces[$0]) }, writer.take())
    }

    /// Decodes the start of a result that begins with `tag`. An ordinary `ProgramResult` without replies follows in
    /// `reader`.
    public init(from reader: inout ByteReader) throws(DatabaseError) {
        _ = try reader.readUInt8()
        (id, size) = (try reader.readUInt64(), try TransferSize(from: &reader))
    }
}

/// Reassembles a program's large replies from their pieces as those arrive, so that no step copies more than one piece.
public struct ReplyAssembler: Sendable {
    public private(set) var replies: [Bytes] = []
    /// The bytes received so far of the next reply or, while `length` is nil, of its 4-byte length prefix.
    private var partial: Bytes = []
    private var length: Int?

    public init() {}

    /// Whether the pieces so far end with a whole reply.
    public var isAtBoundary: Bool { length == nil && partial.isEmpty }

    /// Adds the next piece, and appends the replies that it completes to `replies`. Returns false if it announces a
    /// reply that is too long.
    public mutating func append(_ piece: UnsafeRawBufferPointer) -> Bool {
        var offset = 0
        while true {
            let taken = min((length ?? 4) - partial.count, piece.count - offset)
            partial += UnsafeRawBufferPointer(rebasing: piece[offset..<offset + taken])
            offset += taken
            guard partial.count == length ?? 4 else { return true }
            if length.take() != nil {
                replies.append(exchange(&partial, with: []))
                continue
            }
            let next = partial.withUnsafeBytes {
                Int(UInt32(littleEndian: $0.loadUnaligned(as: UInt32.self)))
            }
            guard next <= TransferSize.bytesMax else { return false }
            (length, partial) = (next, [])
            partial.reserveCapacity(next)
        }
    }
}

/// Encodes the pieces of a program's large replies as writes to reserved keys, so that a large commit logs them and the
/// next leader has them too. Replicas recognize these keys, and keep the pieces in memory instead of storing them as
/// records.
public enum LoggedReplyPiece {
    private static let prefix = ReservedKey.prefix + Bytes("reply".utf8)

    /// Returns the writes that log the `pieces` of the reply transfer `id`. The last piece comes first, since a large
    /// commit logs its writes from the end.
    public static func effects(for pieces: [Bytes], of id: UInt64) -> [ProgramEffect] {
        pieces.indices.reversed().map { index in
            var key = ByteWriter()
            key.writeRaw(prefix)
            key.write(id)
            key.write(UInt32(index))
            return ProgramEffect(
                key: HashedBytes(key.take()), value: NewValue(content: pieces[index]))
        }
    }

    /// Returns the transfer ID and piece index that `key` encodes; nil if it is not the key of a reply piece.
    public static func parse(_ key: UnsafeRawBufferPointer) -> (id: UInt64, index: UInt32)? {
        guard key.count == prefix.count + 12, key.starts(with: prefix) else { return nil }
        var reader = ByteReader(UnsafeRawBufferPointer(rebasing: key[prefix.count...]))
        return try? (reader.readUInt64(), reader.readUInt32())
    }
}
