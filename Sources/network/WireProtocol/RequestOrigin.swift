import KVBase

/// The client on whose behalf a router creates or drops a table, for the audit log. It optionally
/// follows the request in a `tableRequest` frame.
public struct RequestOrigin: Hashable, Sendable {
    public var user: String
    public var address: String

    public init(user: String, address: String) {
        self.user = user
        self.address = address
    }

    public func encode(into writer: inout ByteWriter) {
        writer.write(user)
        writer.write(address)
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        user = try reader.readString()
        address = try reader.readString()
    }
}
