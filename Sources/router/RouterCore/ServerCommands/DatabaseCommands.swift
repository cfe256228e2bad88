import KVBase
import RESP
import RedisCommands
import SecurityCore
import ShardCore

/// Runs SELECT, FLUSHDB and FLUSHALL, and keeps atomic requests within one database and hash slot.
final class DatabaseCommands {
    static let definitions: [CommandDefinition] = [
        .init(
            name: "select", arity: 2, group: .connection, access: .nothing, syntax: "index",
            summary: "select a database, from 0 to \(DatabaseID.count - 1)"
        ) { $0.executors.databases.select($1) },
        .init(
            name: "flushdb", arity: -1, group: .server, access: .everywhere(.drop), isBarrier: true,
            syntax: "[ASYNC|SYNC]",
            summary: "delete the keys of the selected database, except tables",
            traits: CommandTraits(operationClass: .table)
        ) { $0.executors.databases.flush([$0.keyspace.database], $1) },
        .init(
            name: "flushall", arity: -1, group: .server, access: .everywhere(.drop),
            isBarrier: true,
            syntax: "[ASYNC|SYNC]", summary: "delete the keys of all databases, except tables",
            traits: CommandTraits(operationClass: .table)
        ) { $0.executors.databases.flush(DatabaseID.all, $1) },
    ]

    static let spansDatabases = DatabaseError(
        .refused, "a transaction cannot span databases: send SELECT before WATCH and MULTI")

    private static let selectID = CommandTable.find("select")!
    /// How long FLUSHDB or FLUSHALL is retried while the controller refuses it because a shard is moving.
    private static let moveTimeout = Nanoseconds.seconds(60)
    private static let retryDelay = Nanoseconds.milliseconds(100)

    private let router: Router
    private let connection: Connection
    private let keyspace: Keyspace
    private let transaction: ClientTransaction
    private let pipeline: Pipeline
    private let controllerRequests: ControllerRequests
    private let tableWaiter: TableWaiter

    init(
        _ connection: Connection, _ keyspace: Keyspace, _ transaction: ClientTransaction,
        _ pipeline: Pipeline, _ controllerRequests: ControllerRequests, _ tableWaiter: TableWaiter
    ) {
        router = pipeline.router
        (self.connection, self.keyspace, self.transaction) = (connection, keyspace, transaction)
        (self.pipeline, self.controllerRequests) = (pipeline, controllerRequests)
        self.tableWaiter = tableWaiter
    }

    // MARK: Selecting

    func selectsAnother(_ command: ParsedCommand, _ id: CommandID) -> Bool {
        id == Self.selectID && (try? command.database(1)) ?? keyspace.database != keyspace.database
    }

    private func select(_ command: ParsedCommand) {
        do throws(DatabaseError) {
            let database = try command.database(1)
            if database != keyspace.database {
                guard pipeline.replies.ring.isEmpty else {
                    return pipeline.postpone(command, .waitingForEarlier)
                }
                keyspace.database = database
            }
            pipeline.reply { $0.ok() }
        } catch {
            pipeline.reply(error)
        }
    }

    // MARK: Hash slots

    /// Returns false, after replying CROSSSLOT, if the database is sharded and the command's keys are in different hash
    /// slots. Commands such as MGET always pass, since `MultiKeyExecutor` divides them by slot. EXEC checks a
    /// transaction's keys beforehand.
    func admitsKeys(of command: ParsedCommand, _ id: CommandID) -> Bool {
        guard id.definition.spec.lastKeyPosition != nil || id.definition.spec.findKeys != nil,
            !id.traits.isMultiKey, keyspace.isSharded
        else { return true }
        return admits(Self.slots(of: command, id))
    }

    /// Returns true if the transaction's watched keys and commands are all in the selected database and, if that is
    /// sharded, in one hash slot. Otherwise fails the transaction and returns false.
    func admitsTransaction() -> Bool {
        let watched = transaction.watched
        guard watched.allSatisfy({ $0.database == keyspace.database }) else {
            pipeline.reject(Self.spansDatabases)
            return false
        }
        guard keyspace.isSharded else { return true }
        var slots = watched.map { $0.name.withUnsafeBytes(HashSlot.of) }
        CommandReader.read(transaction.commands) { command in
            if let id = CommandTable.find(command) { slots += Self.slots(of: command, id) }
        }
        if admits(slots) { return true }
        transaction.reset()
        return false
    }

    private static func slots(of command: ParsedCommand, _ id: CommandID) -> [UInt16] {
        // Channels belong to no database.
        guard id.definition.spec.group != .pubsub else { return [] }
        return id.definition.spec.keyPositions(of: command).map { HashSlot.of(command[$0]) }
    }

    private func admits(_ slots: [UInt16]) -> Bool {
        if slots.allSatisfy({ $0 == slots[0] }) { return true }
        router.statistics.count(.other, CommandResult(.invalidRequest))
        pipeline.reply {
            $0.error(
                "CROSSSLOT",
                "Keys in request don't hash to the same slot; database \(keyspace.database) is sharded,"
                    + " so give them the same hash tag, as in cart:{7} and total:{7}")
        }
        return false
    }

    // MARK: Flushing

    private func flush(_ wanted: [DatabaseID], _ command: ParsedCommand) {
        guard
            command.count == 1
                || command.count == 2
                    && (command.argument(1, is: "ASYNC") || command.argument(1, is: "SYNC"))
        else { return pipeline.reply(.syntax) }
        let existing = wanted.filter { router.core.map.table(of: $0) != nil }
        guard existing.count == wanted.count || pipeline.isMapConfirmed else {
            return tableWaiter.confirmMap(command, deletesData: true)
        }
        // FLUSHALL flushes nothing unless it may flush everything.
        guard existing.allSatisfy({ connection.hasEverywhere(.drop, in: $0) }) else {
            return pipeline.refuse(.command(CommandTable.find(command)!.spec.name))
        }
        guard !existing.isEmpty else { return pipeline.reply { $0.ok() } }
        if let late = pipeline.controllerTimeoutError { return pipeline.reply(late) }
        let slot = pipeline.openSlot(CommandTable.find(command)!)
        pipeline.beginBarrier()
        flushFirst(of: existing[...], pipeline.destination(slot, 0))
    }

    private func flushFirst(of remaining: ArraySlice<DatabaseID>, _ destination: Destination) {
        guard let database = remaining.first else {
            return pipeline.complete(destination.slot, as: .table)
        }
        let sentAt = router.now
        controllerRequests.send(.flush(database), needing: .drop, for: destination) {
            [unowned self] in
            didFlushFirst(of: remaining, destination, sentAt: sentAt, $0)
        }
    }

    private func didFlushFirst(
        of remaining: ArraySlice<DatabaseID>, _ destination: Destination, sentAt: Instant,
        _ error: DatabaseError?
    ) {
        guard let error else { return flushFirst(of: remaining.dropFirst(), destination) }
        guard error.code == .refused,
            router.now - pipeline.replies[destination.slot].opened < Self.moveTimeout
        else { return fail(remaining, destination, error) }
        // The controller ends a long wait as soon as no shard is moving, and the next move may begin soon.
        let delay = router.now - sentAt < Self.retryDelay ? Self.retryDelay : .zero
        pipeline.schedule(after: delay, for: destination) { [unowned self] in
            // Another attempt could delete keys that were written after the client gave up.
            guard !pipeline.hasInputEnded else { return fail(remaining, destination, error) }
            flushFirst(of: remaining, destination)
        }
    }

    private func fail(
        _ remaining: ArraySlice<DatabaseID>, _ destination: Destination, _ error: DatabaseError
    ) {
        if remaining.startIndex == 0, error.code != .unknownOutcome,
            !connection.hasEverywhere(.drop, in: remaining.first!)
        {
            let name = pipeline.commandID(destination.slot).spec.name
            return pipeline.refuse(.command(name), in: destination.slot)
        }
        var failure = pipeline.failure(ofRequest: error)
        if remaining.startIndex > 0 {
            failure = DatabaseError(
                .unknownOutcome, failure.message + "; lower databases were flushed")
        }
        let message = "database \(remaining.first!): \(failure.message)"
        pipeline.complete(destination.slot, as: .table, DatabaseError(failure.code, message))
    }
}
