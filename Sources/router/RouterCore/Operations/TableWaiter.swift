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

    /// Defers a write to the hash in argument 1 while the map has neither a table of that name nor the selected
    /// database, and has the database created.
    func awaitStorage(ofHash command: ParsedCommand) {
        // The router may have missed the creation of the table.
        guard pipeline.isMapConfirmed || !keyspace.database.hasTables else {
            return confirmMap(command)
        }
        awaitKeyspace(command)
    }

    /// Returns whether an earlier attempt to run the command, or its transaction, found that the key in argument 1 is a
    /// hash. The key must not be a table.
    private func isKnownHash(_ command: ParsedCommand) -> Bool {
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
                // The name belongs to a hash, which the next attempt converts.
                pipeline.deferred.learn(isHash: true)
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
    /// available.
    private func confirmMap(deletesData: Bool) {
        let confirmed: (DatabaseError?) -> Void = { [weak self] error in
            guard let self, pipeline.mode == .waitingForTable else { return }
            if let error {
                pipeline.deadline.controllerDidTimeOut()
                pipeline.giveUp(
                    DatabaseError(
                        .unavailable,
                        "cannot look up the table: no controller is available: \(error.message)"))
            } else {
                pipeline.deferred.confirmMap()
                pipeline.proceed()
            }
        }
        guard !deletesData else { return controllerRequests.confirmMapForFlush(confirmed) }
        router.host.request(.confirmMap, for: connection.origin, unless: nil, confirmed)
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
