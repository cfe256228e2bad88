// The frames between router and node that concern large and long programs. They need format version 7.

import KVBase

/// Asks for consecutive pieces of a transfer. An empty range says that none is needed any more. Layout: transfer 8 |
/// first index 4 | end index 4.
public struct PieceRequest: Equatable, Sendable {
    /// For a program, its group and token; for its replies, the number that the result names.
    public let transfer: UInt64
    public let indexes: Range<UInt32>

    public init(transfer: UInt64, indexes: Range<UInt32>) {
        (self.transfer, self.indexes) = (transfer, indexes)
    }

    public static func transfer(ofProgram token: UInt32, in group: GroupID) -> UInt64 {
        UInt64(group.rawValue) << 32 | UInt64(token)
    }

    /// The inverse of `transfer(ofProgram:in:)`.
    public static func program(of transfer: UInt64) -> (token: UInt32, group: GroupID) {
        (UInt32(truncatingIfNeeded: transfer), GroupID(UInt32(transfer >> 32)))
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        transfer = try reader.readUInt64()
        let (first, end) = (try reader.readUInt32(), try reader.readUInt32())
        guard first <= end, end - first <= 64 else {
            throw DatabaseError(.malformed, "protocol error: invalid range of pieces")
        }
        indexes = first..<end
    }

    public func encode(into writer: inout ByteWriter) {
        writer.write(transfer)
        writer.write(indexes.lowerBound)
        writer.write(indexes.upperBound)
    }
}

/// A view of one piece of a transfer. Layout: transfer 8 | index 4 | content.
public struct Piece {
    public let transfer: UInt64
    public let index: UInt32
    /// Empty if the sender does not have the piece.
    public let content: UnsafeRawBufferPointer

    public init(transfer: UInt64, index: UInt32, content: UnsafeRawBufferPointer) {
        (self.transfer, self.index, self.content) = (transfer, index, content)
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        (transfer, index) = (try reader.readUInt64(), try reader.readUInt32())
        content = try reader.readRaw(reader.remaining)
    }

    public func encode(into writer: inout ByteWriter) {
        writer.write(transfer)
        writer.write(index)
        writer.writeRaw(content)
    }
}

/// Asks a node to end the long scripts of a user. Layout: number 8 | whether a user follows 1 | user.
public struct ScriptKill: Equatable, Sendable {
    /// The response. Layout: number 8 | whether there was such a script 1.
    public struct Outcome: Equatable, Sendable {
        public let number: UInt64
        public let didKill: Bool

        public init(number: UInt64, didKill: Bool) {
            (self.number, self.didKill) = (number, didKill)
        }

        public init(from reader: inout ByteReader) throws(DatabaseError) {
            (number, didKill) = (try reader.readUInt64(), try reader.readBool())
        }

        public func encode(into writer: inout ByteWriter) {
            writer.write(number)
            writer.write(didKill)
        }
    }

    public let number: UInt64
    /// Nil for all users.
    public let user: String?

    public init(number: UInt64, user: String?) { (self.number, self.user) = (number, user) }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        number = try reader.readUInt64()
        user = try reader.readBool() ? try reader.readString() : nil
    }

    public func encode(into writer: inout ByteWriter) {
        writer.write(number)
        writer.write(user != nil)
        if let user { writer.write(user) }
    }
}
