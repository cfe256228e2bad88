// SELECT, FLUSHDB and FLUSHALL, and the rules that keep atomic requests within one database and hash slot.

import KVBase
import RESP
import RedisCommands
import SecurityCore
import ShardCore

struct DatabaseCommands: SessionComponent {
    static let definitions: [CommandDefinition] = [
        .init(
            name: "select", arity: 2, group: .connection, access: .nothing, form: "index",
            summary: "select a database, from 0 to \(DatabaseID.count - 1)"
        ) { $0.databases.select($1) },
        .init(
            name: "flushdb", arity: -1, group: .server, access: .everywhere(.drop), isBarrier: true,
            form: "[ASYNC|SYNC]",
            summary: "delete the keys of the selected database, except tables",
            traits: CommandTraits(operationClass: .table)
        ) { $0.databases.flush([$0.database], $1) },
        .init(
            name: "flushall", arity: -1, group: .server, access: .everywhere(.drop),
            isBarrier: true,
            form: "[ASYNC|SYNC]", summary: "delete the keys of all databases, except tables",
            traits: CommandTraits(operationClass: .table)
        ) { $0.databases.flush(DatabaseID.all, $1) },
    ]

    static let spansDatabases = DatabaseError(
        .refused, "a transaction cannot span databases: send SELECT before WATCH and MULTI")

    private static let selectID = CommandTable.find("select")!
    /// How long a flush is repeated while a shard moves.
    private static let moveTimeout = Nanoseconds.seconds(60)
    private static let retryDelay = Nanoseconds.milliseconds(100)

    let session: ClientSession

    /// Throws below format version 6. False if the command waits until the version is known.
    func areAvailable(for command: ParsedCommand) throws(DatabaseError) -> Bool {
        if router.level >= .databases { return true }
        guard router.knowsLevel || session.isMapConfirmed else {
            session.confirmMap(command)
            return false
        }
        throw DatabaseError(
            .refused,
            "databases other than 0, FLUSHDB and FLUSHALL require cluster format version 6: see"
                + " kvctl upgrade status")
    }

    // MARK: Selecting

    func selectsAnother(_ command: ParsedCommand, _ id: CommandID) -> Bool {
        id == Self.selectID && (try? command.database(1)) ?? session.database != session.database
    }

    private func select(_ command: ParsedCommand) {
        do throws(DatabaseError) {
            let database = try command.database(1)
            if database != session.database {
                guard replies.ring.isEmpty else {
                    return session.postpone(command, .waitingForEarlier)
                }
                // Waiting for the format version could time out, and leave later commands in the wrong database.
                if router.knowsLevel, try !areAvailable(for: command) { return }
                session.database = database
            }
            if database == .zero { session.profile.tableProbe.didSelectDatabaseZero() }
            session.reply { $0.ok() }
        } catch {
            session.reply(error)
        }
    }

    // MARK: Hash slots

    /// False after an error reply.
    func admitsKeys(of command: ParsedCommand, _ id: CommandID) -> Bool {
        guard id.definition.spec.lastKeyPosition != nil || id.definition.spec.findKeys != nil,
            isSharded
        else { return true }
        return admits(Self.slots(of: command, id))
    }

    /// For EXEC. False after an error reply, which ends the transaction.
    func admitsTransaction() -> Bool {
        let watched = session.transaction.watched
        guard watched.allSatisfy({ $0.database == session.database }) else {
            session.reject(Self.spansDatabases)
            return false
        }
        guard isSharded else { return true }
        var slots = watched.map { $0.name.withUnsafeBytes(HashSlot.of) }
        CommandReader.read(session.transaction.commands) { command in
            if let id = CommandTable.find(command) { slots += Self.slots(of: command, id) }
        }
        if admits(slots) { return true }
        session.transaction.reset()
        return false
    }

    /// A command on a database that the map lacks runs again once the map is current.
    var isSharded: Bool {
        !session.database.hasTables
            && router.core.map.table(of: session.database)?.table.partitioning.usesSlots == true
    }

    private static func slots(of command: ParsedCommand, _ id: CommandID) -> [UInt16] {
        // Channels belong to no database.
        guard id.definition.spec.group != .pubsub else { return [] }
        return id.definition.spec.keyPositions(of: command).map { HashSlot.of(command[$0]) }
    }

    private func admits(_ slots: [UInt16]) -> Bool {
        if slots.allSatisfy({ $0 == slots[0] }) { return true }
        router.statistics.count(.other, CommandResult(.invalidRequest))
        session.reply {
            $0.error(
                "CROSSSLOT",
                "Keys in request don't hash to the same slot; database \(session.database) is sharded,"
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
        else { return session.refuseSyntax() }
        do throws(DatabaseError) {
            guard try areAvailable(for: command) else { return }
        } catch {
            return session.reply(error)
        }
        let existing = wanted.filter { router.core.map.table(of: $0) != nil }
        guard existing.count == wanted.count || session.isMapConfirmed else {
            return session.confirmMap(command, deletesData: true)
        }
        guard !existing.isEmpty else { return session.reply { $0.ok() } }
        if let late = session.lateForControllers { return session.reply(late) }
        let slot = session.openSlot(CommandTable.find(command)!)
        session.beginBarrier()
        flushFirst(of: existing[...], Destination(session.client, slot, 0))
    }

    private func flushFirst(of remaining: ArraySlice<DatabaseID>, _ destination: Destination) {
        guard let database = remaining.first else {
            session.count(.table, nil, slot: destination.slot)
            return session.finish(destination.slot) { $0.ok() }
        }
        let sentAt = router.now
        controllerRequests.send(.flush(database), needing: .drop, for: destination) {
            $0.databases.didFlushFirst(of: remaining, destination, sentAt: sentAt, $1)
        }
    }

    private func didFlushFirst(
        of remaining: ArraySlice<DatabaseID>, _ destination: Destination, sentAt: Instant,
        _ error: DatabaseError?
    ) {
        guard let error else { return flushFirst(of: remaining.dropFirst(), destination) }
        guard error.code == .refused,
            router.now - replies[destination.slot].opened < Self.moveTimeout
        else { return fail(remaining, destination, error) }
        // The controller ends a long wait as soon as no shard is moving, and the next move may begin soon.
        let delay = router.now - sentAt < Self.retryDelay ? Self.retryDelay : .zero
        router.host.schedule(after: delay) { [weak session] in
            guard let session, session.isWaiting(for: destination) else { return }
            session.router.tick()
            // Another attempt could delete keys that were written after the client gave up.
            guard !session.hasInputEnded else {
                return session.databases.fail(remaining, destination, error)
            }
            session.databases.flushFirst(of: remaining, destination)
        }
    }

    private func fail(
        _ remaining: ArraySlice<DatabaseID>, _ destination: Destination, _ error: DatabaseError
    ) {
        if remaining.startIndex == 0, error.code != .unknownOutcome, !session.hasEverywhere(.drop) {
            let name = commandID(destination.slot).spec.name
            return session.refuse(.command(name), in: destination.slot)
        }
        var failure = session.failure(ofRequest: error)
        if remaining.startIndex > 0 {
            failure = DatabaseError(
                .unknownOutcome, failure.message + "; lower databases were flushed")
        }
        session.count(.table, failure.code, slot: destination.slot)
        session.finish(destination.slot) {
            $0.error(
                DatabaseError(failure.code, "database \(remaining.first!): \(failure.message)"))
        }
    }
}
