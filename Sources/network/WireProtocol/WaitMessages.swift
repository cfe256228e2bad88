// The entries of `waitCancellations` and `waitNotices` frames. A router chooses the number of each registration.

import KVBase

/// Ends the registration of a blocked command at a group's leader. Layout: group 4 | number 8.
public struct WaitCancellation: Equatable, Sendable {
    public let group: GroupID
    public let number: UInt64

    public init(group: GroupID, number: UInt64) { (self.group, self.number) = (group, number) }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        group = try reader.read()
        number = try reader.readUInt64()
    }

    public func encode(into writer: inout ByteWriter) {
        writer.write(group)
        writer.write(number)
    }
}

/// Tells a router that a blocked command must stop waiting. Layout: number 8 | cause 1.
public struct WaitNotice: Equatable, Sendable {
    public enum Cause: UInt8, Sendable {
        /// One of the command's keys was written, so the router should try the command again.
        case written = 1
        /// The node no longer watches the keys, so the router registers the command again.
        case lapsed = 2
    }

    public let number: UInt64
    public let cause: Cause

    public init(number: UInt64, cause: Cause) { (self.number, self.cause) = (number, cause) }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        number = try reader.readUInt64()
        cause = try reader.readEnum()
    }

    public func encode(into writer: inout ByteWriter) {
        writer.write(number)
        writer.write(cause.rawValue)
    }
}
