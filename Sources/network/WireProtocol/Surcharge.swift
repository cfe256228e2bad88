// One entry of a `surcharges` frame.

import KVBase

/// Extra amounts that a node tells a router to charge to quotas for a request, beyond the commands and bytes that the
/// router has counted. It is sent before the response, and is not logged. Layout, in bytes: token 4 | table 4 |
/// requests 4 | bytes 4.
public struct Surcharge: Equatable, Sendable {
    public let token: UInt32
    public let table: TableID
    /// The number of extra requests to charge for the CPU time that a program used.
    public let requests: UInt32
    public let bytes: UInt32

    public init(token: UInt32, table: TableID, requests: Int, bytes: Int) {
        (self.token, self.table) = (token, table)
        (self.requests, self.bytes) = (UInt32(clamping: requests), UInt32(clamping: bytes))
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        token = try reader.readUInt32()
        table = try reader.read()
        requests = try reader.readUInt32()
        bytes = try reader.readUInt32()
    }

    public func encode(into writer: inout ByteWriter) {
        writer.write(token)
        writer.write(table)
        writer.write(requests)
        writer.write(bytes)
    }
}
