import CollectionCore
import KVBase
import LeaderCommands
import RESP
import RedisCommands
import ShardCore

/// Sends the commands that a leader evaluates: collections, hashes and scripts. Within EXEC it hands them to
/// `TransactionEvaluator`.
///
/// A connection has one program in flight, and beside it only commands on tables. That keeps the commands on each key in
/// order through any retry. Commands that arrive meanwhile form the next program, so a pipeline still needs few round trips.
final class ProgramExecutor {
    static let needsFormatVersion6 = DatabaseError(
        .refused,
        "lists, sets, sorted sets, streams and scripts require cluster format version 6: see"
            + " kvctl upgrade status")

    private static let becameTable = DatabaseError(
        .overloaded, "the hash became a table while its fields were changed in parts; try again")

    private let router: Router
    private let connection: Connection
    private let keyspace: Keyspace
    private let pipeline: Pipeline
    private let tableWaiter: TableWaiter
    private let replay: CommandReplay
    private let scripts: ScriptResolver
    private let programSender: ProgramSender
    private let evaluator: TransactionEvaluator

    /// The unanswered commands that run as programs, in the order of their reply slots.
    @exclusivity(unchecked) private var queue: ArraySlice<QueuedCommand> = [] {
        didSet { pipeline.hasPendingPrograms = isPending }
    }
    /// The number of commands at the front of the queue that the program in flight carries; nil if none is in flight.
    @exclusivity(unchecked) private var sentCount: Int? {
        didSet { pipeline.hasPendingPrograms = isPending }
    }
    /// The last command of the queue, if it can block.
    @exclusivity(unchecked) private var blocked: BlockedCommand?
    /// The first command of the queue, if it runs in parts.
    @exclusivity(unchecked) private var divided: DividedCommand? {
        didSet { byteCount = divided?.bufferedBytes ?? 0 }
    }
    @exclusivity(unchecked) private var byteCount = 0 {
        didSet { pipeline.collectedBytes += byteCount - oldValue }
    }
    /// The map's revision when the queue was last empty.
    @exclusivity(unchecked) private var revision = Revision.none
    /// The size of the commands that were queued since the queue was last empty.
    @exclusivity(unchecked) private var queuedBytes = 0
    @exclusivity(unchecked) private var mayBlock: Bool

    init(
        _ connection: Connection, _ keyspace: Keyspace, _ pipeline: Pipeline,
        _ tableWaiter: TableWaiter, _ replay: CommandReplay, _ scripts: ScriptResolver,
        _ programSender: ProgramSender, _ evaluator: TransactionEvaluator
    ) {
        router = pipeline.router
        (self.connection, self.keyspace, self.pipeline) = (connection, keyspace, pipeline)
        (self.tableWaiter, self.replay, self.scripts) = (tableWaiter, replay, scripts)
        (self.programSender, self.evaluator) = (programSender, evaluator)
        // The executor may be created for a buffered command, after the input has ended.
        mayBlock = !pipeline.hasInputEnded && pipeline.mode != .closing
    }

    var isEmpty: Bool { queue.isEmpty }
    /// Whether commands are queued while no program is in flight.
    private var isPending: Bool { !isEmpty && sentCount == nil }

    func isWaiting(for destination: Destination) -> Bool {
        destination.part == ProgramSender.part && sentCount != nil
    }

    /// Whether the queue ends with a `KV.` command on this key, which has therefore just been found to have pages.
    func endsWithRecords(of key: UnsafeRawBufferPointer) -> Bool {
        guard let last = queue.last, last.lookup == nil else { return false }
        return pipeline.commandID(last.slot).traits.target == .records
            && last.key?.elementsEqual(key) == true
    }

    var hasBlocked: Bool { blocked != nil }

    var isWaitingForWrite: Bool { blocked?.timeoutReply != nil }

    func isBlocked(_ slot: UInt32) -> Bool { blocked?.slot == slot }

    /// Forgets the queued commands. Call when all slots are dropped.
    func reset() {
        (queue, sentCount, blocked, divided, revision) = ([], nil, nil, nil, .none)
    }

    // MARK: Choosing commands

    /// Whether the command must wait until the queue is answered.
    func blocks(_ command: ParsedCommand, isEvaluated: (CommandID) -> Bool) -> Bool {
        guard !isEmpty else { return false }
        guard blocked == nil, let id = CommandTable.find(command),
            id.definition.spec.accepts(command.count)
        else { return true }
        return !isEvaluated(id) && !passes(command, id)
    }

    /// Whether the command may run beside the queue: it is on a table, which no queued command can name unless the map changed.
    private func passes(_ command: ParsedCommand, _ id: CommandID) -> Bool {
        id.traits.target != .keys && !id.definition.spec.isBarrier && keyspace.isTable(command[1])
            && revision == router.core.map.revision
    }

    // MARK: Queueing

    func execute(_ command: ParsedCommand, _ id: CommandID) throws(DatabaseError) {
        if id.isPublish { return evaluator.publish(command, id) }
        guard router.formatVersion >= .programs else {
            guard router.knowsFormatVersion || pipeline.isMapConfirmed else {
                return tableWaiter.confirmMap(command)
            }
            throw Self.needsFormatVersion6
        }
        guard router.core.map.table(of: keyspace.database) != nil else {
            guard isEmpty || evaluator.isPlanning else {
                return pipeline.postpone(command, .waitingForEarlier)
            }
            return try respondWithoutDatabase(command, id)
        }
        if id.traits.createsHash, !admitsHashWrite(command) { return }
        var timeout: Nanoseconds?
        if case .command(let parse?) = id.program { timeout = try parse(command) }
        var queued = QueuedCommand(command, id)
        guard try scripts.prepare(&queued, command, id, enqueue: append) else { return }
        guard queued.byteCount <= Limits.programBytesMax || mayDivide(id) else {
            throw ProgramSender.tooLarge
        }
        queued.slot = pipeline.openSlot(id, hasValues: true)
        if evaluator.isPlanning {
            return evaluator.append(queued, naming: keyspace.tableNames(in: command, id))
        }
        if let timeout {
            blocked = BlockedCommand(
                slot: queued.slot, timeout: timeout, now: router.now,
                wallClock: router.host.wallClock)
        }
        append(queued)
    }

    /// Returns false, and defers the command, if it could overflow the record of a hash that is to become a table.
    private func admitsHashWrite(_ command: ParsedCommand) -> Bool {
        guard programSender.convertsHashes, evaluator.need != .required else { return true }
        // In the record, a field and its value take about 8 bytes more than their content.
        let byteCount = command.byteCount - command[1].count + 4 * (command.count - 2)
        let needsTable = byteCount > Limits.valueBytesMax && Limits.isValidTableName(command[1])
        // A queued command may change the key, so it must run before the table is requested.
        if !isEmpty, needsTable || queuedBytes > HashGrowth.burstBytesMax {
            pipeline.postpone(command, .waitingForEarlier)
        } else if needsTable {
            tableWaiter.awaitOwnTable(command)
        } else {
            return tableWaiter.admitsGrowth(by: command)
        }
        return false
    }

    /// Handles a command while the selected database has no table. A non-blocking read is answered as if the database
    /// were empty, since creating it would keep an operator from declaring it sharded. Other commands create it.
    private func respondWithoutDatabase(_ command: ParsedCommand, _ id: CommandID)
        throws(DatabaseError)
    {
        if case .scriptExists = id.program {
            guard pipeline.isMapConfirmed else { return tableWaiter.confirmMap(command) }
            return pipeline.reply { writer in
                writer.array(count: command.count - 2)
                for _ in 2..<command.count { writer.integer(0) }
            }
        }
        guard let definition = LeaderCommands.find(command), !definition.spec.isWrite,
            try definition.timeout?(command) == nil
        else { return tableWaiter.awaitKeyspace(command) }
        guard pipeline.isMapConfirmed else { return tableWaiter.confirmMap(command) }
        let local = Evaluation(store: MemoryRecordStore(), version: pipeline.version)
        try definition.run(command, local)
        pipeline.reply { writer in
            local.reply.bytes.withUnsafeBytes { writer.append(encoded: $0) }
        }
    }

    private func append(_ queued: QueuedCommand) {
        if isEmpty { (revision, queuedBytes) = (router.core.map.revision, 0) }
        queuedBytes += queued.byteCount
        queue.append(queued)
        pipeline.markResumable()
    }

    // MARK: Sending

    /// Sends the next program, if the connection's earlier commands are answered. `dispatch` runs a command whose key
    /// has become a table.
    func send(_ dispatch: (ParsedCommand, CommandID) -> Void) {
        while sentCount == nil, let slot = nextSlot {
            if blocked?.slot == slot, endsBlocking() { continue }
            let destination = pipeline.destination(slot, ProgramSender.part)
            if let denial = queue.first!.denial {
                if returnsDeletedValues(before: {
                    denial.write(user: connection.userName, into: &$0)
                }) {
                    continue
                }
                pipeline.refuse(denial, in: removeFirst().slot)
            } else if namesTable {
                if returnsDeletedValues(before: { $0.error(Self.becameTable) }) { continue }
                runOnTables(dispatch)
            } else if divided != nil {
                sendPart(destination)
            } else if queue.first!.byteCount > Limits.programBytesMax {
                divideFirst(after: ProgramSender.tooLarge)
            } else {
                sendProgram(destination)
            }
        }
    }

    private var nextSlot: UInt32? {
        queue.first.flatMap { pipeline.replies.ring.isHead($0.slot) ? $0.slot : nil }
    }

    private func sendProgram(_ destination: Destination) {
        var route = programSender.route(of: queue.first!.key)
        let batch = ProgramBatch(pipeline: queue) {
            $0.denial == nil && !isAbandoned($0.slot)
                && programSender.route(of: $0.key)?.location.shard == route?.location.shard
        }
        sentCount = batch.count
        var program = programSender.program(of: batch)
        if let blocked = self.blocked, blocked.slot == destination.slot {
            program.blocking = blocked.wait(
                now: router.now, requestDeadline: router.core.tuning.requestDeadline)
        }
        if batch.needsAllReplicas { route?.acks = .all }
        submit(program, isLogged: batch.isLogged, to: route, destination)
        if isAbandoned(destination.slot) { recallProgram() }
    }

    private func submit(
        _ program: consuming Program, isLogged: Bool, to route: ClusterMap.Route?,
        _ destination: Destination
    ) {
        do {
            try programSender.submit(program, isLogged: isLogged, to: route, destination)
        } catch {
            fail(error)
        }
    }

    // MARK: Keys that have become tables

    private var namesTable: Bool {
        guard let first = queue.first, first.acceptsTable else { return false }
        return first.key?.withUnsafeBytes(keyspace.isTable) == true
    }

    /// Runs the first command on its table. Others follow at once only if `RequestRouter` keeps them in order.
    private func runOnTables(_ dispatch: (ParsedCommand, CommandID) -> Void) {
        func isOnRecords(_ command: QueuedCommand) -> Bool {
            let id = pipeline.commandID(command.slot)
            return id.traits.target != .keys && !id.spec.isBarrier
        }
        var continues = true
        while continues {
            let first = removeFirst()
            continues =
                isOnRecords(first) && namesTable && isOnRecords(queue.first!)
            CommandReader.read(first.encoded) {
                replay.run(
                    $0, in: first.slot, on: keyspace.clientTable(named: $0[1])!.table.id, dispatch)
            }
        }
    }

    // MARK: Commands in parts

    /// Whether the command may run in parts: a hash command in database 0, outside a transaction. A write may not if
    /// hashes stay inline until they are converted to tables, since its later parts would not fit either.
    private func mayDivide(_ id: CommandID) -> Bool {
        id.traits.target == .fields && keyspace.database.hasTables && !evaluator.isPlanning
            && !(id.spec.isWrite && programSender.convertsHashes)
    }

    /// Continues the first command in smaller parts, or fails it with `error`. Precondition: its last attempt had no effect.
    private func divideFirst(after error: DatabaseError) {
        let first = queue.first!
        if let didShrink = divided?.shrinkParts() {
            if !didShrink { failFirst(error) }
            return
        }
        var error = error
        if mayDivide(pipeline.commandID(first.slot)) {
            CommandReader.read(first.encoded) { command in
                do throws(DatabaseError) {
                    divided = try DividedCommand(
                        command, pipeline.commandID(first.slot), version: pipeline.version,
                        router: router)
                } catch let invalid {
                    error = invalid
                }
            }
        }
        if divided == nil { programSender.finish(removeFirst(), error) }
    }

    /// If the first command is an HGETDEL or HGETEX in parts that has already taken values, replies with them, followed
    /// by errors from `writeError`, and returns true. An error alone would lose those values.
    private func returnsDeletedValues(before writeError: (inout RESPWriter) -> Void) -> Bool {
        guard let divided = self.divided else { return false }
        var error = RESPWriter(version: pipeline.version)
        writeError(&error)
        guard let reply = divided.interruptedReply(error: error.take()) else { return false }
        let first = removeFirst()
        programSender.finish(first, with: reply, chargedSlot: first.slot)
        return true
    }

    private func sendPart(_ destination: Destination) {
        let first = queue.first!
        switch divided!.next(&router.cursors) {
        case .send(let commands):
            var program = Program(version: .two)
            program.isTransaction = true
            for command in commands { CommandEncoder.append(command, to: &program.commands) }
            sentCount = 1
            submit(
                program, isLogged: first.isWrite, to: programSender.route(of: first.key),
                destination)
        case .reply(let reply): finishFirst(with: reply, destination)
        }
    }

    // MARK: Responses

    func receive(_ destination: Destination, _ response: OperationResponse) {
        pipeline.markResumable()
        if blocked?.isWaiting == true {
            // Time spent blocked is not latency, and does not count against retries.
            pipeline.replies[destination.slot].opened = router.now
            let result = response.error == nil ? try? ProgramResult(response.payload) : nil
            if result?.ending != .blocked(retry: []) { blocked!.wake() }
            sentCount = nil
            return
        }
        do throws(DatabaseError) {
            if response.error == .staleEpoch {
                return retry(destination, after: response.databaseError!)
            }
            if let error = response.databaseError { throw error }
            let result = try ProgramResult(response.payload)
            guard
                result.replies.count <= sentCount!
                    || divided != nil
            else { throw ProgramSender.invalidReplyCount }
            try receive(result, destination)
        } catch {
            fail(error)
        }
    }

    private func receive(_ result: ProgramResult, _ destination: Destination) throws(DatabaseError)
    {
        // A command that exceeded a limit has run too, but has no reply.
        var ranCount = result.replies.count
        if case .failed = result.ending { ranCount += 1 }
        ranCount = min(ranCount, sentCount!)
        programSender.shareExecutionTime(
            of: destination, with: queue.prefix(ranCount).lazy.map(\.slot))
        var responses = result.replies[...]
        if case .blocked(let retry) = result.ending, !responses.isEmpty {
            let last = queue.startIndex + responses.count - 1
            if isBlocked(queue[last].slot) {
                blocked!.didFindNothing(timeoutReply: responses.removeLast())
                if !retry.isEmpty { queue[last].replace(with: retry) }
            }
        }
        programSender.didCommit(result)
        if divided == nil {
            for reply in responses { finishFirst(with: reply, destination) }
        } else if !responses.isEmpty {
            try divided!.receive(result.replies)
            // Each part has the whole deadline for its retries.
            pipeline.replies[destination.slot].opened = router.now
        }
        if case .claimed(let table) = result.ending { return resolveClaim(of: table) }
        if case .failed(let error) = result.ending, !isEmpty { divideFirst(after: error) }
        sentCount = nil
        programSender.forgetClaim()
    }

    private func finishFirst(with reply: Bytes, _ destination: Destination) {
        programSender.finish(removeFirst(), with: reply, chargedSlot: destination.slot)
    }

    private func removeFirst() -> QueuedCommand {
        let command = queue.removeFirst()
        // A slice retains the elements that were removed from it.
        if queue.startIndex > queue.count {
            queue = Array(queue)[...]
        }
        if isBlocked(command.slot) { blocked = nil }
        divided = nil
        return command
    }

    private func failFirst(_ error: DatabaseError) {
        if returnsDeletedValues(before: { $0.error(error) }) { return }
        programSender.finish(removeFirst(), error)
    }

    /// Fails the commands in flight.
    private func fail(_ error: DatabaseError) {
        for _ in 0..<sentCount! { failFirst(error) }
        sentCount = nil
        programSender.forgetClaim()
        pipeline.markResumable()
    }

    /// Sends the program again, or fails it with `error` if its time is up. Precondition: it had no effect.
    private func retry(_ destination: Destination, after error: DatabaseError) {
        if isAbandoned(destination.slot) {
            // With a reply for its timeout, `send` answers it.
            guard isWaitingForWrite else { return fail(.inputEnded) }
        } else if !programSender.mayRetry(destination) {
            return fail(error)
        }
        sentCount = nil
        pipeline.markResumable()
    }

    /// Handles a program that stopped because the first command's key is the name of `table`. The command is retried on
    /// the table if that exists, or on the plain key if it was dropped.
    private func resolveClaim(of table: TableID) {
        guard let slot = nextSlot else {
            sentCount = nil
            return
        }
        let destination = pipeline.destination(slot, ProgramSender.part)
        sentCount = 1
        programSender.resolveClaim(of: table, for: destination) { [unowned self] claim in
            switch claim {
            case .table: awaitTable(destination)
            case .dropped: retry(destination, after: .tableIsBeingDropped)
            case .unknown(let error): fail(error)
            }
        }
    }

    /// Retries after a delay, so that `send` runs the first command on its table once the map has that.
    private func awaitTable(_ destination: Destination) {
        guard queue.first!.acceptsTable else { return fail(ProgramSender.usesTable) }
        let delay = namesTable ? .zero : CommandReplay.tablePollInterval
        pipeline.schedule(after: delay, for: destination) { [unowned self] in
            retry(destination, after: .conversionPending)
        }
    }

    // MARK: Permissions

    /// Checks the queue against the session's new account. A command in flight fails only if it has to be sent again.
    func reauthorize() {
        for index in queue.indices
        where queue[index].lookup == nil {
            var encoded: Bytes = []
            queue[index].encode(into: &encoded)
            CommandReader.read(encoded) {
                let denial = connection.currentDenial(of: $0)
                queue[index].denial = denial
            }
        }
        guard blocked?.isWaiting == true,
            let denial = queue.first!.denial
        else { return }
        // The response to the wait is ignored, because its slot is gone.
        sentCount = nil
        pipeline.refuse(denial, in: removeFirst().slot)
    }

    // MARK: Blocking

    /// The client has ended its input, or the router is stopping: a blocked command times out now, and takes nothing.
    func stopBlocking() {
        mayBlock = false
        guard let blocked = self.blocked else { return }
        recallProgram()
        guard blocked.isWaiting else { return }
        // The response to the wait is ignored, because its slot will be gone.
        sentCount = nil
        pipeline.markResumable()
    }

    /// Whether the slot belongs to a blocking command whose client may be gone. Such a command still gets one attempt,
    /// because the client may have closed only its sending side.
    private func isAbandoned(_ slot: UInt32) -> Bool { !mayBlock && isBlocked(slot) }

    /// Makes the program fail instead of being retried, if it is waiting for a leader or for a move.
    private func recallProgram() {
        router.core.recallPlanned(of: pipeline.client) { $0.part == ProgramSender.part }
    }

    /// True if the blocked command, which is the first, has timed out and was answered.
    private func endsBlocking() -> Bool {
        guard let blocked = self.blocked, let reply = blocked.timeoutReply,
            router.now >= blocked.deadline || !mayBlock
        else { return false }
        pipeline.replies[blocked.slot].opened = router.now
        finishFirst(with: reply, pipeline.destination(blocked.slot, ProgramSender.part))
        return true
    }
}
