// The frames between router and node that concern large and long programs.

import KVBase

/// Asks for consecutive pieces of a large program's commands or replies, which are transferred in several frames. An
/// empty `indexes` range says that no more pieces are needed. Layout, in bytes: transfer 8 | first index 4 | end index
/// 4.
public struct PieceRequest: Equatable, Sendable {
    /// Identifies the transfer. For a program's commands, it combines the group and the request's token
    /// (`transfer(ofProgram:in:)`). For its replies, it is the `ReplyTransfer.id` in the program's result.
    public let transfer: UInt64
    public let indexes: Range<UInt32>

    public init(transfer: UInt64, indexes: Range<UInt32>) {
        (self.transfer, self.indexes) = (transfer, indexes)
    }

    public static func transfer(ofProgram token: UInt32, in group: GroupID) -> UInt64 {
        UInt64(group.rawValue) << 32 | UInt64(token)
    }

    /// Returns the request token and group from which `transfer(ofProgram:in:)` made the id `transfer`.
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

/// A view of one piece of a large program's commands or replies, sent in response to a `PieceRequest`. Layout, in
/// bytes: transfer 8 | index 4 | content.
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

/// Asks a node to kill the long-running scripts of one user or of all users. `number` matches the request to its
/// `Outcome`. Layout, in bytes: number 8 | whether a user follows 1 | user.
public struct ScriptKill: Equatable, Sendable {
    /// A node's response to the `ScriptKill` with the same `number`, which says whether it found a script to kill.
    /// Layout, in bytes: number 8 | didKill 1.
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
    /// The user whose scripts are to be killed, or nil for all users.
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
