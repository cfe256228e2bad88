import KVBase
import RESP
import RedisCommands
import ShardCore

/// Resolves keys and table names in a connection's selected database, by the router's current map.
final class Keyspace {
    private let router: Router

    /// Changes only while no command is in flight, since retries look their keys up again.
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

    /// Nil unless the map has a table with the name in argument 1.
    func tableRoute(_ command: ParsedCommand, key: UnsafeRawBufferPointer) -> ClusterMap.Route? {
        guard database.hasTables else { return nil }
        return router.core.map.activeTables.clientRoute(tableNamed: command[1], key: key)
    }

    func tableNames(in command: ParsedCommand, _ id: CommandID) -> [Bytes] {
        id.definition.spec.keyPositions(in: command.count)?
            .filter { isTable(command[$0]) }.map(command.bytes) ?? []
    }

    /// The table has its name, and cannot be used yet.
    func isAppearing(_ table: TableID) -> Bool { router.core.map.tables[table]?.state == .creating }

    /// A command on a database that the map lacks runs again once the map is current.
    var isSharded: Bool {
        !database.hasTables
            && router.core.map.table(of: database)?.table.partitioning.usesSlots == true
    }

    /// A scan of an inline hash is a single operation, and need not run alone.
    func isBarrier(_ command: ParsedCommand, _ id: CommandID) -> Bool {
        id.definition.spec.isBarrier
            && !(id.traits.scansHash && router.hasPlainKeys && !isTable(command[1]))
    }
}
