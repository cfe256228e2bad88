import KVBase
import RESP
import RedisCommands
import SecurityCore
import ShardCore
import ValueCore

/// Executes operations on Redis keys.
///
/// Each key is a record in its database's table, and so is the record by which a table reserves its name. A key's
/// record therefore tells its type, even if the cluster map is stale.
final class KeyExecutor {
    private let router: Router
    private let connection: Connection
    private let keyspace: Keyspace
    private let transaction: ClientTransaction
    private let pipeline: Pipeline
    private let controllerRequests: ControllerRequests
    private let tableWaiter: TableWaiter
    private let sender: OperationSender
    private let collector: ReplyCollector
    private let replay: CommandReplay
    private let multiKey: MultiKeyExecutor
    private let executors: LazyExecutors

    init(
        _ connection: Connection, _ keyspace: Keyspace, _ transaction: ClientTransaction,
        _ pipeline: Pipeline, _ controllerRequests: ControllerRequests, _ tableWaiter: TableWaiter,
        _ sender: OperationSender, _ collector: ReplyCollector, _ replay: CommandReplay,
        _ multiKey: MultiKeyExecutor, _ executors: LazyExecutors
    ) {
        router = pipeline.router
        (self.connection, self.keyspace, self.transaction) = (connection, keyspace, transaction)
        (self.pipeline, self.controllerRequests) = (pipeline, controllerRequests)
        (self.tableWaiter, self.sender, self.collector) = (tableWaiter, sender, collector)
        (self.replay, self.multiKey, self.executors) = (replay, multiKey, executors)
    }

    func get(_ request: GetRequest, _ command: ParsedCommand, _ id: CommandID) throws(DatabaseError)
    {
        let (positions, projection) = (request.positions, id.traits.projection!)
        let first = command[positions.lowerBound]
        let route = keyspace.keyRoute(first)
        if let route, positions.count == 1 {
            return sender.look(at: first, route, projection, try collector.open(command, id))
        }
        // Without a table of names only tables exist, unless the map is stale.
        guard
            route != nil || pipeline.isMapConfirmed
                || positions.allSatisfy({ keyspace.isTable(command[$0]) })
        else { return tableWaiter.confirmMap(command) }
        if try multiKey.execute(command, id) { return }
        let slot = try collector.open(command, id, parts: positions.count).slot
        collector.forEachDistinct(positions, of: command, slot) {
            sender.look(at: $0, projection, $1)
        }
    }

    func scan(_ parse: ArgumentParser<ScanRequest>, _ command: ParsedCommand, _ id: CommandID)
        throws(DatabaseError)
    {
        try command.checkSizes()
        guard pipeline.isMapConfirmed || keyspace.keyRoute(.noBytes) != nil else {
            return tableWaiter.confirmMap(command)
        }
        try executors.scans.scan(parse(command), table: nil, id)
    }

    func put(_ request: PutRequest, _ command: ParsedCommand, _ id: CommandID) throws(DatabaseError)
    {
        guard keyspace.keyRoute(command[1]) != nil else {
            return tableWaiter.awaitKeyspace(command)
        }
        let count = request.pairs.count / 2
        if count > 1, request.positions.contains(where: { keyspace.isTable(command[$0]) }) {
            // The table may have been dropped, even by an earlier command of this connection.
            guard pipeline.replies.ring.isEmpty || transaction.isPlanning else {
                return pipeline.postpone(command, .waitingForEarlier)
            }
            guard pipeline.isMapConfirmed else { return tableWaiter.confirmMap(command) }
            throw .keyIsTable
        }
        if try multiKey.execute(command, id) { return }
        multiKey.updateEachKey(command, id, try collector.open(command, id, parts: count).slot)
    }

    func update(_ request: UpdateRequest, _ command: ParsedCommand, _ id: CommandID)
        throws(DatabaseError)
    {
        let key = command[request.arguments.lowerBound]
        if request.skipsTables, keyspace.isTable(key) {
            return try collector.replyMissing(command, id)
        }
        guard let route = keyspace.keyRoute(key) else { return tableWaiter.awaitKeyspace(command) }
        sender.submit(
            RecordUpdate(.value(request.update)), route, key, try collector.open(command, id))
    }

    // MARK: Deleting

    private static var removal: RecordUpdate { RecordUpdate(.value(ValueUpdate(.remove))) }

    /// Runs DEL. Tables among the keys are dropped one at a time, while nothing else runs on the connection.
    func delete(_ request: DeleteRequest, _ command: ParsedCommand, _ id: CommandID)
        throws(DatabaseError)
    {
        let positions = request.positions
        let tableCount = positions.count { keyspace.isTable(command[$0]) }
        for position in positions where tableCount > 0 {
            let name = command[position]
            guard let named = keyspace.clientTable(named: name) else { continue }
            // A user who could delete the hash can delete the table that it became.
            if named.table.isConvertedHash,
                connection.permissions?.cover(.drop, on: name) == false
            {
                // Tables are dropped by name, and a stale map may not show that another table has it now.
                guard pipeline.isMapConfirmed || pipeline.replayedSlot != nil else {
                    return tableWaiter.confirmMap(command)
                }
                continue
            }
            guard pipeline.checkPermissions(.drop, on: name) else { return }
        }
        let route = keyspace.keyRoute(command[1])
        guard route != nil || pipeline.isMapConfirmed || tableCount == positions.count else {
            return tableWaiter.confirmMap(command)
        }
        // It was no table when the command was queued, and later commands may rely on its deletion.
        if transaction.isPlanning, tableCount > 0 || namesNewTable(command, positions) {
            return pipeline.abortTransaction(.dropInTransaction)
        }
        if tableCount > 0 {
            guard pipeline.replies.ring.isEmpty || pipeline.replayedSlot != nil else {
                return pipeline.postpone(command, .waitingForEarlier)
            }
            if let late = pipeline.controllerTimeoutError { throw late }
            replay.runAlone()
        } else if try multiKey.execute(command, id) {
            return
        }
        deleteEach(
            positions, of: command, try collector.open(command, id, parts: positions.count).slot)
    }

    private func namesNewTable(_ command: ParsedCommand, _ positions: Range<Int>) -> Bool {
        keyspace.database.hasTables
            && positions.contains { router.core.map.isCreatingTable(named: command[$0]) }
    }

    private typealias Drops = ArraySlice<
        (name: String, permission: TablePermissions, destination: Destination)
    >

    private func deleteEach(_ positions: Range<Int>, of command: ParsedCommand, _ slot: UInt32) {
        var drops: Drops = []
        var dropped: Set<String> = []
        for (part, position) in positions.enumerated() {
            let destination = pipeline.destination(slot, UInt32(part))
            if !keyspace.isTable(command[position]) {
                remove(command[position], destination)
            } else if dropped.insert(command.text(position)).inserted {
                let wasHash = keyspace.clientTable(named: command[position])!.table.isConvertedHash
                drops.append((command.text(position), wasHash ? .write : .drop, destination))
            } else {
                pipeline.respond(destination, .nothing)
            }
        }
        drop(drops, isReplayed: pipeline.replayedSlot != nil)
    }

    private func remove(_ key: UnsafeRawBufferPointer, _ destination: Destination) {
        guard let route = keyspace.keyRoute(key) else {
            return pipeline.respond(destination, .nothing)
        }
        sender.submit(Self.removal, route, key, destination)
    }

    private func drop(_ drops: Drops, isReplayed: Bool) {
        guard let first = drops.first else { return }
        controllerRequests.send(
            .drop(name: first.name), needing: first.permission, for: first.destination
        ) { [unowned self] in didDropFirst(of: drops, $0, isReplayed: isReplayed) }
    }

    private func didDropFirst(of drops: Drops, _ error: DatabaseError?, isReplayed: Bool) {
        let (name, _, destination) = drops.first!
        var finished = 1
        if let error, error.code != .tableNotFound {
            let error = pipeline.failure(ofRequest: error)
            // The others would time out too.
            if pipeline.controllerTimeoutError != nil { finished = drops.count }
            for drop in drops.prefix(finished) { pipeline.respond(drop.destination, error) }
        } else if error == nil {
            pipeline.respond(destination, .found(.noBytes))
        } else if isReplayed {
            // Later commands may have run since, and reused the key.
            pipeline.respond(destination, .nothing)
        } else {
            // The map was stale, so the key may have a value by now.
            Bytes(name.utf8).withUnsafeBytes { remove($0, destination) }
        }
        drop(drops.dropFirst(finished), isReplayed: isReplayed)
    }
}
