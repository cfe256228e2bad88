// MULTI, EXEC and related commands.
//
// Commands after MULTI are queued verbatim. EXEC runs them as usual, but collects their operations
// in a `TransactionPlan` and sends them as one. Each command has its own slot and reply, after
// EXEC's array header. If one cannot be planned yet, for example because a table must be created,
// planning is undone and EXEC is retried. A plan that may span groups goes to `DividedBlockExecutor`.

import KVBase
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
            session.reply { $0.ok() }
        },
        .init(
            name: "exec", arity: 1, group: .transactions, access: .nothing,
            isBarrier: true,
            summary: "run the queued commands atomically", afterMulti: .run,
            traits: CommandTraits(handler: .transaction)
        ) { $0.executeTransaction($1) },
        .init(
            name: "discard", arity: 1, group: .transactions, access: .nothing,
            summary: "discard the queued commands", afterMulti: .run
        ) { session, _ in
            guard session.transaction.isOpen else {
                return session.reply(DatabaseError(.invalidRequest, "DISCARD without MULTI"))
            }
            session.transaction.reset()
            session.reply { $0.ok() }
        },
        .init(
            name: "watch", arity: -2, group: .transactions, access: .names(.read),
            keyPosition: 1,
            lastKeyPosition: -1, needsLoggedUpdates: true, isBarrier: true, form: "key [key ...]",
            summary: "abort the next EXEC if one of the keys changes",
            afterMulti: .reject("WATCH inside MULTI is not allowed"),
            traits: CommandTraits(handler: .watch, usesRecords: true, typeRules: (.accept, .reject))
        ) { $0.watch($1) },
        .init(
            name: "unwatch", arity: 1, group: .transactions, access: .nothing,
            summary: "stop watching all keys"
        ) { session, _ in
            // Within a transaction EXEC does it.
            if !session.transaction.isOpen { session.transaction.reset() }
            session.reply { $0.ok() }
        },
    ]
}

extension CommandID {
    fileprivate static let exec = CommandTable.find("exec")!
    fileprivate static let watch = CommandTable.find("watch")!
}

extension ParsedCommand {
    func encode(into bytes: inout Bytes) {
        CommandEncoder.appendHeader(count, to: &bytes)
        for place in 0..<count { CommandEncoder.append(argument: self[place], to: &bytes) }
    }
}

extension ClientSession {
    // MARK: Queueing

    /// Takes a command behind MULTI.
    func queue(_ command: ParsedCommand) {
        guard let id = dispatcher.resolve(command) else {
            transaction.refuse()
            return
        }
        func refuse(_ error: DatabaseError) {
            transaction.refuse()
            reply(error)
        }
        switch id.definition.afterMulti {
        case .run: dispatcher.run(command, id)
        case .reject(let message): reply(DatabaseError(.invalidRequest, message))
        // Until the level is known, what depends on it is queued: EXEC waits for it.
        case .queue
        where dispatcher.isBarrier(command, id) && (router.knowsLevel || !id.traits.scansHash)
            && (id.traits.handler != .exchange || router.level < .tableSwaps):
            refuse(Self.isRefusedWithin(id.spec))
        case .queue where databases.selectsAnother(command, id):
            refuse(DatabaseCommands.spansDatabases)
        case .queue where id.traits.deletesKeys && command.names.contains { isTable(command[$0]) }:
            refuse(Self.keepsTables)
        // MULTI was taken all the same: a library that sees it refused may go on with what it wants done at once.
        case .queue where router.knowsLevel && !router.hasPlainKeys: refuse(.needsFormatVersion2)
        case .queue:
            guard transaction.append(command) else {
                return refuse(Self.tooMuchAtOnce)
            }
            reply { $0.simple("QUEUED") }
        }
    }

    static func isRefusedWithin(_ spec: CommandSpec) -> DatabaseError {
        DatabaseError(
            .refused,
            "\(spec.name.uppercased()) is not allowed within a transaction: send it before"
                + " MULTI or after EXEC")
    }

    static let lacksTableOfNames = DatabaseError(
        .unavailable,
        "string keys are not available yet: their internal table is not in the cluster map; nothing was applied"
    )

    static let keepsTables = DatabaseError(
        .refused,
        "a table cannot be dropped within a transaction: send DEL before MULTI or after EXEC")

    private static let tooMuchAtOnce = DatabaseError(
        .tooLarge,
        "transaction too large: a transaction has at most \(Limits.atomicOperationsMax)"
            + " requests and \(Limits.atomicBytesMax >> 20) MiB: send less at once, or without MULTI"
            + " (redis-py: pipeline(transaction=False))")

    // MARK: Watching

    static let cannotWatchTable = DatabaseError(
        .wrongKind,
        "WATCH supports only plain keys; for compare-and-set on a table record use"
            + " KV.PUT table key value IF sequencer")

    fileprivate func watch(_ command: ParsedCommand) {
        let names = command.names
        guard transaction.canWatch(command) else { return reply(Self.tooMuchAtOnce) }
        do throws(DatabaseError) { try command.checkSizes() } catch { return reply(error) }
        guard keyRoute(command[1]) != nil else { return createNames(command) }
        beginBarrier()
        let slot = openSlot(.watch, parts: names.count)
        let start = transaction.beginWatch(command, in: database)
        replies[slot].tally = UInt32(start)
        for (part, place) in names.enumerated() {
            sender.look(
                at: command[place], .metadata, Destination(client, slot, UInt32(start + part)),
                flags: .watches)
        }
    }

    func watchDidEnd(_ slot: ReplyRing.Slot, _ error: DatabaseError?) {
        transaction.endWatch(from: Int(slot.tally), succeeded: error == nil)
    }

    // MARK: Waiting for tables

    /// Whether the command's name, which is no table, is known to be an inline hash.
    func isKnownHash(_ command: ParsedCommand) -> Bool {
        transaction.isPlanning ? transaction.isHash(command.bytes(1)) : isHashFound
    }

    /// Waits until the command's name is a table, which is created or converted from an inline
    /// hash.
    func awaitOwnTable(_ command: ParsedCommand) {
        let name = command.bytes(1)
        guard !transaction.isPlanning || transaction.beginTableRequest(for: name) else {
            return endTransaction(
                DatabaseError(.unavailable, "a table could not be created; nothing was applied"))
        }
        awaitTable(command, name, isHash: isKnownHash(command))
        // It was refused at once, and planning goes on.
        if transaction.isPlanning { transaction.cancelTableRequest() }
    }

    // MARK: Carrying out

    fileprivate func executeTransaction(_ command: ParsedCommand) {
        guard transaction.isOpen else {
            return reply(DatabaseError(.invalidRequest, "EXEC without MULTI"))
        }
        guard !transaction.isRefused else {
            transaction.reset()
            return reply {
                $0.error("EXECABORT", "Transaction discarded because of previous errors.")
            }
        }
        guard router.hasPlainKeys || transaction.count == 0 else {
            dispatcher.refuseLevel(command)
            if mode != .waitingForTable { transaction.reset() }
            return
        }
        guard !transaction.hasFailedWatch else {
            transaction.reset()
            router.statistics.count(.other, CommandResult(.conditionFailed))
            router.errorStatistics.recordWatchConflict()
            return reply { $0.nullArray() }
        }
        guard databases.admitsTransaction() else { return }
        let need = evaluation.need(of: transaction.commands)
        let isEvaluated = need != nil
        guard !isEvaluated || router.level >= .programs else {
            return reject(ProgramExecutor.needsFormatVersion6)
        }
        guard !isEvaluated || router.core.map.table(of: database) != nil else {
            return createNames(command)
        }
        guard
            let watches = isEvaluated
                ? TransactionPlan() : transaction.watchPlan(in: router.core.map)
        else {
            // The router has asked for the whole map again.
            return reject(Self.lacksTableOfNames)
        }
        postpone(command, .working)
        let slot = openSlot(.exec)
        transaction.beginPlan(watches, foundHash: isHashFound)
        if let need { evaluator.begin(slot, need) }
        let commands = transaction.commands
        do throws(DatabaseError) {
            try commands.withRawBytes { (bytes) throws(DatabaseError) in
                var reader = CommandReader()
                try reader.receive(bytes) { command in
                    if case .command(let command) = command { dispatcher.execute(command) }
                    return transaction.isPlanning
                }
            }
        } catch {
            return endTransaction(error)
        }
        // Else a command waits for a table.
        guard let plan = transaction.endPlan() else { return }
        if need == .required, plan.route != nil { return endTransaction(ProgramSender.usesTable) }
        let isDivisible = !isEvaluated && plan.isDivisible(in: router.core.map)
        if isDivisible, !plan.isComplete { return endTransaction(Self.tooMuchAtOnce) }
        if plan.route != nil, plan.obstacle == nil || isDivisible {
            for (charge, table) in transaction.takeRequestCharges() {
                chargeQuotas(charge, table: table)
            }
        }
        if isEvaluated { return evaluator.endPlanning(plan) }
        guard plan.route != nil else { return transactionDidCommit([]) }
        // Within one group nothing is applied in part, so EXEC can start over as usual, and is divided then.
        if isDivisible, plan.obstacle != nil { return dividedBlock.execute(plan, slot: slot) }
        submit(plan, Destination(client, slot, 0), needsOneGroup: !isDivisible)
    }

    /// Sends what is to take effect at once, or answers why not.
    func submit(_ plan: TransactionPlan, _ destination: Destination, needsOneGroup: Bool = true) {
        if needsOneGroup, router.level >= .colocation {
            router.links.observe(plan, in: router.core.map) { clientDescription }
        }
        if let obstacle = plan.obstacle {
            return responses.receive(destination, error(for: obstacle))
        }
        plan.encode().withUnsafeBytes {
            sender.submit(.transact, [], nil, plan.route!, .noBytes, $0, destination)
        }
    }

    func error(for obstacle: TransactionPlan.Obstacle) -> DatabaseError {
        switch obstacle {
        case .tooLarge: Self.tooMuchAtOnce
        case .apart(let first, let second):
            DatabaseError(
                .refused,
                "\(describe(first)) and \(describe(second)) are in different groups, and a"
                    + " transaction cannot span groups. \(remedy(first, second)); or send the commands"
                    + " without MULTI (redis-py: pipeline(transaction=False))")
        case .leaderless(let place): .needsLeader("a transaction with \(describe(place))")
        }
    }

    private func remedy(_ first: TransactionPlan.Place, _ second: TransactionPlan.Place) -> String {
        guard userTableName(of: first) != nil || userTableName(of: second) != nil else {
            return
                "Keys with the same prefix up to the first } stay together, as {cart:7}:a and {cart:7}:b"
        }
        return
            "Keep the data in one group with kvctl table colocate; or, if atomicity within each shard"
            + " is enough, use kvctl table set TABLE --transactions shard"
    }

    private func describe(_ place: TransactionPlan.Place) -> String {
        let key = "'\(String(decoding: place.key.prefix(64), as: UTF8.self))'"
        return userTableName(of: place).map { "\(key) of table \($0)" } ?? key
    }

    private func userTableName(of place: TransactionPlan.Place) -> String? {
        guard let table = router.core.map.tables[place.table], table.database == nil else {
            return nil
        }
        return table.name
    }

    func transactionDidEnd(_ answer: OperationAnswer) {
        switch answer.error {
        case nil: break
        case .staleEpoch: return startOver()
        case .isTable: return awaitTableOfHash(answer.databaseError?.table ?? .none)
        case .conditionFailed:
            // Another client was faster with what WATCH named.
            return endTransaction(nil)
        case .hasPages:
            guard let error = planDidMeetPagedHash() else { return startOver() }
            return endTransaction(error)
        default: return endTransaction(answer.databaseError)
        }
        do throws(DatabaseError) {
            let parts = try answer.parts()
            guard parts.count == transaction.steps.count else {
                throw DatabaseError(
                    .malformed,
                    "protocol error: received \(parts.count) responses to \(transaction.steps.count) requests"
                )
            }
            transactionDidCommit(parts)
        } catch {
            endTransaction(error)
        }
    }

    /// Nil if EXEC can be evaluated when it runs again.
    func planDidMeetPagedHash() -> DatabaseError? {
        if let failure = transaction.evaluationFailure, failure.isFinal { return failure.error }
        // The hash may have got its pages since the leader was asked, or since the map was read.
        transaction.setEvaluationFailure(nil)
        guard evaluation.need(of: transaction.commands) == nil else { return nil }
        return evaluation.convertsHashes ? .isPagedHash : .mapLacksPages
    }

    /// Nothing was done, since an inline hash is becoming `table`: has EXEC start over when the map
    /// may have it.
    func awaitTableOfHash(_ table: TableID) {
        router.host.schedule(after: CommandReplay.tablePollInterval) { [weak self] in
            guard let self, mode == .working, transaction.isOpen else { return }
            if isAppearing(table), lateAnswer(since: openedAt) == nil {
                awaitTableOfHash(table)
            } else {
                startOver()
            }
        }
    }

    /// `answers`: those of the planned operations.
    func transactionDidCommit(_ answers: [OperationAnswer]) {
        let (slot, count, steps) = (
            replies.ring.head, transaction.count, transaction.steps
        )
        let responses = transaction.responseCharges(sizes: answers.lazy.map { $0.payload.count })
        for (charge, table) in responses { chargeQuotas(charge, table: table) }
        transaction.reset()
        recorder.transactionDidCommit()
        self.count(.other, nil, slot: slot)
        finish(slot) { $0.array(count: count) }
        for (step, answer) in zip(steps, answers) {
            self.responses.receive(step.destination, answer)
        }
    }

    /// Nothing was done, or nobody knows; nil: since a watched key has changed.
    func endTransaction(_ error: DatabaseError?) {
        count(.other, error?.code ?? .conditionFailed, slot: replies.ring.head)
        if error == nil { router.errorStatistics.recordWatchConflict() }
        takeBack()
        transaction.reset()
        reply { writer in
            if let error { writer.error(error) } else { writer.nullArray() }
        }
        maybeResume()
    }
}
