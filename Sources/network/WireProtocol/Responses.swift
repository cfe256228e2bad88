// Requests and responses between router and node.
//
// A `requests` body is a sequence of (token 4, Operation). A `responses` body is a sequence of
// (token 4, code 1, flags 1, zero 2, sequencer 16, payload length 4, payload). Tokens are the
// router's: unique among its requests in flight on the connection. Responses come in any order.

import KVBase
import ShardCore

public struct ResponseFlags: OptionSet, Hashable, Sendable {
    public var rawValue: UInt8
    public init(rawValue: UInt8) { self.rawValue = rawValue }
    /// A get found a record, or a put or delete with `wantsPrevious` found a previous one.
    public static let found = ResponseFlags(rawValue: 1)
    /// The put is acknowledged by the leader alone so far. A second response follows once a majority has it.
    public static let byLeader = ResponseFlags(rawValue: 2)
    /// Every voting replica has the write.
    public static let byAll = ResponseFlags(rawValue: 4)
    /// The payload of this response to a get begins with 8 bytes that give the maximum staleness of the replica's data,
    /// in nanoseconds.
    public static let aged = ResponseFlags(rawValue: 8)

    /// The replicas that are known to have a successful write: the leader alone, a majority, or all voters.
    public var holders: WriteAcks {
        contains(.byAll) ? .all : contains(.byLeader) ? .leader : .majority
    }
}

/// A view of one response in a frame. It must not outlive the frame's bytes.
public struct Response {
    public var token: UInt32
    /// The error code; nil if the operation succeeded.
    public var error: ErrorCode?
    public var flags: ResponseFlags
    /// The version of the record that was read or written, or found by a failed condition.
    public var sequencer: Sequencer
    /// The value of a get, or the encoded `ListPage` of a list. An error has its message here,
    /// except that `.notLeader` has an encoded `LeaderHint`.
    public var payload: UnsafeRawBufferPointer

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        token = try reader.readUInt32()
        let code = try reader.readUInt8()
        if code == 0 {
            error = nil
        } else if let known = ErrorCode(rawValue: code) {
            error = known
        } else {
            throw DatabaseError(.malformed, "protocol error: unknown response code \(code)")
        }
        flags = ResponseFlags(rawValue: try reader.readUInt8())
        _ = try reader.readUInt16()
        sequencer = try reader.readSequencer()
        payload = try reader.readSlice()
    }
}

extension ByteWriter {
    /// Appends one response to the body of a `responses` frame.
    public mutating func writeResponse(
        token: UInt32, error: ErrorCode? = nil, flags: ResponseFlags = [],
        sequencer: Sequencer = .zero, payload: UnsafeRawBufferPointer
    ) {
        writeRaw(
            bytesOf: (
                token.littleEndian, error?.rawValue ?? 0, flags.rawValue, UInt16(0),
                sequencer.time.littleEndian, sequencer.counter.littleEndian,
                sequencer.node.rawValue.littleEndian, UInt32(payload.count).littleEndian
            ))
        writeRaw(payload)
    }

    /// Appends an error response with its message.
    public mutating func writeResponse(token: UInt32, _ error: DatabaseError) {
        let message = Bytes(error.message.utf8)
        message.withUnsafeBytes { writeResponse(token: token, error: error.code, payload: $0) }
    }
}

/// The payload of a `.notLeader` response: who leads, as far as the replica knows.
public struct LeaderHint: Hashable, Sendable {
    public var term: Term
    /// The leader's node; `.none` if it is unknown.
    public var node: NodeID

    public init(term: Term, node: NodeID) {
        self.term = term
        self.node = node
    }

    public func encode(into writer: inout ByteWriter) {
        writer.write(term)
        writer.write(node)
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        term = try reader.read()
        node = try reader.read()
    }
}
