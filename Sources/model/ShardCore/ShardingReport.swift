import KVBase

/// A router's count of the requests to an unsharded Redis database since its last report, and of how many would have
/// been refused if the database were sharded.
public struct ShardingReport: Hashable, Sendable {
    private static let nameBytesMax = 64

    public var database: DatabaseID
    /// The id of the database's table, which distinguishes the database from a dropped one with the same number.
    public var table: TableID
    /// The number of requests seen: commands on keys, scripts and transactions.
    public var requests: UInt64
    /// The number of requests that a sharded database would have refused, by command name.
    public var refusals: [String: UInt64]

    public init(database: DatabaseID, table: TableID, requests: UInt64, refusals: [String: UInt64])
    {
        self.database = database
        self.table = table
        self.requests = requests
        self.refusals = refusals
    }

    public func encode(into writer: inout ByteWriter) {
        writer.write(database.number)
        writer.write(table)
        writer.write(requests)
        writer.write(list: refusals.sorted { $0.key < $1.key }) { writer, refusal in
            writer.write(refusal.key)
            writer.write(refusal.value)
        }
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        database = try DatabaseID(from: &reader)
        table = try reader.read()
        requests = try reader.readUInt64()
        let entries = try reader.readList(elementBytesMin: 12) { (reader) throws(DatabaseError) in
            (try reader.readString(), try reader.readUInt64())
        }
        // The names are printed on operators' terminals.
        for (name, _) in entries
        where name.utf8.count > Self.nameBytesMax || !name.utf8.allSatisfy({ 0x21...0x7E ~= $0 }) {
            throw DatabaseError(.malformed, "protocol error: invalid command name in a report")
        }
        refusals = Dictionary(entries, uniquingKeysWith: max)
    }
}
