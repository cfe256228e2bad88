// Bulk transfers on the wire.

import KVBase
import NodeCore

/// A notice or query of a bulk transfer, addressed to the endpoint for `kind` of the recipient's replica of `group`.
struct TransferMessage {
    var kind: TransferKind
    var group: GroupID
    var body: Bytes

    func encode(into writer: inout ByteWriter) {
        writer.write(kind.rawValue)
        writer.write(group)
        writer.write(body)
    }
}

extension TransferMessage {
    init(from reader: inout ByteReader) throws(DatabaseError) {
        kind = try reader.readEnum()
        group = try reader.read()
        body = try reader.readBytes()
    }
}

struct PullRequest {
    /// The most bytes of records that one pull returns; a larger request is capped.
    static let bytesMax = 64 << 20

    var token: UInt64
    var bytesMax: UInt32
    var query: TransferMessage

    func encode(into writer: inout ByteWriter) {
        writer.write(token)
        writer.write(bytesMax)
        query.encode(into: &writer)
    }
}

extension PullRequest {
    init(from reader: inout ByteReader) throws(DatabaseError) {
        token = try reader.readUInt64()
        bytesMax = try reader.readUInt32()
        query = try TransferMessage(from: &reader)
    }
}

/// One frame of the answer to a pull. All frames use the connection of the request, so none is lost or reordered.
enum PullPart {
    /// An encoded `RecordBlock` with its checksum.
    case block(Bytes)
    /// The next piece of the source's description of the response, which `BlockSource.read` returns.
    case summary(Bytes)
    case end(PeerLimit, DatabaseError?)

    private enum Tag: UInt8 { case block, summary, end }

    func encode(into writer: inout ByteWriter) {
        switch self {
        case .block(let bytes):
            writer.write(Tag.block.rawValue)
            writer.write(bytes)
        case .summary(let bytes):
            writer.write(Tag.summary.rawValue)
            writer.write(bytes)
        case .end(let limit, let error):
            writer.write(Tag.end.rawValue)
            limit.encode(into: &writer)
            writer.write(error)
        }
    }

    init(from reader: inout ByteReader) throws(DatabaseError) {
        switch try reader.readEnum() as Tag {
        case .block: self = .block(try reader.readBytes())
        case .summary: self = .summary(try reader.readBytes())
        case .end: self = .end(try PeerLimit(from: &reader), try reader.readError())
        }
    }
}
