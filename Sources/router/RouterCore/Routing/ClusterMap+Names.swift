// Resolves the names that clients use: to tables, or to records in a database's system table.

import KVBase
import ShardCore

extension ClusterMap {
    /// The table that stores a database; nil until the database is first written or declared.
    func table(of database: DatabaseID) -> NamedTable? {
        database.encodedTableName.withUnsafeBytes { table(named: $0) }
    }

    /// Returns whether the keys of any one command in `database` are certain to be in one shard. That is false only for
    /// database 0 once it is split, since a sharded database requires a command's keys to share a hash slot.
    func isUndivided(_ database: DatabaseID) -> Bool {
        guard let named = table(of: database) else { return true }
        return !database.hasTables || named.index.count == 1
    }

    /// Whether the name is that of a system table, which clients cannot use.
    static func isOfSystem(_ name: UnsafeRawBufferPointer) -> Bool {
        name.first == UInt8(ascii: "_")
    }

    /// Returns the active table of this name, unless it is a system table.
    func clientTable(named name: UnsafeRawBufferPointer) -> NamedTable? {
        Self.isOfSystem(name) ? nil : table(named: name)
    }

    /// The table that now has the name of `former`; nil if there is none, or its quorum policy differs.
    func successor(of former: Table) -> NamedTable? {
        let named = Bytes(former.name.utf8).withUnsafeBytes { table(named: $0) }
        return named?.table.quorum == former.quorum ? named : nil
    }

    /// The active tables that clients can use, in order of name.
    var clientTables: [NamedTable] {
        activeTables.filter { table in !table.name.withUnsafeBytes { Self.isOfSystem($0) } }
    }

    /// Returns the route of a Redis key; nil until its database has a table. Inlined, so that the caller need not copy the map.
    @inline(__always)
    func route(ofName name: UnsafeRawBufferPointer, in database: DatabaseID) -> Route? {
        activeTables.route(ofName: name, in: database)
    }
}

extension [ClusterMap.NamedTable] {
    @usableFromInline
    func route(ofName name: UnsafeRawBufferPointer, in database: DatabaseID) -> ClusterMap.Route? {
        database.encodedTableName.withUnsafeBytes { route(tableNamed: $0, key: name) }
    }

    /// Returns the route of a key in the named table; nil if clients can use no table of that name.
    func clientRoute(tableNamed name: UnsafeRawBufferPointer, key: UnsafeRawBufferPointer)
        -> ClusterMap.Route?
    {
        ClusterMap.isOfSystem(name) ? nil : route(tableNamed: name, key: key)
    }
}
