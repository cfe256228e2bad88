// Sends the commands that a leader evaluates: collections, hashes and scripts. Within EXEC it hands them to
// `TransactionEvaluator`.
//
// A connection has one program in flight, and beside it only commands on tables. That keeps the commands on each key in
// order through any retry. Commands that arrive meanwhile form the next program, so a pipeline still needs few round trips.

import CollectionCore
import KVBase
import LeaderCommands
import RESP
import RedisCommands
import ShardCore
import ValueCore

struct ProgramExecutor: SessionComponent {
    struct State {
        /// In the order of their slots.
        fileprivate var queue: ArraySlice<QueuedCommand> = []
        /// The commands at the front of the queue that are in flight; nil if no program is.
        fileprivate var sentCount: Int?
        /// The last command of the queue, if it can block.
        fileprivate var blocked: BlockedCommand?
        /// The first command of the queue, if it runs in parts.
        fileprivate var divided: DividedCommand?
        /// Of the map, when the queue was last empty.
        fileprivate var revision = Revision.none
        fileprivate var mayBlock = true
    }

    static let needsFormatVersion6 = DatabaseError(
        .refused,
        "lists, sets, sorted sets, streams and scripts require cluster format version 6: see"
            + " kvctl upgrade status")

    private static let becameTable = DatabaseError(
        .overloaded, "the hash became a table while its fields were changed in parts; try again")

    let session: ClientSession

    var isEmpty: Bool { session.programState.queue.isEmpty }
    /// Commands wait to be sent.
    var isPending: Bool { !isEmpty && session.programState.sentCount == nil }

    func isWaiting(for destination: Destination) -> Bool {
        destination.part == ProgramSender.part && session.programState.sentCount != nil
    }

    var bufferedBytes: Int { session.programState.divided?.bufferedBytes ?? 0 }

    /// Whether the queue ends with a `KV.` command on this key, which has therefore just been found to have pages.
    func endsWithRecords(of key: UnsafeRawBufferPointer) -> Bool {
        guard let last = session.programState.queue.last, last.lookup == nil else { return false }
        return commandID(last.slot).traits.target == .records
            && last.key?.elementsEqual(key) == true
    }

    var hasBlocked: Bool { session.programState.blocked != nil }

    var isWaitingForWrite: Bool { session.programState.blocked?.timeoutReply != nil }

    func isBlocked(_ slot: UInt32) -> Bool { session.programState.blocked?.slot == slot }

    /// For when all slots are dropped.
    func reset() {
        let mayBlock = session.programState.mayBlock
        session.programState = State()
        session.programState.mayBlock = mayBlock
        programSender.forgetClaim()
    }

    // MARK: Choosing commands

    /// Whether the command must wait until the queue is answered.
    func blocks(_ command: ParsedCommand) -> Bool {
        guard !isEmpty else { return false }
        guard session.programState.blocked == nil, let id = CommandTable.find(command),
            id.definition.spec.accepts(command.count)
        else { return true }
        return !evaluation.takes(command, id) && !passes(command, id)
    }

    /// No program uses a table, unless the map was stale when one of its commands was queued.
    private func passes(_ command: ParsedCommand, _ id: CommandID) -> Bool {
        id.traits.target != .keys && !id.definition.spec.isBarrier && isTable(command[1])
            && session.programState.revision == router.core.map.revision
    }

    /// Starts the running barrier over, as a program.
    func takeOver() {
        session.takeBack()
        session.deferred.requireEvaluation()
        session.proceed()
    }

    // MARK: Queueing

    func take(_ command: ParsedCommand, _ id: CommandID) throws(DatabaseError) {
        if id.isPublish { return evaluator.publish(command, id) }
        guard router.level >= .programs else {
            guard router.knowsLevel || session.isMapConfirmed else {
                return session.confirmMap(command)
            }
            throw Self.needsFormatVersion6
        }
        guard router.core.map.table(of: session.database) != nil else {
            guard isEmpty || evaluator.isPlanning else {
                return session.postpone(command, .waitingForEarlier)
            }
            return try answerWithoutDatabase(command, id)
        }
        var timeout: Nanoseconds?
        if case .command(let parse?) = id.program { timeout = try parse(command) }
        var queued = QueuedCommand(command, id)
        guard try scripts.prepare(&queued, command, id) else { return }
        guard queued.byteCount <= Limits.programBytesMax || mayDivide(id) else {
            throw ProgramSender.tooLarge
        }
        queued.slot = session.openSlot(id, hasValues: true)
        if evaluator.isPlanning {
            return evaluator.append(queued, naming: evaluation.tableNames(in: command, id))
        }
        if let timeout {
            session.programState.blocked = BlockedCommand(
                slot: queued.slot, timeout: timeout, now: router.now,
                wallClock: router.host.wallClock)
        }
        append(queued)
    }

    /// A read must not create the database, since that would keep an operator from declaring it sharded.
    private func answerWithoutDatabase(_ command: ParsedCommand, _ id: CommandID)
        throws(DatabaseError)
    {
        if case .scriptExists = id.program {
            guard session.isMapConfirmed else { return session.confirmMap(command) }
            return session.reply { writer in
                writer.array(count: command.count - 2)
                for _ in 2..<command.count { writer.integer(0) }
            }
        }
        guard let definition = LeaderCommands.find(command), !definition.spec.isWrite,
            try definition.timeout?(command) == nil
        else { return createNames(command) }
        guard session.isMapConfirmed else { return session.confirmMap(command) }
        let evaluation = Evaluation(store: MemoryRecordStore(), version: session.version)
        try definition.run(command, evaluation)
        session.reply { writer in
            evaluation.reply.bytes.withUnsafeBytes { writer.append(encoded: $0) }
        }
    }

    func append(_ queued: QueuedCommand) {
        if isEmpty { session.programState.revision = router.core.map.revision }
        session.programState.queue.append(queued)
        session.markResumable()
    }

    // MARK: Sending

    /// Sends the next program, if the connection's earlier commands are answered.
    func send() {
        while session.programState.sentCount == nil, let slot = nextSlot {
            if session.programState.blocked?.slot == slot, endsBlocking() { continue }
            let destination = Destination(session.client, slot, ProgramSender.part)
            if let denial = session.programState.queue.first!.denial {
                if returnsDeletedValues(before: { denial.write(user: session.userName, into: &$0) })
                {
                    continue
                }
                session.refuse(denial, in: removeFirst().slot)
            } else if namesTable {
                if returnsDeletedValues(before: { $0.error(Self.becameTable) }) { continue }
                runOnTables()
            } else if session.programState.divided != nil {
                sendPart(destination)
            } else if session.programState.queue.first!.byteCount > Limits.programBytesMax {
                divideFirst(after: ProgramSender.tooLarge)
            } else {
                sendProgram(destination)
            }
        }
    }

    private var nextSlot: UInt32? {
        session.programState.queue.first.flatMap { replies.ring.isHead($0.slot) ? $0.slot : nil }
    }

    private func sendProgram(_ destination: Destination) {
        var route = programSender.route(of: session.programState.queue.first!.key)
        let batch = ProgramBatch(pipeline: session.programState.queue) {
            $0.denial == nil && !isAbandoned($0.slot)
                && programSender.route(of: $0.key)?.location.shard == route?.location.shard
        }
        session.programState.sentCount = batch.count
        var program = programSender.program(of: batch)
        if let blocked = session.programState.blocked, blocked.slot == destination.slot {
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
        guard let first = session.programState.queue.first, first.acceptsTable else { return false }
        return first.key?.withUnsafeBytes(isTable) == true
    }

    /// Runs the first command on its table. Others follow at once only if `RequestRouter` keeps them in order.
    private func runOnTables() {
        func isOnRecords(_ command: QueuedCommand) -> Bool {
            let id = commandID(command.slot)
            return id.traits.target != .keys && !id.spec.isBarrier
        }
        var continues = true
        while continues {
            let first = removeFirst()
            continues =
                isOnRecords(first) && namesTable && isOnRecords(session.programState.queue.first!)
            CommandReader.read(first.encoded) {
                replay.run($0, in: first.slot, on: clientTable(named: $0[1])!.table.id)
            }
        }
    }

    // MARK: Commands in parts

    private func mayDivide(_ id: CommandID) -> Bool {
        id.traits.target == .fields && session.database.hasTables && !evaluator.isPlanning
    }

    /// The first command has had no effect. It fails with `error` unless it has parts.
    private func divideFirst(after error: DatabaseError) {
        let first = session.programState.queue.first!
        if let didShrink = session.programState.divided?.shrinkParts() {
            if !didShrink { failFirst(error) }
            return
        }
        var error = error
        if mayDivide(commandID(first.slot)) {
            CommandReader.read(first.encoded) { command in
                do throws(DatabaseError) {
                    session.programState.divided = try DividedCommand(
                        command, commandID(first.slot), version: session.version, router: router)
                } catch let invalid {
                    error = invalid
                }
            }
        }
        if session.programState.divided == nil { programSender.finish(removeFirst(), error) }
    }

    /// Ends the first command if it is an HGETDEL or HGETEX that has taken values, since an error alone would lose them.
    private func returnsDeletedValues(before writeError: (inout RESPWriter) -> Void) -> Bool {
        guard let divided = session.programState.divided else { return false }
        var error = RESPWriter(version: session.version)
        writeError(&error)
        guard let reply = divided.interruptedReply(error: error.take()) else { return false }
        let first = removeFirst()
        programSender.finish(first, with: reply, chargedSlot: first.slot)
        return true
    }

    private func sendPart(_ destination: Destination) {
        let first = session.programState.queue.first!
        switch session.programState.divided!.next(&router.cursors) {
        case .send(let commands):
            var program = Program(version: .two)
            program.isTransaction = true
            for command in commands { CommandEncoder.append(command, to: &program.commands) }
            session.programState.sentCount = 1
            submit(
                program, isLogged: first.isWrite, to: programSender.route(of: first.key),
                destination)
        case .reply(let reply): finishFirst(with: reply, destination)
        }
    }

    // MARK: Responses

    func receive(_ destination: Destination, _ answer: OperationAnswer) {
        session.markResumable()
        if session.programState.blocked?.isWaiting == true {
            // Time spent blocked is not latency, and does not count against retries.
            replies[destination.slot].opened = router.now
            let result = answer.error == nil ? try? ProgramResult(answer.payload) : nil
            if result?.ending != .blocked(retry: []) { session.programState.blocked!.wake() }
            session.programState.sentCount = nil
            return
        }
        do throws(DatabaseError) {
            if answer.error == .staleEpoch {
                return retry(destination, after: answer.databaseError!)
            }
            if let error = answer.databaseError { throw error }
            let result = try ProgramResult(answer.payload)
            guard
                result.replies.count <= session.programState.sentCount!
                    || session.programState.divided != nil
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
        ranCount = min(ranCount, session.programState.sentCount!)
        programSender.shareExecutionTime(
            of: destination, with: session.programState.queue.prefix(ranCount).lazy.map(\.slot))
        var answers = result.replies[...]
        if case .blocked(let retry) = result.ending, !answers.isEmpty {
            let last = session.programState.queue.startIndex + answers.count - 1
            if isBlocked(session.programState.queue[last].slot) {
                session.programState.blocked!.didFindNothing(timeoutReply: answers.removeLast())
                if !retry.isEmpty { session.programState.queue[last].replace(with: retry) }
            }
        }
        programSender.publish(result.messages)
        if session.programState.divided == nil {
            for reply in answers { finishFirst(with: reply, destination) }
        } else if !answers.isEmpty {
            try session.programState.divided!.receive(result.replies)
            // Each part has the whole deadline for its retries.
            replies[destination.slot].opened = router.now
        }
        if case .claimed(let table) = result.ending { return resolveClaim(of: table) }
        if case .failed(let error) = result.ending, !isEmpty { divideFirst(after: error) }
        session.programState.sentCount = nil
        programSender.forgetClaim()
    }

    private func finishFirst(with reply: Bytes, _ destination: Destination) {
        programSender.finish(removeFirst(), with: reply, chargedSlot: destination.slot)
    }

    private func removeFirst() -> QueuedCommand {
        let command = session.programState.queue.removeFirst()
        // A slice retains the elements that were removed from it.
        if session.programState.queue.startIndex > session.programState.queue.count {
            session.programState.queue = Array(session.programState.queue)[...]
        }
        if isBlocked(command.slot) { session.programState.blocked = nil }
        session.programState.divided = nil
        return command
    }

    private func failFirst(_ error: DatabaseError) {
        if returnsDeletedValues(before: { $0.error(error) }) { return }
        programSender.finish(removeFirst(), error)
    }

    /// Fails the commands in flight.
    private func fail(_ error: DatabaseError) {
        for _ in 0..<session.programState.sentCount! { failFirst(error) }
        session.programState.sentCount = nil
        programSender.forgetClaim()
        session.markResumable()
    }

    /// Nothing of the program has taken effect.
    private func retry(_ destination: Destination, after error: DatabaseError) {
        if isAbandoned(destination.slot) {
            // With a reply for its timeout, `send` answers it.
            guard isWaitingForWrite else { return fail(.inputEnded) }
        } else if !programSender.mayRetry(destination) {
            return fail(error)
        }
        session.programState.sentCount = nil
        session.markResumable()
    }

    /// The first command of the queue has met the name of a table.
    private func resolveClaim(of table: TableID) {
        guard let slot = nextSlot else {
            session.programState.sentCount = nil
            return
        }
        let destination = Destination(session.client, slot, ProgramSender.part)
        session.programState.sentCount = 1
        programSender.resolveClaim(of: table, for: destination) { session, claim in
            switch claim {
            case .table: session.programs.awaitTable(destination)
            case .dropped: session.programs.retry(destination, after: .tableIsBeingDropped)
            case .unknown(let error): session.programs.fail(error)
            }
        }
    }

    /// `send` runs the first command on its table, once the map has that.
    private func awaitTable(_ destination: Destination) {
        guard session.programState.queue.first!.acceptsTable else {
            return fail(ProgramSender.usesTable)
        }
        let delay = namesTable ? .zero : CommandReplay.tablePollInterval
        programSender.schedule(after: delay, for: destination) {
            $0.programs.retry(destination, after: .conversionPending)
        }
    }

    // MARK: Permissions

    /// Checks the queue against the session's new account. A command in flight fails only if it has to be sent again.
    func reauthorize() {
        for index in session.programState.queue.indices
        where session.programState.queue[index].lookup == nil {
            var encoded: Bytes = []
            session.programState.queue[index].encode(into: &encoded)
            CommandReader.read(encoded) {
                let denial = reauthorization.denial(of: $0)
                session.programState.queue[index].denial = denial
            }
        }
        guard session.programState.blocked?.isWaiting == true,
            let denial = session.programState.queue.first!.denial
        else { return }
        // The response to the wait is ignored, because its slot is gone.
        session.programState.sentCount = nil
        session.refuse(denial, in: removeFirst().slot)
    }

    // MARK: Blocking

    /// The client has ended its input, or the router is stopping: a blocked command times out now, and takes nothing.
    func stopBlocking() {
        session.programState.mayBlock = false
        guard let blocked = session.programState.blocked else { return }
        recallProgram()
        guard blocked.isWaiting else { return }
        // The response to the wait is ignored, because its slot will be gone.
        session.programState.sentCount = nil
        session.markResumable()
    }

    /// A blocking command whose client may be gone. It gets one attempt, for a client that has only closed its own side.
    private func isAbandoned(_ slot: UInt32) -> Bool {
        !session.programState.mayBlock && isBlocked(slot)
    }

    /// The program comes back if it has to wait for a leader or for a move, instead of running when that is over.
    private func recallProgram() {
        router.core.recallPlanned(of: session.client) { $0.part == ProgramSender.part }
    }

    /// True if the blocked command, which is the first, has timed out and was answered.
    private func endsBlocking() -> Bool {
        guard let blocked = session.programState.blocked, let reply = blocked.timeoutReply,
            router.now >= blocked.deadline || !session.programState.mayBlock
        else { return false }
        replies[blocked.slot].opened = router.now
        finishFirst(with: reply, Destination(session.client, blocked.slot, ProgramSender.part))
        return true
    }
}
