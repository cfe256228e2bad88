import KVBase
import RESP
import RedisCommands
import ShardCore

/// Resolves keys and table names in a connection's selected database, by the router's current map.
final class Keyspace {
    private let router: Router

    /// The selected database. It changes only while no command is in flight, since retries look their keys up again.
    @exclusivity(unchecked) var database = DatabaseID.zero

    init(_ router: Router) { self.router = router }

    /// Returns the route of a Redis key in the selected database; nil until the map has that database's table.
    func keyRoute(_ key: UnsafeRawBufferPointer) -> ClusterMap.Route? {
        router.core.map.route(ofName: key, in: database)
    }

    func clientTable(named name: UnsafeRawBufferPointer) -> ClusterMap.NamedTable? {
        database.hasTables ? router.core.map.clientTable(named: name) : nil
    }

    func isTable(_ name: UnsafeRawBufferPointer) -> Bool { clientTable(named: name) != nil }

    /// Returns the route of `key` in the table that argument 1 names; nil if the map has no such table.
    func tableRoute(_ command: ParsedCommand, key: UnsafeRawBufferPointer) -> ClusterMap.Route? {
        guard database.hasTables else { return nil }
        return router.core.map.activeTables.clientRoute(tableNamed: command[1], key: key)
    }

    func tableNames(in command: ParsedCommand, _ id: CommandID) -> [Bytes] {
        id.definition.spec.keyPositions(in: command.count)?
            .filter { isTable(command[$0]) }.map(command.bytes) ?? []
    }

    /// Returns whether the map shows `table` as still being created. Such a table may already have reserved its name.
    func isAppearing(_ table: TableID) -> Bool { router.core.map.tables[table]?.state == .creating }

    /// Whether the selected database is sharded by hash slot. False while the map lacks the database, in which case a
    /// command is deferred and checked again.
    var isSharded: Bool {
        !database.hasTables
            && router.core.map.table(of: database)?.table.partitioning.usesSlots == true
    }

    /// Returns whether the command must be the only one in flight on its connection. A scan of a hash that is not a
    /// table need not be, since it is a single operation.
    func isBarrier(_ command: ParsedCommand, _ id: CommandID) -> Bool {
        id.definition.spec.isBarrier
            && !(id.traits.scansHash && !isTable(command[1]))
    }
}
