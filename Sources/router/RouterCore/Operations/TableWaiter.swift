import KVBase
import RESP
import RedisCommands
import SecurityCore
import ShardCore
import ValueCore

/// Defers a command until its table exists or a controller has confirmed the map, and then has it run again.
final class TableWaiter {
    private let router: Router
    private let connection: Connection
    private let keyspace: Keyspace
    private let transaction: ClientTransaction
    private let pipeline: Pipeline
    private let evaluation: EvaluationPolicy
    private let controllerRequests: ControllerRequests

    init(
        _ connection: Connection, _ keyspace: Keyspace, _ transaction: ClientTransaction,
        _ pipeline: Pipeline, _ evaluation: EvaluationPolicy,
        _ controllerRequests: ControllerRequests
    ) {
        router = pipeline.router
        (self.connection, self.keyspace, self.transaction) = (connection, keyspace, transaction)
        (self.pipeline, self.evaluation) = (pipeline, evaluation)
        self.controllerRequests = controllerRequests
    }

    /// Has the system table that stores the selected database's keys created, and then runs the command again. Refuses
    /// the command if its user may not create the database.
    func awaitKeyspace(_ command: ParsedCommand) { awaitDatabase(keyspace.database, command) }

    /// Has the system table that stores the keys of `database` created, and then runs the command again. Refuses the
    /// command if its user may not create the database.
    func awaitDatabase(_ database: DatabaseID, _ command: ParsedCommand) {
        if connection.account?.mayCreate(database) == true {
            return awaitTable(command, database.encodedTableName)
        }
        // Another router may just have created it.
        guard pipeline.isMapConfirmed else { return awaitCurrentMap(command) }
        // EXEC itself needs the database.
        if transaction.isOpen, !transaction.isPlanning { transaction.reset() }
        pipeline.refuse(.creation(database))
    }

    /// Returns whether an earlier attempt to run the command, or its transaction, found that the key in argument 1 is a
    /// hash. The key must not be a table.
    func isKnownHash(_ command: ParsedCommand) -> Bool {
        transaction.isPlanning ? transaction.tables.isHash(command.bytes(1)) : pipeline.isHashFound
    }

    /// Defers the command until the key in argument 1 is a table, which is created or converted from an inline hash.
    func awaitOwnTable(_ command: ParsedCommand) {
        let name = command.bytes(1)
        guard !transaction.isPlanning || transaction.tables.beginRequest(for: name) else {
            return pipeline.abortTransaction(
                DatabaseError(.unavailable, "a table could not be created; nothing was applied"))
        }
        awaitTable(command, name, isHash: isKnownHash(command))
        // Still planning means that the request was refused at once.
        if transaction.isPlanning { transaction.tables.cancelRequest() }
    }

    /// Has the table `name` created, and then runs the command again. `isHash` means that the table is converted from
    /// the inline hash of that name.
    func awaitTable(_ command: ParsedCommand, _ name: Bytes, isHash: Bool = false) {
        // Converting a hash creates no new key, and `awaitDatabase` has checked the permission for a database.
        let wanted: TablePermissions =
            isHash || name.withUnsafeBytes(ClusterMap.isOfSystem) ? [] : .create
        guard wanted.isEmpty || name.withUnsafeBytes({ pipeline.checkPermissions(wanted, on: $0) })
        else {
            return
        }
        if let late = pipeline.controllerTimeoutError { return failWithoutWaiting(late) }
        guard pipeline.deferred.attemptCreation(of: name) else {
            return failWithoutWaiting(
                DatabaseError(
                    .unavailable,
                    "the table was created, but this router does not see it yet; nothing applied, try again"
                ))
        }
        pipeline.postpone(command, .waitingForTable)
        let database = DatabaseID(tableName: String(decoding: name, as: UTF8.self))
        let objection: () -> DatabaseError? = { [weak self] in
            guard let self, pipeline.mode == .waitingForTable else { return .inputEnded }
            var isDenied =
                !wanted.isEmpty
                && name.withUnsafeBytes { connection.denial(of: wanted, on: $0) != nil }
            if let database, connection.account?.mayCreate(database) != true { isDenied = true }
            CommandReader.read(pipeline.deferred.command) {
                if connection.currentDenial(of: $0) != nil { isDenied = true }
            }
            return isDenied ? .permissionWithdrawn : nil
        }
        let origin = database == .zero ? nil : connection.origin
        router.ensureTable(name, isHash: isHash, for: origin, unless: objection) {
            [weak self] error in
            guard let self, pipeline.mode == .waitingForTable else { return }
            guard let error else { return pipeline.proceed() }
            if error.code == .tableExists {
                if isHash, transaction.isOpen, evaluation.hasPages,
                    let refusal = evaluation.planDidMeetPagedHash()
                {
                    return pipeline.giveUp(refusal)
                }
                // The name was not looked up because the command is part of EXEC, or another client changed it first, or
                // the hash has pages by now, which a lookup will show.
                pipeline.deferred.learn(isHash: !isHash || !evaluation.hasPages)
                return pipeline.proceed()
            }
            if error.code == .tableNotFound {
                // The hash that was to be converted was deleted or moved meanwhile.
                pipeline.deferred.learn(isHash: false)
                // A busy key can lose this race repeatedly, so the deadline limits it instead of a count.
                if isHash, let since = pipeline.deferred.waitingSince,
                    router.now - since < router.core.tuning.requestDeadline
                {
                    pipeline.deferred.resetAttempts()
                    transaction.tables.resetAttempts(for: name)
                }
                return pipeline.proceed()
            }
            // Whatever became of the table, the record was not written.
            let reported = error.code == .refused ? error : pipeline.failure(ofCreation: error)
            pipeline.giveUp(
                reported.code == .unknownOutcome
                    ? DatabaseError(
                        .unavailable, "cannot create the table for this write: \(error.message)")
                    : reported)
        }
    }

    /// Returns true if the write to a hash may proceed now. If the hash has grown so large that it must become a table
    /// first, defers the command and returns false.
    func admitsGrowth(by command: ParsedCommand) -> Bool {
        guard evaluation.convertsByGrowth, !pipeline.isHashFound,
            !router.growth.admits(command.byteCount, to: command[1], now: router.now)
        else { return true }
        awaitGrowth(command)
        return false
    }

    /// Defers the command, and requests the conversion of the hash in argument 1 to a table. Runs the command again
    /// when the hash has become a table, or is known to stay a hash.
    func awaitGrowth(_ command: ParsedCommand) {
        pipeline.postpone(command, .waitingForTable)
        router.grow(command.bytes(1), for: connection.origin) { [weak self] in
            guard let self, pipeline.mode == .waitingForTable else { return }
            pipeline.deferred.learn(isHash: true)
            pipeline.proceed()
        }
    }

    /// Polls until `table` is no longer being created or the request times out, and then restarts EXEC. Called when a
    /// transaction had no effect because one of its hashes is being converted to `table`.
    func awaitTableOfHash(_ table: TableID) {
        router.host.schedule(after: CommandReplay.tablePollInterval) { [weak self] in
            guard let self, pipeline.mode == .working, transaction.isOpen else { return }
            if keyspace.isAppearing(table), pipeline.admitsRetry() {
                awaitTableOfHash(table)
            } else {
                pipeline.startOver()
            }
        }
    }

    // MARK: Confirming the map

    func refuseAtVersion1(_ command: ParsedCommand) {
        guard router.knowsFormatVersion || pipeline.isMapConfirmed else {
            return confirmMap(command)
        }
        pipeline.reply(.needsFormatVersion2)
    }

    /// Runs the command again once a controller has confirmed that the router's map is current.
    func confirmMap(_ command: ParsedCommand, deletesData: Bool = false) {
        // Where there is a table of names, a name that is too long is refused when it is sent.
        do throws(DatabaseError) {
            if command.count > 1 { try command.checkRecordSize(at: 1) }
        } catch {
            return pipeline.reply(error)
        }
        awaitCurrentMap(command, deletesData: deletesData)
    }

    private func awaitCurrentMap(_ command: ParsedCommand, deletesData: Bool = false) {
        if let late = pipeline.controllerTimeoutError { return failWithoutWaiting(late) }
        router.statistics.unknownTables += 1
        pipeline.postpone(command, .waitingForTable)
        confirmMap(deletesData: deletesData)
    }

    /// Asks a controller for the current map, and then runs the deferred command again, or fails it if no controller is
    /// available. `claimant` is the table that has the command's key as its name, if known; the command also waits
    /// while that table is being created.
    private func confirmMap(claimant: TableID = .none, deletesData: Bool = false) {
        let confirmed: (DatabaseError?) -> Void = { [weak self] error in
            guard let self, pipeline.mode == .waitingForTable else { return }
            if let error {
                pipeline.deadline.controllerDidTimeOut()
                pipeline.giveUp(
                    DatabaseError(
                        .unavailable,
                        "cannot look up the table: no controller is available: \(error.message)"))
            } else if keyspace.isAppearing(claimant) {
                awaitAppearance(of: claimant)
            } else {
                pipeline.deferred.confirmMap()
                pipeline.proceed()
            }
        }
        guard claimant == .none else { return router.ask(about: claimant, confirmed) }
        guard !deletesData else { return controllerRequests.confirmMapForFlush(confirmed) }
        router.host.request(.confirmMap, for: connection.origin, unless: nil, confirmed)
    }

    /// Runs the deferred command again once `table` is no longer being created, or fails the command on a timeout. If
    /// the table is converted from an inline hash, the hash's fields are in the table already, and must not be reported
    /// missing meanwhile.
    private func awaitAppearance(of table: TableID) {
        guard keyspace.isAppearing(table) else { return pipeline.proceed() }
        guard pipeline.admitsRetry() else { return pipeline.giveUp(.conversionPending) }
        router.host.schedule(after: CommandReplay.tablePollInterval) { [weak self] in
            guard let self, pipeline.mode == .waitingForTable else { return }
            awaitAppearance(of: table)
        }
    }

    func nameLookupDidEnd(_ slot: UInt32, _ response: OperationResponse) {
        let claimant = response.claimant
        let kind = (try? response.storedValue())?.kind
        let error =
            response.databaseError
            ?? (response.isFound && ![.hash, .pagedHash, .table].contains(kind) ? .wrongKind : nil)
        // Without an error the command has a slot of its own when it is executed again.
        pipeline.finish(slot) { writer in
            if let error { writer.error(error) }
        }
        // The map has the table by now, or a controller does.
        if let claimant { return confirmMap(claimant: claimant) }
        if error != nil {
            pipeline.deferred.discard()
        } else if response.isFound {
            pipeline.deferred.learn(isHash: true)
            if kind == .pagedHash { pipeline.deferred.requireEvaluation() }
        } else {
            pipeline.deferred.confirmMap()
        }
        pipeline.proceed()
    }

    /// Fails the running command. Within EXEC it fails the whole transaction, since an outage must not let only some of
    /// its commands commit.
    private func failWithoutWaiting(_ error: DatabaseError) {
        if transaction.isPlanning {
            pipeline.abortTransaction(error)
        } else {
            pipeline.reject(error)
        }
    }
}
