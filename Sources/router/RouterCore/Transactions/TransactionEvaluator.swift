import KVBase
import LeaderCommands
import PubSubCore
import RESP
import RedisCommands
import ShardCore

/// Runs a transaction as a program.
///
/// Its commands on table records are planned as usual. The program then travels as the last operation of that plan, and the leader
/// logs both together. They use different records, so their order does not matter. A program also travels in a plan if
/// it uses several shards, or must return the sequencer of its own writes.
final class TransactionEvaluator {
    private struct Pending {
        enum Stage { case planning, ready, sent }

        /// The slot of EXEC.
        let slot: UInt32
        let need: EvaluationPolicy.Need
        /// Whether this attempt keeps hashes inline, which makes it the last attempt as a program.
        let keepsHashesInline: Bool
        /// The user's account when the commands' permissions were checked. If it has changed, EXEC starts over.
        let account: Account?
        /// The encoded commands.
        var batch: ProgramBatch
        var stage = Stage.planning
        var commands: [QueuedCommand] = []
        /// The tables that `commands` name.
        var tableNames: Set<Bytes> = []
        /// The messages of PUBLISH commands. They are sent after the commit, so that receivers see the transaction's
        /// writes.
        var messages = CommitMessages()
        /// The reply slot of each of `messages.queued`.
        var messageSlots: [UInt32] = []
        /// The shards of the keys. Empty if the need is `required`, since a script may use any key of its one shard.
        var shards = TransactionShards()
        /// See `Program.sequencerPlaceholder`. It is set once a `KV.` command needs it.
        var placeholder: Sequencer?
        /// The plan in which the program travels; nil if it is sent alone.
        var plan: TransactionPlan?

        var slots: [UInt32] { commands.map(\.slot) + [slot] }
        /// The slot to which the program's response goes.
        var responseSlot: UInt32 { plan == nil ? commands.first?.slot ?? slot : slot }
    }

    private static let commandsTooLarge = DatabaseError(
        .tooLarge,
        "transaction too large: with a table, several shards or a KV. read after a write, its commands"
            + " can have at most \(Limits.programBytesMax >> 20) MiB; nothing was applied")

    /// How much of the replies to a large transaction is written in one turn.
    private static let turnReplyBytes = 512 << 10
    private static let turnRepliesMax = 1_024

    private let router: Router
    private let connection: Connection
    private let keyspace: Keyspace
    private let transaction: ClientTransaction
    private let pipeline: Pipeline
    private let usage: UsageRecorder
    private let tableWaiter: TableWaiter
    private let plans: PlanSender
    private let pubSub: PubSubExecutor
    private let programSender: ProgramSender

    @exclusivity(unchecked) private var pending: Pending?
    /// The replies of the committed transaction. Each is dropped once it is written, so that it takes memory only once.
    private var unwritten: [Bytes] = []

    init(
        _ connection: Connection, _ keyspace: Keyspace, _ transaction: ClientTransaction,
        _ pipeline: Pipeline,
        _ usage: UsageRecorder, _ tableWaiter: TableWaiter, _ plans: PlanSender,
        _ pubSub: PubSubExecutor, _ programSender: ProgramSender
    ) {
        router = pipeline.router
        (self.connection, self.transaction, self.pipeline) = (connection, transaction, pipeline)
        (self.usage, self.tableWaiter, self.plans) = (usage, tableWaiter, plans)
        (self.keyspace, self.pubSub, self.programSender) = (keyspace, pubSub, programSender)
    }

    /// Why the current transaction runs as a program; nil if none does.
    var need: EvaluationPolicy.Need? { pending?.need }
    var isPlanning: Bool { pending?.stage == .planning }

    func isWaiting(for destination: Destination) -> Bool {
        destination.part == ProgramSender.part && pending?.stage == .sent
    }

    /// The transaction in flight, if it could publish, by the slot to which its response goes.
    var publishers: [UInt32: CommitMessages] {
        guard let pending, pending.stage == .sent,
            !pending.messageSlots.isEmpty || pending.commands.contains(where: \.isWritingScript)
        else { return [:] }
        return [pending.responseSlot: pending.messages]
    }

    /// Forgets the transaction. Call when all slots are dropped.
    func reset() { pending = nil }

    // MARK: Planning

    /// Starts to collect a transaction's commands for a program. Call before they run. `slot` is the reply slot of
    /// EXEC.
    func begin(_ slot: UInt32, _ need: EvaluationPolicy.Need) {
        pending = Pending(
            slot: slot, need: need, keepsHashesInline: programSender.keepsHashesInline,
            account: connection.account,
            batch: ProgramBatch())
        for watched in transaction.watched { watched.name.withUnsafeBytes(use) }
    }

    func append(_ queued: consuming QueuedCommand, _ command: ParsedCommand, _ id: CommandID) {
        // KV.PUT returns the sequencer of its own write, and a read that of an earlier write.
        if id.traits.target == .records,
            queued.isWrite
                ? id.traits.createsHash && pending!.keepsHashesInline : pending!.batch.isLogged,
            pending!.placeholder == nil
        {
            // It is random so that no value contains it.
            let (time, counter) = (router.generator.next(), router.generator.next())
            pending!.placeholder = Sequencer(
                time: time, counter: UInt32(truncatingIfNeeded: counter), node: .none)
        }
        pending!.batch.append(queued)
        if !pending!.messages.hasScript { pending!.messages.hasScript = queued.mayPublish }
        queued.dropEncoding()
        pending!.commands.append(queued)
        pending!.tableNames.formUnion(keyspace.tableNames(in: command, id))
        guard need != .required else { return }
        for position in id.spec.keyPositions(of: command) { use(command[position]) }
    }

    private func use(_ key: UnsafeRawBufferPointer) {
        guard need != .required,
            let route = keyspace.keyRoute(key)
        else { return }
        pending!.shards.add(key, at: route)
    }

    func publish(_ command: ParsedCommand, _ id: CommandID) {
        let slot = pipeline.openSlot(id)
        pending!.messageSlots.append(slot)
        pending!.messages.queued.append(
            Publication(
                channel: command.bytes(1), message: command.bytes(2), isSharded: id == .shardPublish
            ))
    }

    /// Forgets the cached results of script lookups. Call when a transaction that was planned over several turns has no
    /// more commands to plan.
    func forgetLookups() { programSender.forgetLookups() }

    func endPlanning(_ plan: TransactionPlan) {
        if plan.route != nil || pending!.shards.uses.count > 1 || pending!.placeholder != nil {
            pending!.plan = plan
            pending!.messages.isInPlan = true
        }
        sendSoon()
    }

    // MARK: Sending

    private func sendSoon() {
        pending!.stage = .ready
        pipeline.markResumable()
    }

    func send() {
        guard pending?.stage == .ready else { return }
        guard pending!.account === connection.account else { return pipeline.startOver() }
        pending!.stage = .sent
        do { try send(pending!) } catch { pipeline.abortTransaction(error) }
    }

    private func send(_ pending: Pending) throws(DatabaseError) {
        let batch = pending.batch
        guard batch.count == pending.commands.count else { throw ProgramSender.tooLarge }
        var program = programSender.program(of: batch)
        program.isTransaction = true
        (program.otherShards, program.sequencerPlaceholder) = (
            pending.shards.others, pending.placeholder
        )
        if pending.need != .required {
            program.tableNames = pending.tableNames
            // A second attempt must not commit without the write that failed the first, nor a bulk load without some
            // of its writes.
            program.abortsOnOverflow =
                pending.keepsHashesInline
                && (transaction.exceedsPlan || transaction.evaluationFailure != nil)
        }
        program.watched = transaction.watched.map {
            Program.WatchedKey(key: $0.name, sequencer: $0.sequencer)
        }
        let key = program.watched.first?.key ?? pending.commands.lazy.compactMap(\.key).first
        guard var route = pending.shards.uses.first?.route ?? programSender.route(of: key) else {
            throw .keyspaceMissing
        }
        if batch.needsAllReplicas { route.acks = .all }
        guard var plan = pending.plan else {
            return try programSender.submit(
                program, pieces: batch.pieces.isEmpty ? nil : batch.pieces,
                isLogged: batch.isLogged || !program.watched.isEmpty, to: route,
                pipeline.destination(pending.responseSlot, ProgramSender.part))
        }
        guard batch.pieces.isEmpty else { throw Self.commandsTooLarge }
        let destination = pipeline.destination(pending.responseSlot, ProgramSender.part)
        let (encoded, unchargedBytes) = try programSender.encode(program)
        let hasOwnLimit = plan.obstacle == nil
        if hasOwnLimit { plan.bytesMax = Limits.programBytesMax }
        // The key serves only to name the program's place in an error.
        (key ?? []).withUnsafeBytes { key in
            encoded.withUnsafeBytes {
                plan.add(.execute, route: route, key: key, value: $0, for: destination)
            }
        }
        if hasOwnLimit, plan.obstacle == .tooLarge, plan.steps.count <= Limits.atomicOperationsMax {
            return didFail(Self.commandsTooLarge)
        }
        for use in pending.shards.uses.dropFirst() { plan.include(use.key, at: use.route) }
        if plan.obstacle == nil { charge(.request(bytes: encoded.count - unchargedBytes)) }
        plans.submit(plan, destination)
    }

    /// Charges the keyspace table's quotas for a program that is sent within a plan. EXEC itself is not charged, and
    /// the plan's operations on tables are charged separately.
    private func charge(_ charge: QuotaCharge) {
        guard router.quotas.hasQuotas, let route = programSender.route(of: nil) else { return }
        usage.chargeQuotas(charge, table: route.table)
    }

    // MARK: Responses

    func receive(
        _ destination: Destination, _ response: OperationResponse,
        to receiver: some ResponseReceiver
    ) {
        let hasPlan = pending!.plan != nil
        programSender.shareExecutionTime(
            of: destination, with: pending!.slots)
        do throws(DatabaseError) {
            switch response.error {
            case nil: break
            // Its keys may be in several shards now.
            case .staleEpoch where need != .required: return pipeline.startOver()
            case .staleEpoch: return retry(destination, after: response.databaseError!)
            case .tableNotFound where hasPlan: throw DroppedTables.tryAgain
            // The condition on a table's record has failed.
            case .conditionFailed: return pipeline.abortTransaction(nil)
            case .tooLarge: return didFail(response.databaseError!)
            default: throw response.databaseError!
            }
            var responses = hasPlan ? try response.parts() : [response]
            guard let last = responses.popLast() else { throw ProgramSender.invalidReplyCount }
            if hasPlan { charge(.response(bytes: last.payload.count)) }
            let isLarge = router.fetchedReplies != nil || !transaction.overflow.isEmpty
            var result = try programSender.result(in: last.payload)
            switch result.ending {
            case .finished:
                if let placeholder = pending!.placeholder {
                    replace(placeholder, with: last.sequencer, in: &result.replies)
                }
                try commit(result, isLarge: isLarge, planned: responses, to: receiver)
            case .conflict: pipeline.abortTransaction(nil)
            case .failed(let error): didFail(error)
            case .claimed(let table): resolveClaim(of: table, destination)
            case .blocked: throw ProgramSender.invalidReplyCount
            }
        } catch {
            pending?.messages.programDidFail(error.code, of: connection.userName, router.hub)
            pipeline.abortTransaction(error)
        }
    }

    /// Puts the transaction's sequencer into the replies of its `KV.` commands. All sequencers have the same length as
    /// text, so the framing of the replies stays valid.
    private func replace(
        _ placeholder: Sequencer, with sequencer: Sequencer, in replies: inout [Bytes]
    ) {
        let (old, new) = (Bytes(placeholder.description.utf8), Bytes(sequencer.description.utf8))
        for (index, command) in zip(replies.indices, pending!.commands)
        where pipeline.commandID(command.slot).traits.target == .records {
            replies[index].replace(old, with: new)
        }
    }

    private func commit(
        _ result: ProgramResult, isLarge: Bool, planned responses: [OperationResponse],
        to receiver: some ResponseReceiver
    )
        throws(DatabaseError)
    {
        let pending = self.pending!
        guard result.replies.count == pending.commands.count,
            responses.count == transaction.steps.count
        else { throw ProgramSender.invalidReplyCount }
        reset()
        programSender.forgetClaim()
        plans.commit(responses, to: receiver)
        for (message, slot) in zip(pending.messages.queued, pending.messageSlots) {
            pubSub.publish(message, slot: slot, isCommitted: true)
        }
        programSender.didCommit(result)
        unwritten = result.replies
        finish(pending.commands, from: 0, isLarge: isLarge)
    }

    /// Writes the replies to `commands`, beginning at index `start`. If `isLarge`, the writing is spread over several
    /// turns.
    private func finish(_ commands: [QueuedCommand], from start: Int, isLarge: Bool) {
        var byteCount = 0
        for index in start..<commands.count {
            if isLarge, byteCount > Self.turnReplyBytes || index - start == Self.turnRepliesMax {
                let next = pipeline.destination(commands[index].slot, 0)
                return pipeline.schedule(after: .milliseconds(1), for: next) { [unowned self] in
                    finish(commands, from: index, isLarge: true)
                }
            }
            let reply = exchange(&unwritten[index], with: [])
            byteCount += reply.count
            programSender.finish(commands[index], with: reply, chargedSlot: commands[0].slot)
            // The reply now counts as output. The length prefixes keep the rest above 0, and so admitted.
            pipeline.fetchedBytes = max(0, pipeline.fetchedBytes - reply.count)
        }
        // The next transaction of a pipeline may already run, in which case no flush ends the count.
        (unwritten, pipeline.fetchedBytes) = ([], 0)
    }

    /// Handles a program that failed without effect. If it could give hashes pages, EXEC runs again with its hashes
    /// inline, unless the transaction requires a program or exceeds a plan.
    private func didFail(_ error: DatabaseError) {
        guard need != .required, !pending!.keepsHashesInline, !transaction.exceedsPlan else {
            // The limit of an inline hash is not the cause if the attempt with pages exceeded another one.
            let first = transaction.evaluationFailure
            return pipeline.abortTransaction(
                error.code == .tooLarge && first?.code == .tooLarge ? first : error)
        }
        transaction.evaluationFailure = error
        pipeline.dropSlots()
        pipeline.proceed()
    }

    private func retry(_ destination: Destination, after error: DatabaseError) {
        if programSender.mayRetry(destination) {
            sendSoon()
        } else {
            pipeline.abortTransaction(error)
        }
    }

    private func resolveClaim(of table: TableID, _ destination: Destination) {
        programSender.resolveClaim(of: table, for: destination) { [unowned self] claim in
            switch claim {
            case .table where need == .required:
                pipeline.abortTransaction(ProgramSender.usesTable)
            case .table: tableWaiter.startOver(with: table)
            case .dropped: retry(destination, after: .tableIsBeingDropped)
            case .unknown(let error): pipeline.abortTransaction(error)
            }
        }
    }
}
