import CollectionCore
import KVBase
import LeaderCommands
import RESP
import RedisCommands
import ShardCore

/// Accepts a connection's commands that a leader evaluates: commands on collections and hashes, and scripts. Queues
/// each in a `ProgramLane`, or within EXEC hands it to `TransactionEvaluator`.
///
/// While commands are queued, the only other commands that the connection runs are commands on tables. That keeps the
/// commands on each key in order through any retry.
final class ProgramExecutor {
    static let needsFormatVersion6 = DatabaseError(
        .refused,
        "lists, sets, sorted sets, streams and scripts require cluster format version 6: see"
            + " kvctl upgrade status")

    private let router: Router
    private let keyspace: Keyspace
    private let pipeline: Pipeline
    private let tableWaiter: TableWaiter
    private let scripts: ScriptResolver
    private let programSender: ProgramSender
    private let evaluator: TransactionEvaluator

    @exclusivity(unchecked) private var lanes: ProgramLanes
    /// The revision of the cluster map when a command was last added to an empty queue.
    @exclusivity(unchecked) private var revision = Revision.none
    /// The total size in bytes of the commands that were queued since all lanes were last empty, including answered
    /// commands.
    @exclusivity(unchecked) private var queuedBytes = 0

    init(
        _ connection: Connection, _ keyspace: Keyspace, _ pipeline: Pipeline,
        _ usage: UsageRecorder, _ tableWaiter: TableWaiter, _ replay: CommandReplay,
        _ scripts: ScriptResolver, _ programSender: ProgramSender, _ evaluator: TransactionEvaluator
    ) {
        router = pipeline.router
        (self.keyspace, self.pipeline, self.tableWaiter) = (keyspace, pipeline, tableWaiter)
        (self.scripts, self.programSender, self.evaluator) = (scripts, programSender, evaluator)
        lanes = ProgramLanes(
            main: ProgramLane(connection, keyspace, pipeline, usage, replay, programSender))
    }

    var isEmpty: Bool { lanes.isEmpty }

    func isWaiting(for destination: Destination) -> Bool {
        destination.part == ProgramSender.part && lane(of: destination.slot).hasProgramInFlight
    }

    /// Returns the lane that has the command with the reply slot `slot`. In a sharded database, it is found by the
    /// virtual range of the command's key, which the slot stores in `tally`.
    private func lane(of slot: UInt32) -> ProgramLane {
        lanes.others.isEmpty
            ? lanes.main : lanes.lane(of: UInt16(truncatingIfNeeded: pipeline.replies[slot].tally))
    }

    /// Returns whether the last queued command is a `KV.` command on `key`. If so, the key has just been found to be a
    /// paged hash.
    func endsWithRecords(of key: UnsafeRawBufferPointer) -> Bool {
        guard let last = lanes.main.last, last.lookup == nil else { return false }
        return pipeline.commandID(last.slot).traits.target == .records
            && last.key?.elementsEqual(key) == true
    }

    var hasBlocked: Bool { lanes.main.blocked != nil }

    var isWaitingForWrite: Bool { lanes.main.blocked?.timeoutReply != nil }

    func isBlocked(_ slot: UInt32) -> Bool { lanes.main.isBlocked(slot) }

    /// Discards the queued commands. Call this when the connection drops all its reply slots.
    func reset() {
        lanes.main.reset()
        lanes.removeOthers()
        (revision, pipeline.hasPendingPrograms) = (.none, false)
    }

    // MARK: Choosing commands

    /// Returns whether `command` must wait until all queued commands are answered. `isEvaluated` tells whether a
    /// command runs as a program, and so can join the queue instead.
    func blocks(_ command: ParsedCommand, isEvaluated: (CommandID) -> Bool) -> Bool {
        guard !isEmpty else { return false }
        guard !hasBlocked, let id = CommandTable.find(command),
            id.definition.spec.accepts(command.count)
        else { return true }
        return !isEvaluated(id) && !passes(command, id)
    }

    /// Returns whether the command may run without waiting for the queued commands. It may if it works on a table's
    /// records, need not run alone, and the map has not changed since the queue was empty, so that no queued command
    /// can name that table.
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
        guard let partitioning = router.core.map.table(of: keyspace.database)?.table.partitioning
        else {
            guard isEmpty || evaluator.isPlanning else {
                return pipeline.postpone(command, .waitingForEarlier)
            }
            return try respondWithoutDatabase(command, id)
        }
        if id.traits.createsHash, !admitsHashWrite(command) { return }
        var timeout: Nanoseconds?
        if case .command(let parse?) = id.program { timeout = try parse(command) }
        var queued = QueuedCommand(command, id)
        let range =
            partitioning.usesSlots ? queued.key?.withUnsafeBytes(partitioning.virtualRange) : nil
        guard
            evaluator.isPlanning
                || lanes.admits(range: range, canBlock: timeout != nil, in: partitioning)
        else { return pipeline.postpone(command, .waitingForEarlier) }
        let isPrepared = try scripts.prepare(&queued, command, id) {
            append($0, range: nil, in: partitioning, timeout: nil)
        }
        guard isPrepared else { return }
        // The messages of a connection arrive in order, and after its earlier writes.
        if !evaluator.isPlanning, lanes.mayOvertake(range: range), mayPublish(queued, command) {
            return pipeline.postpone(command, .waitingForEarlier)
        }
        guard
            queued.byteCount <= Limits.programBytesMax
                || programSender.allowsPieces && (timeout == nil || evaluator.isPlanning)
                || !evaluator.isPlanning && lanes.main.mayDivide(id)
        else {
            throw ProgramSender.tooLarge
        }
        queued.slot = pipeline.openSlot(id, hasValues: true)
        if evaluator.isPlanning {
            return evaluator.append(queued, naming: keyspace.tableNames(in: command, id))
        }
        append(queued, range: range, in: partitioning, timeout: timeout)
    }

    /// Whether the command is a script whose source or arguments name PUBLISH or SPUBLISH.
    private func mayPublish(_ queued: QueuedCommand, _ command: ParsedCommand) -> Bool {
        guard let digest = queued.scriptDigest else { return false }
        guard let source = router.scriptCache.source(of: digest, for: pipeline.connection.user)
        else { return true }
        let name = Bytes("publish".utf8)
        return source.indices.dropLast(name.count - 1).contains { start in
            // The bit turns ASCII letters into lower case.
            name.indices.allSatisfy { source[start + $0] | 0x20 == name[$0] }
        }
            || (2..<command.count).contains {
                command.argument($0, is: "PUBLISH") || command.argument($0, is: "SPUBLISH")
            }
    }

    /// Returns true if a write to a hash may be queued now. Where large hashes are converted to tables, a write that
    /// could overflow the hash's record must first wait for earlier commands or for the conversion; it is then
    /// deferred, and the result is false.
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

    /// Adds a command to its lane, and marks the connection as having work to send. `range` is the virtual range of the
    /// command's key in a sharded database; `timeout` is set if the command can block.
    private func append(
        _ queued: QueuedCommand, range: UInt16?, in partitioning: Partitioning,
        timeout: Nanoseconds?
    ) {
        if isEmpty { (revision, queuedBytes) = (router.core.map.revision, 0) }
        queuedBytes += queued.byteCount
        if let range { pipeline.replies[queued.slot].tally = UInt32(range) }
        lanes.assign(range: range, in: partitioning).append(queued, timeout: timeout)
        pipeline.markResumable()
    }

    // MARK: Events

    /// Sends the next program of each lane, once the commands before the first queued one are answered. `dispatch`
    /// runs a command whose key has become a table.
    func send(_ dispatch: (ParsedCommand, CommandID) -> Void) {
        let main = lanes.main
        // A sharded database has no tables, so from here on every unanswered command is in a lane.
        if lanes.isSharded, !main.waitsForEarlier { main.mayOvertake = true }
        main.send(dispatch)
        pipeline.hasPendingPrograms = main.waitsForEarlier
        guard main.mayOvertake else { return }
        for lane in lanes.others { lane.send(dispatch) }
        lanes.removeEmpty()
    }

    func receive(_ destination: Destination, _ response: OperationResponse) {
        lane(of: destination.slot).receive(destination, response)
    }

    /// Checks the permissions of the queued commands again, after the session's account has changed.
    func reauthorize() {
        lanes.main.reauthorize()
        for lane in lanes.others { lane.reauthorize() }
    }

    /// Makes a blocked command such as BLPOP time out now instead of waiting for an element. Called when the client has
    /// ended its input or the router is stopping.
    func stopBlocking() { lanes.main.stopBlocking() }
}
