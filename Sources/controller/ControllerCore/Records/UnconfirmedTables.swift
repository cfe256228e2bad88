import KVBase
import ShardCore

/// The tables for which a copied replica is no witness. Unlike a shard, a table keeps its ID through splits and merges.
enum UnconfirmedTables: Hashable, Sendable {
    case only(Set<TableID>)
    case all

    static let none = UnconfirmedTables.only([])

    func contains(_ table: TableID) -> Bool {
        if case .only(let tables) = self { tables.contains(table) } else { true }
    }

    mutating func insert(_ table: TableID) {
        if case .only(let tables) = self { self = .only(tables.union([table])) }
    }

    /// `none` is never stored, so an empty list stands for `all`.
    func encode(into writer: inout ByteWriter) {
        let listed: [TableID] = if case .only(let tables) = self { tables.sorted() } else { [] }
        writer.write(list: listed) { writer, table in writer.write(table) }
    }

    init(from reader: inout ByteReader) throws(DatabaseError) {
        let listed: [TableID] = try reader.readList(elementBytesMin: 4) {
            (reader) throws(DatabaseError) in try reader.read()
        }
        self = listed.isEmpty ? .all : .only(Set(listed))
    }
}
