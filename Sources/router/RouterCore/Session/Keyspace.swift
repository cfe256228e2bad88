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

    /// Where a key of the selected database lives; nil until the map has that database.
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

    /// Whether the table has claimed its name, but is still being created.
    func isAppearing(_ table: TableID) -> Bool { router.core.map.tables[table]?.state == .creating }

    /// Whether the selected database has hash slots. False if the map lacks it, in which case the command runs again later.
    var isSharded: Bool {
        !database.hasTables
            && router.core.map.table(of: database)?.table.partitioning.usesSlots == true
    }

    /// Whether the command must run alone. A scan of a hash that is not a table need not, since it is a single operation.
    func isBarrier(_ command: ParsedCommand, _ id: CommandID) -> Bool {
        id.definition.spec.isBarrier
            && !(id.traits.scansHash && router.hasPlainKeys && !isTable(command[1]))
    }
}
