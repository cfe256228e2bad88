import KVBase
import LeaderCommands
import PubSubCore
import ShardCore

/// Routes and sends programs, handles keys that turn out to be tables, and writes replies, for pipelines and EXEC
/// alike.
final class ProgramSender {
    /// What the router found out about a table after a program had stopped because it used the table's name as a key.
    enum Claim {
        case table
        /// The table is dropped. The program can be sent again.
        case dropped
        case unknown(DatabaseError)
    }

    /// The value of `Destination.part` that marks an operation as a program.
    static let part = UInt32.max - 2
    private static let retryDelay = Nanoseconds.milliseconds(20)

    static let tooLarge = DatabaseError(
        .tooLarge,
        "command too large: at most \(Limits.programBytesMax >> 20) MiB are allowed for a blocking"
            + " command, and for the scripts and watched keys of a transaction")
    static let usesTable = DatabaseError(
        .wrongKind,
        "a key is a table, which collection commands, scripts and transactions with them cannot"
            + " use")
    static let invalidReplyCount = DatabaseError(
        .malformed, "protocol error: the replies of a program do not match its commands")

    private let router: Router
    private let connection: Connection
    private let keyspace: Keyspace
    private let pipeline: Pipeline
    private let usage: UsageRecorder
    private let evaluation: EvaluationPolicy
    private let sender: OperationSender
    private let scripts: ScriptResolver

    /// A dropped table whose name the next program may use as a key, although a record still reserves the name; `.none`
    /// if there is no such table.
    @exclusivity(unchecked) private var droppedTable = TableID.none

    init(
        _ connection: Connection, _ keyspace: Keyspace, _ pipeline: Pipeline,
        _ usage: UsageRecorder, _ evaluation: EvaluationPolicy, _ sender: OperationSender,
        _ scripts: ScriptResolver
    ) {
        router = pipeline.router
        (self.connection, self.keyspace, self.pipeline) = (connection, keyspace, pipeline)
        (self.usage, self.evaluation, self.sender) = (usage, evaluation, sender)
        self.scripts = scripts
    }

    // MARK: Requests

    var keepsHashesInline: Bool { evaluation.keepsHashesInline }

    /// Returns the route of a key. Commands without a key go to the shard that stores the scripts.
    func route(of key: Bytes?) -> ClusterMap.Route? {
        (key ?? ReservedKey.script([])).withUnsafeBytes { keyspace.keyRoute($0) }
    }

    func program(of batch: ProgramBatch) -> Program {
        var program = Program(version: pipeline.version)
        (program.commands, program.scripts) = (batch.commands, batch.scripts)
        if !batch.pieces.isEmpty { program.transfer = batch.pieces.size }
        program.inlinedScriptBytes = batch.inlinedScriptBytes
        if batch.needsRules { connection.prepareScripts(of: &program) }
        return program
    }

    /// Encodes a program, with the way to store large hashes in `database`, or in the selected database if
    /// that is nil. `unchargedBytes` in the result is the number of bytes that quotas do not count. Throws if the
    /// program is too large.
    func encode(_ program: consuming Program, for database: DatabaseID? = nil) throws(DatabaseError)
        -> (bytes: Bytes, unchargedBytes: Int)
    {
        program.largeHashes =
            database == nil && keepsHashesInline
            ? .inline : evaluation.largeHashes(in: database ?? keyspace.database)
        program.droppedTable = droppedTable
        program.user = connection.userName
        let encoded = program.encodeForQuotas()
        guard encoded.bytes.count <= Limits.programBytesMax + ProgramBatch.pipelineBytesMax else {
            throw Self.tooLarge
        }
        return encoded
    }

    func submit(
        _ program: consuming Program, pieces: Pieces? = nil, isLogged: Bool,
        to route: ClusterMap.Route?, of database: DatabaseID? = nil, _ destination: Destination
    ) throws(DatabaseError) {
        guard let route else { throw .keyspaceMissing }
        let code: OperationCode = program.blocking != nil ? .wait : isLogged ? .execute : .query
        let piecesBytes = program.transfer?.byteCount ?? 0
        guard piecesBytes <= TransferSize.bytesMax else { throw .tooManyQueuedCommands }
        let (encoded, unchargedBytes) = try encode(program, for: database)
        if let pieces { router.outgoing.add(pieces, for: destination) }
        encoded.withUnsafeBytes {
            sender.submit(
                code, [], nil, route, .noBytes, $0, destination, piecesBytes: piecesBytes,
                unchargedBytes: unchargedBytes)
        }
    }

    /// Decodes the payload of the program response that is being handled. If its replies were fetched separately in
    /// pieces, moves them from the router into the result.
    func result(in payload: UnsafeRawBufferPointer) throws(DatabaseError) -> ProgramResult {
        var result = try ProgramResult(payload)
        if let fetched = router.fetchedReplies.take() { result.replies = fetched.replies }
        return result
    }

    /// Discards the script sources that were looked up for the transaction's EVALSHA commands. Call this when EXEC has
    /// planned its last command.
    func forgetLookups() { scripts.forgetLookups() }

    func mayRetry(_ destination: Destination) -> Bool {
        let extended = router.core.clients[Int(destination.client)].extendedAt
        let since = max(pipeline.replies[destination.slot].opened, extended)
        return router.now - since < router.core.tuning.requestDeadline
    }

    // MARK: Claims

    /// Finds out whether `table`, whose name a program used as a key, still exists or was dropped, asking a controller
    /// if the map does not tell. For a dropped table, the next program may ignore the record that reserves its name.
    /// `completion` is not called once the reply slot of `destination` is gone.
    func resolveClaim(
        of table: TableID, for destination: Destination,
        _ completion: @escaping (Claim) -> Void
    ) {
        switch router.core.claimant(table) {
        case .table: completion(.table)
        case .gone where droppedTable == .none:
            droppedTable = table
            completion(.dropped)
        case .gone:
            // A program can ignore one claim only. The controller is about to release the others.
            pipeline.schedule(after: Self.retryDelay, for: destination) { completion(.dropped) }
        case .unknown:
            router.ask(about: table) { [weak self] error in
                guard let self, pipeline.isWaiting(for: destination) else { return }
                router.tick()
                if let error { return completion(.unknown(error)) }
                resolveClaim(of: table, for: destination, completion)
            }
        }
    }

    /// Stops letting programs ignore the record that reserves a dropped table's name. Call this when a program will not
    /// be sent again.
    func forgetClaim() { droppedTable = .none }

    // MARK: Replies

    /// Publishes the messages of a program that has committed.
    func didCommit(_ result: ProgramResult) {
        router.sharding.count(result.shardingObstacles, in: keyspace.database)
        for message in result.messages {
            router.publish(message, from: connection, isCommitted: true)
        }
    }

    /// Copies the execution time of the program at `destination` to the other `slots` that it carried. A node times a
    /// program as a whole, and the slow log would otherwise blame the first command for a script that follows it.
    func shareExecutionTime(of destination: Destination, with slots: some Sequence<UInt32>) {
        let time = pipeline.replies[destination.slot].executedMicros
        guard time > 0 else { return }
        for slot in slots where pipeline.replies.contains(slot) {
            pipeline.replies[slot].executedMicros = time
        }
    }

    /// Sends a command's reply to the client, and charges its keys to the quotas. `chargedSlot` is the reply slot of
    /// the command that was already charged with the bytes of the whole program, whose first key is not charged again.
    /// The reply to an internal script lookup goes to `ScriptResolver` instead.
    func finish(_ command: QueuedCommand, with reply: Bytes, chargedSlot: UInt32?) {
        if let digest = command.lookup { return scripts.didLookUp(digest, reply, command.slot) }
        let uncharged = (command.slot == chargedSlot ? 1 : 0)..<1 + command.additionalKeyCount
        if !uncharged.isEmpty, let route = route(of: command.key) {
            for _ in uncharged {
                usage.charge(
                    route, isWrite: command.isWrite, 0,
                    pipeline.destination(command.slot, 0),
                    isAdditionalKey: true)
            }
        }
        // A write has been applied, so its reply is sent in any case.
        guard pipeline.admitsValue(of: reply.count) || command.isWrite else {
            return finish(command, .outputBufferFull)
        }
        pipeline.finish(command.slot, with: command.completing(reply), about: command.subject)
    }

    func finish(_ command: QueuedCommand, _ error: DatabaseError) {
        guard command.lookup == nil else { return scripts.lookUpDidFail(error, command.slot) }
        var error = error
        if error.code == .unknownOutcome, !command.isWrite { error.code = .unavailable }
        let operation = pipeline.commandID(command.slot).traits.operationClass
        pipeline.complete(command.slot, as: operation, error, about: command.subject)
    }
}
