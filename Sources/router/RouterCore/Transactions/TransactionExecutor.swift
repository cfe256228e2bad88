import KVBase
import LeaderCommands
import RESP
import RedisCommands
import SecurityCore
import ShardCore
import ValueCore

extension CommandTable {
    static let transactionCommands: [CommandDefinition] = [
        .init(
            name: "multi", arity: 1, group: .transactions, access: .nothing,
            summary: "start a transaction: queue commands until EXEC",
            afterMulti: .reject("MULTI calls can not be nested")
        ) { session, _ in
            session.transaction.begin()
            session.pipeline.reply { $0.ok() }
        },
        .init(
            name: "exec", arity: 1, group: .transactions, access: .nothing,
            isBarrier: true,
            summary: "run the queued commands atomically", afterMulti: .run,
            traits: CommandTraits(handler: .transaction)
        ) { session, command in
            session.executors.transactions.execute(command) { [unowned session] in
                session.execute($0)
            }
        },
        .init(
            name: "discard", arity: 1, group: .transactions, access: .nothing,
            summary: "discard the queued commands", afterMulti: .run
        ) { session, _ in
            guard session.transaction.isOpen else {
                return session.pipeline.reply(
                    DatabaseError(.invalidRequest, "DISCARD without MULTI"))
            }
            session.transaction.reset()
            session.pipeline.reply { $0.ok() }
        },
        .init(
            name: "watch", arity: -2, group: .transactions, access: .names(.read),
            keyPosition: 1,
            lastKeyPosition: -1, isBarrier: true, syntax: "key [key ...]",
            summary: "abort the next EXEC if one of the keys changes",
            afterMulti: .reject("WATCH inside MULTI is not allowed"),
            traits: CommandTraits(handler: .watch, usesRecords: true, typeRules: (.accept, .reject))
        ) { $0.executors.transactions.watch($1) },
        .init(
            name: "unwatch", arity: 1, group: .transactions, access: .nothing,
            summary: "stop watching all keys"
        ) { session, _ in
            // Within a transaction, EXEC ends the watches.
            if !session.transaction.isOpen { session.transaction.reset() }
            session.pipeline.reply { $0.ok() }
        },
    ]
}

extension CommandID {
    fileprivate static let exec = CommandTable.find("exec")!
    fileprivate static let watch = CommandTable.find("watch")!
}

/// Runs WATCH and EXEC, and queues the commands that follow MULTI.
///
/// EXEC runs the queued commands as usual, but collects their operations in a `TransactionPlan` and sends them as one.
/// Each command has its own slot and reply, after EXEC's array header. If one cannot be planned yet, for example
/// because a table must be created, planning is undone and EXEC is retried. A plan that may span groups goes to
/// `DividedBlockExecutor`.
final class TransactionExecutor {
    private let router: Router
    private let keyspace: Keyspace
    private let transaction: ClientTransaction
    private let pipeline: Pipeline
    private let usage: UsageRecorder
    private let evaluation: EvaluationPolicy
    private let tableWaiter: TableWaiter
    private let sender: OperationSender
    private let plans: PlanSender
    private let evaluator: TransactionEvaluator
    private let databases: DatabaseCommands
    private let dividedBlock: DividedBlockExecutor

    init(
        _ keyspace: Keyspace, _ transaction: ClientTransaction, _ pipeline: Pipeline,
        _ usage: UsageRecorder, _ evaluation: EvaluationPolicy, _ tableWaiter: TableWaiter,
        _ sender: OperationSender, _ plans: PlanSender, _ evaluator: TransactionEvaluator,
        _ databases: DatabaseCommands, _ dividedBlock: DividedBlockExecutor
    ) {
        router = pipeline.router
        (self.keyspace, self.transaction, self.pipeline) = (keyspace, transaction, pipeline)
        (self.usage, self.evaluation, self.tableWaiter) = (usage, evaluation, tableWaiter)
        (self.sender, self.plans, self.evaluator) = (sender, plans, evaluator)
        (self.databases, self.dividedBlock) = (databases, dividedBlock)
    }

    /// Queues or refuses a command that follows MULTI, replies to it, and returns true. Returns false for a command
    /// that must run at once, such as EXEC.
    func queue(_ command: ParsedCommand, _ id: CommandID) -> Bool {
        func refuse(_ error: DatabaseError) {
            transaction.refuse()
            pipeline.reply(error)
        }
        switch id.definition.afterMulti {
        case .run: return false
        case .reject(let message): pipeline.reply(DatabaseError(.invalidRequest, message))
        case .queue
        where id.listsKeys
            && (keyspace.isSharded || !router.core.map.isUndivided(keyspace.database)):
            refuse(KeyListing.needsOneShard(id.spec, isSharded: keyspace.isSharded))
        case .queue
        where keyspace.isBarrier(command, id) && !id.listsKeys && id.traits.handler != .exchange:
            refuse(.refusedInTransaction(id.spec))
        case .queue where databases.selectsAnother(command, id):
            refuse(DatabaseCommands.spansDatabases)
        case .queue
        where id.traits.deletesKeys && command.names.contains { keyspace.isTable(command[$0]) }:
            refuse(.dropInTransaction)
        case .queue:
            do {
                try transaction.append(
                    command,
                    namesTable: !keyspace.tableNames(in: command, id).isEmpty)
                pipeline.reply { $0.simple("QUEUED") }
            } catch {
                refuse(error)
            }
        }
        return true
    }

    fileprivate func watch(_ command: ParsedCommand) {
        let names = command.names
        guard transaction.canWatch(command) else { return pipeline.reply(.transactionTooLarge) }
        do throws(DatabaseError) { try command.checkSizes() } catch { return pipeline.reply(error) }
        guard keyspace.keyRoute(command[1]) != nil else {
            return tableWaiter.awaitKeyspace(command)
        }
        pipeline.beginBarrier()
        let slot = pipeline.openSlot(.watch, parts: names.count)
        let start = transaction.beginWatch(command, in: keyspace.database)
        pipeline.replies[slot].tally = UInt32(start)
        for (part, position) in names.enumerated() {
            sender.look(
                at: command[position], .metadata, pipeline.destination(slot, UInt32(start + part)),
                flags: .watches)
        }
    }

    /// Runs EXEC. `run` executes each queued command, whose operations then go into the plan.
    func execute(_ command: ParsedCommand, running run: @escaping (ParsedCommand) -> Void) {
        guard transaction.isOpen else {
            return pipeline.reply(DatabaseError(.invalidRequest, "EXEC without MULTI"))
        }
        guard !transaction.isRefused else {
            transaction.reset()
            return pipeline.reply {
                $0.error("EXECABORT", "Transaction discarded because of previous errors.")
            }
        }
        guard !transaction.hasFailedWatch else {
            transaction.reset()
            router.statistics.count(.other, CommandResult(.conditionFailed))
            router.errorStatistics.recordWatchConflict()
            return pipeline.reply { $0.nullArray() }
        }
        guard databases.admitsTransaction() else { return }
        let need = evaluation.need(of: transaction.commands)
        let isEvaluated = need != nil
        guard isEvaluated || transaction.overflow.isEmpty else {
            // Commands on plain keys form a program only once their database exists.
            guard router.core.map.table(of: keyspace.database) != nil else {
                return tableWaiter.awaitKeyspace(command)
            }
            return pipeline.reject(.transactionTooLarge)
        }
        guard !isEvaluated || router.core.map.table(of: keyspace.database) != nil else {
            return tableWaiter.awaitKeyspace(command)
        }
        guard
            let watches = isEvaluated
                ? TransactionPlan() : transaction.watchPlan(in: router.core.map)
        else {
            // The router has asked for the whole map again.
            return pipeline.reject(.keyspaceMissing)
        }
        pipeline.postpone(command, .working)
        let slot = pipeline.openSlot(.exec)
        transaction.beginPlan(watches)
        if let need { evaluator.begin(slot, need) }
        guard plan(transaction.commands, byteCount: transaction.headByteCount, run) else { return }
        guard transaction.overflow.isEmpty else {
            return planLater(transaction.overflow.chunks[...], need, slot: slot, run)
        }
        let plan = transaction.endPlan()!
        if !isEvaluated, plan.obstacle == .tooLarge, switchesToProgram() {
            pipeline.dropSlots()
            return run(command)
        }
        send(plan, need, slot: slot)
    }

    /// Plans the first `byteCount` bytes of `commands`. Returns false if planning has ended, because EXEC has failed or a
    /// command waits for a table.
    private func plan(_ commands: Bytes, byteCount: Int, _ run: (ParsedCommand) -> Void) -> Bool {
        do throws(DatabaseError) {
            try commands.withRawBytes { (bytes) throws(DatabaseError) in
                var reader = CommandReader()
                try reader.receive(UnsafeRawBufferPointer(rebasing: bytes[..<byteCount])) {
                    if case .command(let command) = $0 { run(command) }
                    return transaction.isPlanning
                }
            }
        } catch {
            pipeline.abortTransaction(error)
        }
        return transaction.isPlanning
    }

    /// Plans one chunk of the queued commands in each of the following turns, and then sends the transaction. Between
    /// turns, EXEC is in the same state as when it waits for a response.
    private func planLater(
        _ chunks: ArraySlice<Bytes>, _ need: EvaluationPolicy.Need?, slot: UInt32,
        _ run: @escaping (ParsedCommand) -> Void
    ) {
        // What this run of EXEC has learned about the map holds for all its turns.
        let (draft, deferred) = (transaction.suspendPlan(), pipeline.deferred)
        pipeline.schedule(after: .milliseconds(1), for: pipeline.destination(slot, 0)) {
            [unowned self] in
            transaction.resumePlan(draft)
            pipeline.deferred = deferred
            defer { pipeline.deferred.endRun() }
            guard plan(chunks.first!, byteCount: chunks.first!.count, run) else { return }
            guard chunks.count == 1 else {
                return planLater(chunks.dropFirst(), need, slot: slot, run)
            }
            evaluator.forgetLookups()
            send(transaction.endPlan()!, need, slot: slot)
        }
    }

    private func send(_ plan: TransactionPlan, _ need: EvaluationPolicy.Need?, slot: UInt32) {
        let isEvaluated = need != nil
        if need == .required, plan.route != nil {
            return pipeline.abortTransaction(ProgramSender.usesTable)
        }
        let isDivisible = !isEvaluated && plan.isDivisible(in: router.core.map)
        if isDivisible, !plan.isComplete { return pipeline.abortTransaction(.transactionTooLarge) }
        if plan.route != nil, plan.obstacle == nil || isDivisible {
            for (charge, table) in transaction.charges.takeRequests() {
                usage.chargeQuotas(charge, table: table)
            }
        }
        if isEvaluated { return evaluator.endPlanning(plan) }
        guard plan.route != nil else { return plans.commitEmpty() }
        // Within one group nothing is applied in part, so EXEC can start over as usual, and is divided then.
        if isDivisible, plan.obstacle != nil { return dividedBlock.execute(plan, slot: slot) }
        plans.submit(plan, pipeline.destination(slot, 0), needsOneGroup: !isDivisible)
    }

    /// Marks a transaction whose plan has too many operations or bytes as `exceedsPlan`, unless it is marked
    /// already. Returns true if EXEC must then run again, as a program.
    private func switchesToProgram() -> Bool {
        guard !transaction.exceedsPlan else { return false }
        transaction.exceedsPlan = true
        return evaluation.need(of: transaction.commands) != nil
    }

    /// Handles the response to a plan that was sent to one group.
    func receive(_ response: OperationResponse, to receiver: some ResponseReceiver) {
        switch response.error {
        case nil: break
        case .staleEpoch: return pipeline.startOver()
        case .isTable: return tableWaiter.startOver(with: response.databaseError?.table ?? .none)
        case .conditionFailed:
            // A watched key has changed, or the condition of a write has failed.
            return pipeline.abortTransaction(nil)
        default: return pipeline.abortTransaction(response.databaseError)
        }
        do throws(DatabaseError) {
            let parts = try response.parts()
            guard parts.count == transaction.steps.count else {
                throw DatabaseError(
                    .malformed,
                    "protocol error: received \(parts.count) responses to \(transaction.steps.count) requests"
                )
            }
            plans.commit(parts, to: receiver)
        } catch {
            pipeline.abortTransaction(error)
        }
    }
}
