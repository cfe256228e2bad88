import KVBase
import RESP
import RedisCommands
import SecurityCore
import ShardCore

/// Looks a command up, checks it, and hands its operation to an executor.
final class CommandDispatcher {
    private let router: Router
    private let connection: Connection
    private let keyspace: Keyspace
    private let transaction: ClientTransaction
    private let pipeline: Pipeline
    private let evaluation: EvaluationPolicy
    private let tableWaiter: TableWaiter
    private let replay: CommandReplay
    private let multiKey: MultiKeyExecutor
    private let keys: KeyExecutor
    private let hashes: HashExecutor
    private let records: RecordExecutor
    private let executors: LazyExecutors

    init(
        _ connection: Connection, _ keyspace: Keyspace, _ transaction: ClientTransaction,
        _ pipeline: Pipeline, _ evaluation: EvaluationPolicy, _ tableWaiter: TableWaiter,
        _ replay: CommandReplay, _ multiKey: MultiKeyExecutor, _ keys: KeyExecutor,
        _ hashes: HashExecutor, _ records: RecordExecutor, _ executors: LazyExecutors
    ) {
        router = pipeline.router
        (self.connection, self.keyspace, self.transaction) = (connection, keyspace, transaction)
        (self.pipeline, self.evaluation, self.tableWaiter) = (pipeline, evaluation, tableWaiter)
        (self.replay, self.multiKey, self.keys) = (replay, multiKey, keys)
        (self.hashes, self.records, self.executors) = (hashes, records, executors)
    }

    /// Returns whether the command must wait, because it could overtake an earlier command of the connection that may
    /// have to be sent again.
    func mustWait(_ command: ParsedCommand) -> Bool {
        replay.blocksCommands() || multiKey.blocks(command)
            || executors.existing.programs?.blocks(command) { isEvaluated(command, $0) } ?? false
    }

    /// Looks up the command, checks its argument count and the user's permissions, and returns its ID. If a check
    /// fails, replies with an error or disconnects the client, and returns nil.
    func resolve(_ command: ParsedCommand) -> CommandID? {
        let id = CommandTable.find(command)
        pipeline.recorder.begin(id)
        guard let id else {
            refuseUnknown(command)
            return nil
        }
        guard id.definition.spec.accepts(command.count) else {
            pipeline.reply(arityError(command, id))
            return nil
        }
        if let pubSub = executors.existing.pubSub, pubSub.isRestricted, !pubSub.admits(id) {
            return nil
        }
        if id.definition.spec.isOpen { return id }
        guard connection.isFree || connection.account != nil else {
            pipeline.refuseUnauthenticated()
            return nil
        }
        connection.authentication.recordRequest()
        if transaction.isPlanning, RecordCommands.hasCondition(command),
            connection.currentDenial(of: command) != nil
        {
            pipeline.abortTransaction(.permissionWithdrawn)
            return nil
        }
        return pipeline.checkPermissions(command, id) ? id : nil
    }

    /// Runs a command that `resolve` has accepted, or defers it if it must wait. If the router answers the command
    /// itself, its handler is passed to `runLocally`, which must call it.
    func run(
        _ command: ParsedCommand, _ id: CommandID, runLocally: (CommandDefinition.Handler) -> Void
    ) {
        pipeline.recorder.admit()
        let isEvaluated = isEvaluated(command, id)
        if !isEvaluated, keyspace.isBarrier(command, id) {
            guard !transaction.isPlanning else { return refuseInTransaction(id) }
            if !pipeline.replies.ring.isEmpty, pipeline.replayedSlot == nil {
                return pipeline.postpone(command, .waitingForEarlier)
            }
        }
        guard keyspace.database.hasTables || executors.databases.admitsKeys(of: command, id) else {
            return
        }
        guard let id = variant(of: id, command) else { return }
        do throws(DatabaseError) {
            if id.traits.usesRecords, namesReservedKey(command, id) { throw .reservedKey }
            switch id.definition.body {
            case .session(let handler) where !isEvaluated: runLocally(handler)
            case .store(let operation) where !isEvaluated: try perform(operation, command, id)
            default: try executors.programs.execute(command, id)
            }
        } catch {
            // The other commands of a transaction must not commit without its conditional write.
            guard transaction.isPlanning, RecordCommands.hasCondition(command) else {
                return pipeline.reply(error)
            }
            pipeline.abortTransaction(error.code == .conditionFailed ? nil : error)
        }
    }

    /// Whether the command runs as a program on the leader. For a hash command in database 0 that follows no queued
    /// program this is false, and `HashExecutor` decides later, so that the table is looked up only once.
    @inline(__always)
    private func isEvaluated(_ command: ParsedCommand, _ id: CommandID) -> Bool {
        if evaluation.isRequired(id) { return true }
        if id.traits.isMultiKey, evaluation.needsProgram(command, id) { return true }
        guard
            executors.existing.programs?.isEmpty == false || transaction.isPlanning
                || pipeline.deferred.needsEvaluation
        else { return false }
        return joins(command, id)
    }

    private func joins(_ command: ParsedCommand, _ id: CommandID) -> Bool {
        if transaction.isPlanning {
            guard let need = executors.existing.evaluator?.need else { return false }
            if id.listsKeys { return true }
            if need != .required, id.traits.usesRecords, evaluation.isPlanned(command, id) {
                return false
            }
            guard id.traits.target == .records else { return id.isAdaptable || id.isPublish }
            guard id.spec.isWrite else { return true }
            return evaluation.evaluatesRecordWrite(command, id)
        }
        guard case .store = id.definition.body, pipeline.replayedSlot == nil,
            command.count == 1 || !keyspace.isTable(command[1])
        else { return false }
        if pipeline.deferred.needsEvaluation { return true }
        if id.traits.target == .fields { return evaluation.hasDatabase }
        if id.traits.target == .records {
            return !id.spec.isWrite || evaluation.evaluatesRecordWrite(command, id)
        }
        // Commands on several keys have higher limits than a program.
        return id.isAdaptable && id.hasOneKey(command)
    }

    /// Whether the command names a key that is reserved for collection pages or stored scripts. False for programs,
    /// whose keys the leader checks.
    private func namesReservedKey(_ command: ParsedCommand, _ id: CommandID) -> Bool {
        guard id.traits.handler != .program,
            let positions = id.definition.spec.keyPositions(in: command.count)
        else { return false }
        return positions.contains { ReservedKey.isReserved(command[$0]) }
    }

    /// Parses the command and passes it to the executor for its target: keys, hash fields or table records. Executors
    /// throw only before they open a reply slot.
    private func perform(_ operation: StoreOperation, _ command: ParsedCommand, _ id: CommandID)
        throws(DatabaseError)
    {
        let target = id.traits.target
        switch operation {
        case .get(_, let parse):
            switch target {
            case .keys: try keys.get(parse(command), command, id)
            case .fields: try hashes.get(parse(command), command, id)
            case .records: try records.get(parse(command), command, id)
            }
        case .scan(let parse):
            switch target {
            case .keys: try keys.scan(parse, command, id)
            case .fields, .records: try hashes.scan(parse(command), command, id)
            }
        case .put(let ifAbsent, let parse):
            switch target {
            case .keys where ifAbsent:
                try executors.exchange.putIfAbsent(parse(command), command, id)
            case .keys: try keys.put(parse(command), command, id)
            case .fields: try hashes.put(parse(command), ifAbsent: ifAbsent, command, id)
            case .records: try records.put(parse(command).options, command, id)
            }
        case .delete(let parse):
            switch target {
            case .keys: try keys.delete(parse(command), command, id)
            case .fields: try hashes.delete(parse(command), command, id)
            case .records: try records.delete(parse(command).options, command, id)
            }
        case .update(_, let parse):
            switch target {
            case .keys: try keys.update(parse(command), command, id)
            case .fields, .records: try hashes.update(parse(command), command, id)
            }
        case .copy(let parse): try executors.exchange.copy(parse(command), command, id)
        }
    }

    /// Returns the ID of the variant that the command's options select, or `id` if they select none. Replies with an
    /// error and returns nil if the user lacks a permission that the variant needs.
    private func variant(of id: CommandID, _ command: ParsedCommand) -> CommandID? {
        for (index, rawValue) in id.definition.variantIDs.enumerated()
        where id.definition.variants[index].applies(command) {
            let variant = CommandID(rawValue: rawValue)
            let more = variant.spec.permissions(onName: 0).subtracting(
                id.definition.spec.permissions(onName: 0))
            return more.isEmpty
                || pipeline.checkPermissions(more, on: command[id.definition.spec.keyPosition])
                ? variant : nil
        }
        return id
    }

    // MARK: Errors

    /// Refuses a command of EXEC that must run alone. A scan was queued because the map lacked its table then, so the
    /// client could not have known, and the other commands must not commit without it.
    private func refuseInTransaction(_ id: CommandID) {
        if id.traits.scansHash {
            pipeline.abortTransaction(.scannedHashIsTable)
        } else {
            pipeline.reply(.refusedInTransaction(id.spec))
        }
    }

    /// Returns the error for a wrong number of arguments. For compatibility, the command's usage text is shown only
    /// outside MULTI, to users who may read and write the table.
    private func arityError(_ command: ParsedCommand, _ id: CommandID) -> DatabaseError {
        guard let error = id.definition.usageError, !transaction.isQueueing,
            connection.isFree
                || command.count > 1
                    && connection.permissions?.cover([.read, .write], on: command[1])
                        == true
        else { return .wrongArity(id.definition.spec.name) }
        return error
    }

    private func refuseUnknown(_ command: ParsedCommand) {
        // A web page or a webhook can send HTTP to this port, and each line of its body would run as a command.
        if command.argument(0, is: "POST") || command.argument(0, is: "HOST:") {
            router.host.log(.httpRequest(connection.address))
            return pipeline.disconnect()
        }
        let name = String(command.text(0).prefix(64))
        pipeline.reply(
            DatabaseError(
                .invalidRequest, "unknown command '\(name)'; \(MissingCommand.advice(for: name))"))
    }
}
