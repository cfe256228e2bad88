// One entry of a `surcharges` frame.

import KVBase

/// What a request costs quotas beyond the commands and bytes that its router has counted. It precedes the response, and
/// is not logged. Layout: token 4 | table 4 | requests 4 | bytes 4.
public struct Surcharge: Equatable, Sendable {
    public let token: UInt32
    public let table: TableID
    /// The number of requests that the CPU time of a program is worth.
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
