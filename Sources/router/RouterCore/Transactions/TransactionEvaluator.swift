// Runs a transaction as a program.
//
// Its commands on table records are planned as usual. The program then travels as the last operation of that plan, and the leader
// logs both together. They use different records, so their order does not matter.

import KVBase
import LeaderCommands
import RESP
import RedisCommands
import ShardCore

struct TransactionEvaluator: SessionComponent {
    struct State {
        fileprivate var pending: Pending?
    }

    fileprivate struct Pending {
        enum Stage { case planning, ready, sent }

        /// That of EXEC.
        let slot: UInt32
        let need: EvaluationPolicy.Need
        /// The permissions that its commands were checked against.
        let account: Account?
        var stage = Stage.planning
        var commands: [QueuedCommand] = []
        /// Those that `commands` name.
        var tableNames: Set<Bytes> = []
        /// Sent after the commit, so that receivers find its effects.
        var messages: [(slot: UInt32, channel: Bytes, payload: Bytes, isSharded: Bool)] = []
        /// The operations on tables; nil if there are none.
        var plan: TransactionPlan?

        var slots: [UInt32] { commands.map(\.slot) + [slot] }
    }

    let session: ClientSession

    /// Nil unless a transaction is being evaluated.
    var need: EvaluationPolicy.Need? { session.evaluatorState.pending?.need }
    var isPlanning: Bool { session.evaluatorState.pending?.stage == .planning }

    func isWaiting(for destination: Destination) -> Bool {
        destination.part == ProgramSender.part && session.evaluatorState.pending?.stage == .sent
    }

    /// For when all slots are dropped.
    func reset() { session.evaluatorState = State() }

    // MARK: Planning

    /// Call before the commands run. `slot`: that of EXEC.
    func begin(_ slot: UInt32, _ need: EvaluationPolicy.Need) {
        session.evaluatorState.pending = Pending(slot: slot, need: need, account: session.account)
    }

    func append(_ command: QueuedCommand, naming tables: [Bytes]) {
        session.evaluatorState.pending!.commands.append(command)
        session.evaluatorState.pending!.tableNames.formUnion(tables)
    }

    func publish(_ command: ParsedCommand, _ id: CommandID) {
        let slot = session.openSlot(id)
        session.evaluatorState.pending!.messages.append(
            (slot, command.bytes(1), command.bytes(2), id == .shardPublish))
    }

    func endPlanning(_ plan: TransactionPlan) {
        if plan.route != nil { session.evaluatorState.pending!.plan = plan }
        sendSoon()
    }

    // MARK: Sending

    private func sendSoon() {
        session.evaluatorState.pending!.stage = .ready
        session.markResumable()
    }

    func send() {
        guard session.evaluatorState.pending?.stage == .ready else { return }
        guard session.evaluatorState.pending!.account === session.account else {
            return session.startOver()
        }
        session.evaluatorState.pending!.stage = .sent
        do { try send(session.evaluatorState.pending!) } catch { session.endTransaction(error) }
    }

    private func send(_ pending: Pending) throws(DatabaseError) {
        let batch = ProgramBatch(transaction: pending.commands[...])
        guard batch.count == pending.commands.count else { throw ProgramSender.tooLarge }
        var program = programSender.program(of: batch)
        program.isTransaction = true
        program.requiresPagedHash = pending.need == .records
        if pending.need != .required { program.tableNames = pending.tableNames }
        program.watched = session.transaction.watched.map {
            Program.WatchedKey(key: $0.name, sequencer: $0.sequencer)
        }
        let key = program.watched.first?.key ?? pending.commands.lazy.compactMap(\.key).first
        guard var route = programSender.route(of: key) else {
            throw ClientSession.lacksTableOfNames
        }
        if batch.needsAllReplicas { route.acks = .all }
        guard var plan = pending.plan else {
            let slot = pending.commands.first?.slot ?? pending.slot
            return try programSender.submit(
                program, isLogged: batch.isLogged || !program.watched.isEmpty, to: route,
                Destination(session.client, slot, ProgramSender.part))
        }
        let destination = Destination(session.client, pending.slot, ProgramSender.part)
        let encoded = try programSender.encode(program)
        // The key serves only to name the program's place in an error.
        (key ?? []).withUnsafeBytes { key in
            encoded.withUnsafeBytes {
                plan.add(.execute, route: route, key: key, value: $0, for: destination)
            }
        }
        // The names of its `KV.` commands may be tables that the map lacks, or that planning creates in the right group.
        if let obstacle = plan.obstacle, case .apart = obstacle, pending.need == .records {
            return didFail(session.error(for: obstacle))
        }
        if plan.obstacle == nil { charge(.request(bytes: encoded.count)) }
        session.submit(plan, destination)
    }

    /// For a program within a plan. EXEC itself is not charged, and the operations on tables have been.
    private func charge(_ charge: QuotaCharge) {
        guard router.quotas.hasQuotas, let route = programSender.route(of: nil) else { return }
        session.chargeQuotas(charge, table: route.table)
    }

    // MARK: Responses

    func receive(_ destination: Destination, _ answer: OperationAnswer) {
        let hasPlan = session.evaluatorState.pending!.plan != nil
        programSender.shareExecutionTime(
            of: destination, with: session.evaluatorState.pending!.slots)
        do throws(DatabaseError) {
            switch answer.error {
            case nil: break
            // Its keys may be in several shards now.
            case .staleEpoch where need != .required: return session.startOver()
            case .staleEpoch: return retry(destination, after: answer.databaseError!)
            case .tableNotFound where hasPlan: throw DroppedTables.tryAgain
            case .tooLarge: return didFail(answer.databaseError!)
            default: throw answer.databaseError!
            }
            var answers = hasPlan ? try answer.parts() : [answer]
            guard let last = answers.popLast() else { throw ProgramSender.invalidReplyCount }
            if hasPlan { charge(.response(bytes: last.payload.count)) }
            let result = try ProgramResult(last.payload)
            switch result.ending {
            case .finished: try commit(result, planned: answers)
            case .conflict: session.endTransaction(nil)
            // The leader refuses a transaction that has no paged hash, or spans shards. Either may have changed since.
            case .failed(let error): didFail(error, isFinal: error.code != .refused)
            case .claimed(let table): resolveClaim(of: table, destination)
            case .blocked: throw ProgramSender.invalidReplyCount
            }
        } catch {
            session.endTransaction(error)
        }
    }

    private func commit(_ result: ProgramResult, planned answers: [OperationAnswer])
        throws(DatabaseError)
    {
        let pending = session.evaluatorState.pending!
        guard result.replies.count == pending.commands.count,
            answers.count == session.transaction.steps.count
        else { throw ProgramSender.invalidReplyCount }
        reset()
        programSender.forgetClaim()
        session.transactionDidCommit(answers)
        for message in pending.messages {
            pubSub.publish(
                message.payload, to: message.channel, isSharded: message.isSharded,
                slot: message.slot)
        }
        programSender.publish(result.messages)
        for (command, reply) in zip(pending.commands, result.replies) {
            programSender.finish(command, with: reply, chargedSlot: pending.commands.first?.slot)
        }
    }

    /// Nothing has taken effect. EXEC runs again as a plan if it can.
    private func didFail(_ error: DatabaseError, isFinal: Bool = true) {
        guard need != .required else { return session.endTransaction(error) }
        session.transaction.setEvaluationFailure(EvaluationFailure(error: error, isFinal: isFinal))
        session.takeBack()
        session.proceed()
    }

    private func retry(_ destination: Destination, after error: DatabaseError) {
        if programSender.mayRetry(destination) { sendSoon() } else { session.endTransaction(error) }
    }

    private func resolveClaim(of table: TableID, _ destination: Destination) {
        programSender.resolveClaim(of: table, for: destination) { session, claim in
            switch claim {
            case .table where session.evaluator.need == .required:
                session.endTransaction(ProgramSender.usesTable)
            case .table: session.awaitTableOfHash(table)
            case .dropped: session.evaluator.retry(destination, after: .tableIsBeingDropped)
            case .unknown(let error): session.endTransaction(error)
            }
        }
    }
}
