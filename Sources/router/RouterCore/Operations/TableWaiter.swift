import KVBase
import RESP
import RedisCommands
import SecurityCore
import ShardCore

/// Defers a command until its table exists or a controller has confirmed the map, and then has it run again.
final class TableWaiter {
    /// How often the cluster map is checked for a table that is being created.
    static let pollInterval = Nanoseconds.milliseconds(5)

    private let router: Router
    private let connection: Connection
    private let keyspace: Keyspace
    private let transaction: ClientTransaction
    private let pipeline: Pipeline
    private let controllerRequests: ControllerRequests

    init(
        _ connection: Connection, _ keyspace: Keyspace, _ transaction: ClientTransaction,
        _ pipeline: Pipeline,
        _ controllerRequests: ControllerRequests
    ) {
        router = pipeline.router
        (self.connection, self.keyspace, self.transaction) = (connection, keyspace, transaction)
        self.pipeline = pipeline
        self.controllerRequests = controllerRequests
    }

    /// Has the system table that stores the selected database's keys created, and then runs the command again. Refuses
    /// the command if its user may not create the database.
    func awaitKeyspace(_ command: ParsedCommand) { awaitDatabase(keyspace.database, command) }

    /// Has the system table that stores the keys of `database` created, and then runs the command again. Refuses the
    /// command if its user may not create the database.
    func awaitDatabase(_ database: DatabaseID, _ command: ParsedCommand) {
        if connection.account?.mayCreate(database) == true {
            return awaitCreation(of: database, command)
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

    private func awaitCreation(of database: DatabaseID, _ command: ParsedCommand) {
        if let late = pipeline.controllerTimeoutError { return failWithoutWaiting(late) }
        guard pipeline.deferred.attemptCreation(of: database) else {
            return failWithoutWaiting(
                DatabaseError(
                    .unavailable,
                    "the table was created, but this router does not see it yet; nothing applied, try again"
                ))
        }
        pipeline.postpone(command, .waitingForTable)
        let objection: () -> DatabaseError? = { [weak self] in
            guard let self, pipeline.mode == .waitingForTable else { return .inputEnded }
            var isDenied = connection.account?.mayCreate(database) != true
            CommandReader.read(pipeline.deferred.command) {
                if connection.currentDenial(of: $0) != nil { isDenied = true }
            }
            return isDenied ? .permissionWithdrawn : nil
        }
        let origin = database == .zero ? nil : connection.origin
        router.createDatabase(database, for: origin, unless: objection) {
            [weak self] error in
            guard let self, pipeline.mode == .waitingForTable else { return }
            // The table may have been dropped right after its creation, and the next attempt asks again.
            guard let error, error.code != .tableNotFound else { return pipeline.proceed() }
            // Whatever became of the table, the record was not written.
            let reported = error.code == .refused ? error : pipeline.failure(ofCreation: error)
            pipeline.giveUp(
                reported.code == .unknownOutcome
                    ? DatabaseError(
                        .unavailable, "cannot create the table for this write: \(error.message)")
                    : reported)
        }
    }

    /// Polls until `table` is no longer being created or the request times out, and then restarts the command that runs
    /// alone, such as EXEC. Call this when the command had no effect because one of its keys is the name of `table`.
    func startOver(with table: TableID) {
        router.host.schedule(after: Self.pollInterval) { [weak self] in
            guard let self, pipeline.mode == .working else { return }
            if keyspace.isAppearing(table), pipeline.admitsRetry() {
                startOver(with: table)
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
