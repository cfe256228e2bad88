import KVBase

/// A Redis database number. Database 0 is the table `_keys`, and database N the table `_dbN`. Only
/// in database 0 can a key name a table.
public struct DatabaseID: Hashable, Sendable, CustomStringConvertible {
    public static let count = 16
    public static let all = (0..<count).map { DatabaseID($0)! }
    public static var zero: DatabaseID { DatabaseID(0)! }

    private static let tableNames = (0..<count).map { $0 == 0 ? Table.keyspace : "_db\($0)" }
    private static let encodedTableNames = tableNames.map { Bytes($0.utf8) }

    public let number: UInt8

    public init?(_ number: Int) {
        guard 0..<Self.count ~= number else { return nil }
        self.number = UInt8(number)
    }

    public init?(tableName: String) {
        guard tableName.utf8.first == UInt8(ascii: "_"),
            let number = Self.tableNames.firstIndex(of: tableName)
        else { return nil }
        self.init(number)
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        number = try reader.readUInt8()
        guard number < Self.count else {
            throw DatabaseError(.malformed, "protocol error: unknown database \(number)")
        }
    }

    @inlinable
    public var hasTables: Bool { number == 0 }
    public var tableName: String { Self.tableNames[Int(number)] }
    public var encodedTableName: Bytes { Self.encodedTableNames[Int(number)] }
    public var description: String { "\(number)" }
}

extension Table {
    /// The Redis database whose keys this system table holds; nil for a user table.
    public var database: DatabaseID? { DatabaseID(tableName: name) }

    /// Whether this is the table of an unsharded Redis database other than database 0. Such a table always has exactly
    /// one shard, so that any of its keys can be changed together atomically.
    public var isIndivisible: Bool { partitioning == .range && database?.hasTables == false }
}
