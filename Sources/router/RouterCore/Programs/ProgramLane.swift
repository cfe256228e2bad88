import KVBase
import LeaderCommands
import RESP
import RedisCommands
import ShardCore

/// Sends a sequence of commands as programs, one program at a time, which keeps them in order through any retry.
/// Commands that arrive meanwhile form the next program, so a pipeline still needs few round trips.
final class ProgramLane {
    private static let becameTable = DatabaseError(
        .overloaded, "the hash became a table while its fields were changed in parts; try again")

    /// Whether this lane may send programs while earlier commands of the connection are unanswered. Set it only if all
    /// of those commands are in other lanes, or on tables.
    @exclusivity(unchecked) var mayOvertake = false

    private let router: Router
    private let connection: Connection
    private let keyspace: Keyspace
    private let pipeline: Pipeline
    private let usage: UsageRecorder
    private let replay: CommandReplay
    private let programSender: ProgramSender

    /// The unanswered commands, in the order of their reply slots.
    @exclusivity(unchecked) private var queue: ArraySlice<QueuedCommand> = []
    /// The number of commands at the front of the queue that the program in flight carries; nil if none is in flight.
    @exclusivity(unchecked) private var sentCount: Int?
    /// The state of the queue's blocking command, such as BLPOP, which is always last in the queue; nil if there is
    /// none.
    @exclusivity(unchecked) private(set) var blocked: BlockedCommand?
    /// The state of the first queued command while it runs in parts because it is too large for one program; otherwise
    /// nil.
    @exclusivity(unchecked) private var divided: DividedCommand? {
        didSet { byteCount = divided?.bufferedBytes ?? 0 }
    }
    @exclusivity(unchecked) private var byteCount = 0 {
        didSet { pipeline.collectedBytes += byteCount - oldValue }
    }
    @exclusivity(unchecked) private var mayBlock: Bool

    init(
        _ connection: Connection, _ keyspace: Keyspace, _ pipeline: Pipeline,
        _ usage: UsageRecorder, _ replay: CommandReplay, _ programSender: ProgramSender
    ) {
        router = pipeline.router
        (self.connection, self.keyspace, self.pipeline) = (connection, keyspace, pipeline)
        (self.usage, self.replay, self.programSender) = (usage, replay, programSender)
        // The lane may be created for a buffered command, after the input has ended.
        mayBlock = !pipeline.hasInputEnded && pipeline.mode != .closing
    }

    /// Creates another, empty lane for the connection of `other`. The new lane does not wait for commands in other
    /// lanes.
    convenience init(beside other: ProgramLane) {
        self.init(
            other.connection, other.keyspace, other.pipeline, other.usage, other.replay,
            other.programSender)
        mayOvertake = true
    }

    var isEmpty: Bool { queue.isEmpty }
    var hasProgramInFlight: Bool { sentCount != nil }

    /// The program in flight, if it has a script that could publish, and the slot to which its response goes.
    var publisher: (slot: UInt32, messages: CommitMessages)? {
        let sent = queue.prefix(sentCount ?? 0)
        guard sent.contains(where: \.isWritingScript) else { return nil }
        return (sent.first!.slot, CommitMessages(hasScript: sent.contains(where: \.mayPublish)))
    }

    /// Whether the first command has to wait until earlier commands of the connection are answered.
    var waitsForEarlier: Bool { !isEmpty && nextSlot == nil }

    func isBlocked(_ slot: UInt32) -> Bool { blocked?.slot == slot }

    /// Queues a command. `timeout` is non-nil for a blocking command such as BLPOP, after which no other command may be
    /// queued until it is answered.
    func append(_ queued: QueuedCommand, timeout: Nanoseconds?) {
        queue.append(queued)
        guard let timeout else { return }
        blocked = BlockedCommand(
            slot: queued.slot, timeout: timeout, client: pipeline.client, router)
    }

    /// Discards the queued commands, and cancels the wait of a blocked command. Call this when the connection drops all
    /// its reply slots.
    func reset() {
        blocked?.end()
        (queue, sentCount, blocked, divided) = ([], nil, nil, nil)
    }

    // MARK: Sending

    /// Sends the next queued commands as a program, unless a program is in flight or the lane must wait for earlier
    /// commands of the connection. `dispatch` runs a command whose key has become a table.
    func send(_ dispatch: (ParsedCommand, CommandID) -> Void) {
        while sentCount == nil, let slot = nextSlot {
            if isBlocked(slot) {
                if endsBlocking() { continue }
                if staysAsleep() { return }
            }
            let destination = pipeline.destination(slot, ProgramSender.part)
            if let denial = queue.first!.denial {
                if returnsDeletedValues(before: {
                    denial.write(user: connection.userName, into: &$0)
                }) {
                    continue
                }
                pipeline.refuse(denial, in: removeFirst().slot)
            } else if namesTable {
                // On a table the command may have to run alone, and the lane's next ones must not overtake it.
                if exchange(&mayOvertake, with: false) { continue }
                if returnsDeletedValues(before: { $0.error(Self.becameTable) }) { continue }
                runOnTables(dispatch)
            } else if divided != nil {
                sendPart(destination)
            } else if queue.first!.byteCount > Limits.programBytesMax,
                mayDivide(pipeline.commandID(slot))
            {
                divideFirst(after: ProgramSender.tooLarge)
            } else {
                sendProgram(destination)
            }
        }
    }

    private var nextSlot: UInt32? {
        queue.first.flatMap { mayOvertake || pipeline.replies.ring.isHead($0.slot) ? $0.slot : nil }
    }

    private func sendProgram(_ destination: Destination) {
        var route = programSender.route(of: queue.first!.key)
        let batch = ProgramBatch(pipeline: queue) {
            $0.denial == nil && !isAbandoned($0.slot)
                && programSender.route(of: $0.key)?.location.shard == route?.location.shard
        }
        sentCount = batch.count
        var program = programSender.program(of: batch)
        // Where hashes stay inline, only this makes the leader stop at a read that must be sent in parts.
        program.stopsAtSizeLimit = programSender.keepsHashesInline
        if isBlocked(destination.slot), let route, let key = queue.first!.key {
            blocked!.prepare(&program, key: key, in: keyspace.database, at: route.location)
        }
        if batch.needsAllReplicas { route?.acks = .all }
        let pieces = batch.pieces.isEmpty ? nil : batch.pieces
        submit(program, pieces: pieces, isLogged: batch.isLogged, to: route, destination)
        if isAbandoned(destination.slot) { recallProgram() }
    }

    private func submit(
        _ program: consuming Program, pieces: Pieces? = nil, isLogged: Bool,
        to route: ClusterMap.Route?, _ destination: Destination
    ) {
        do {
            try programSender.submit(
                program, pieces: pieces, isLogged: isLogged, to: route, destination)
        } catch {
            fail(error)
        }
    }

    // MARK: Keys that have become tables

    private var namesTable: Bool {
        guard let first = queue.first, first.acceptsTable else { return false }
        return first.key?.withUnsafeBytes(keyspace.isTable) == true
    }

    /// Removes the first queued command, whose key has become a table, and runs it on that table through `dispatch`.
    /// Does the same for the following commands as long as they are on table records, which `RequestRouter` keeps in
    /// order.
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
                replay.run($0, in: first.slot, dispatch)
            }
        }
    }

    // MARK: Commands in parts

    /// Whether the command may run in parts: a hash command in database 0. A write may not if
    /// hashes stay inline, since its later parts would not fit either.
    func mayDivide(_ id: CommandID) -> Bool {
        id.traits.target == .fields && keyspace.database.hasTables
            && !(id.spec.isWrite && programSender.keepsHashesInline)
    }

    /// Splits the first queued command into parts, or makes its parts smaller, after it has exceeded a limit. Fails the
    /// command if that is impossible: with `error`, or with the error in its arguments. Precondition: its last attempt
    /// had no effect.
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
                        router: router, user: connection.user)
                } catch let invalid {
                    error = invalid
                }
            }
        }
        if divided == nil { programSender.finish(removeFirst(), error) }
    }

    /// Answers an interrupted HGETDEL or HGETEX that runs in parts and has already received values: replies with those
    /// values, followed by errors from `writeError`, and returns true. An error alone would lose the values. Returns
    /// false, and does nothing, if the first queued command is not such a command.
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
            do { try blocked!.receive(response) } catch { return fail(error) }
            sentCount = nil
            return
        }
        do throws(DatabaseError) {
            if response.error == .staleEpoch {
                return retry(destination, after: response.databaseError!)
            }
            if let error = response.databaseError { throw error }
            let result = try programSender.result(in: response.payload)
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
                blocked!.didFindNothing(
                    timeoutReply: responses.removeLast(), chargedSlot: destination.slot)
                pipeline.replies[queue[last].slot].isExemptFromQuotas = true
                if !retry.isEmpty { queue[last].replace(with: retry) }
            }
        }
        if isBlocked(destination.slot), let reply = responses.first {
            usage.endExemption(of: destination.slot, replyBytes: reply.count)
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
        // A blocked command is charged for its first attempt only.
        let chargedSlot = blocked?.chargedSlot.flatMap { isBlocked(destination.slot) ? $0 : nil }
        programSender.finish(
            removeFirst(), with: reply, chargedSlot: chargedSlot ?? destination.slot)
    }

    private func removeFirst() -> QueuedCommand {
        let command = queue.removeFirst()
        // A slice retains the elements that were removed from it.
        if queue.startIndex > queue.count {
            queue = Array(queue)[...]
        }
        if isBlocked(command.slot) { blocked.take()!.end() }
        divided = nil
        return command
    }

    private func failFirst(_ error: DatabaseError) {
        if returnsDeletedValues(before: { $0.error(error) }) { return }
        programSender.finish(removeFirst(), error)
    }

    /// Fails the commands in flight.
    private func fail(_ error: DatabaseError) {
        publisher?.messages.programDidFail(error.code, of: connection.userName, router.hub)
        for _ in 0..<sentCount! { failFirst(error) }
        sentCount = nil
        programSender.forgetClaim()
        pipeline.markResumable()
    }

    /// Lets the next `send` resend the commands in flight, or fails them with `error` if their deadline has passed. A
    /// blocking command whose client may be gone is ended instead. Precondition: the program had no effect.
    private func retry(_ destination: Destination, after error: DatabaseError) {
        if isAbandoned(destination.slot) {
            // With a reply for its timeout, `send` answers it.
            guard blocked!.timeoutReply != nil else { return fail(.inputEnded) }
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

    /// Retries the first queued command, whose key names a table, so that `send` runs it on that table. Pauses first if
    /// the map does not have the table yet. Fails the command if it cannot work on a table.
    private func awaitTable(_ destination: Destination) {
        guard queue.first!.acceptsTable else { return fail(ProgramSender.usesTable) }
        let delay = namesTable ? .zero : TableWaiter.pollInterval
        pipeline.schedule(after: delay, for: destination) { [unowned self] in
            retry(destination, after: .tableIsBeingCreated)
        }
    }

    // MARK: Permissions

    /// Checks the permissions of the queued commands again, after the session's account has changed. A denied command
    /// that is in flight fails only if it has to be sent again; a denied command that is blocked fails at once.
    func reauthorize() {
        for index in queue.indices
        where queue[index].lookup == nil {
            let encoded = queue[index].encoded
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

    /// Makes a blocked command such as BLPOP time out now instead of waiting for an element, and keeps later commands
    /// from blocking. Called when the client has ended its input or the router is stopping.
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

    /// Keeps this client's pending programs from being resent: instead of a retry, as after waiting for a leader or a
    /// shard move, they fail with `staleEpoch`.
    private func recallProgram() {
        router.core.recallPlanned(of: pipeline.client) { $0.part == ProgramSender.part }
    }

    /// Sends the timeout reply of the blocked command, and returns true, if an attempt has found no element and the
    /// command has timed out or may no longer block. Otherwise returns false. The blocked command must be first in the
    /// queue.
    private func endsBlocking() -> Bool {
        guard let blocked = self.blocked, let reply = blocked.timeoutReply,
            blocked.hasTimedOut || !mayBlock
        else { return false }
        pipeline.replies[blocked.slot].opened = router.now
        usage.endExemption(of: blocked.slot, replyBytes: 0)
        finishFirst(with: reply, pipeline.destination(blocked.slot, ProgramSender.part))
        return true
    }

    /// Returns true if the blocked command is registered at its leader and has not been woken, so that nothing must be
    /// sent for it. If it has been woken, ends its sleep and restarts its deadline for retries. The blocked command
    /// must be first in the queue.
    private func staysAsleep() -> Bool {
        guard blocked!.isAsleep else { return false }
        guard blocked!.wake() else { return true }
        pipeline.replies[blocked!.slot].opened = router.now
        return false
    }
}
