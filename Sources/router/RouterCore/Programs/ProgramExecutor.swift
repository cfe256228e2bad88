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
    private let router: Router
    private let keyspace: Keyspace
    private let transaction: ClientTransaction
    private let pipeline: Pipeline
    private let tableWaiter: TableWaiter
    private let scripts: ScriptResolver
    private let programSender: ProgramSender
    private let evaluator: TransactionEvaluator

    @exclusivity(unchecked) private var lanes: ProgramLanes
    /// The revision of the cluster map when a command was last added to an empty queue.
    @exclusivity(unchecked) private var revision = Revision.none

    init(
        _ connection: Connection, _ keyspace: Keyspace, _ transaction: ClientTransaction,
        _ pipeline: Pipeline, _ usage: UsageRecorder,
        _ tableWaiter: TableWaiter, _ replay: CommandReplay, _ scripts: ScriptResolver,
        _ programSender: ProgramSender, _ evaluator: TransactionEvaluator
    ) {
        router = pipeline.router
        (self.keyspace, self.pipeline, self.tableWaiter) = (keyspace, pipeline, tableWaiter)
        self.transaction = transaction
        (self.scripts, self.programSender, self.evaluator) = (scripts, programSender, evaluator)
        lanes = ProgramLanes(
            main: ProgramLane(connection, keyspace, pipeline, usage, replay, programSender))
    }

    var isEmpty: Bool { lanes.isEmpty }

    func isWaiting(for destination: Destination) -> Bool {
        destination.part == ProgramSender.part && lane(of: destination.slot).hasProgramInFlight
    }

    /// Returns the lane that has the command with the reply slot `slot`. The slot stores the command's
    /// `ProgramLanes.Request.key` in `tally`.
    private func lane(of slot: UInt32) -> ProgramLane {
        lanes.others.isEmpty ? lanes.main : lanes.lane(of: pipeline.replies[slot].tally)
    }

    /// The programs in flight that can have messages to publish, by the slot to which their responses go.
    var publishers: [UInt32: CommitMessages] {
        ([lanes.main] + lanes.others).reduce(into: [:]) { found, lane in
            if let (slot, messages) = lane.publisher { found[slot] = messages }
        }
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
        guard let database = router.core.map.table(of: keyspace.database) else {
            guard isEmpty || evaluator.isPlanning else {
                return pipeline.postpone(command, .waitingForEarlier)
            }
            return try respondWithoutDatabase(command, id)
        }
        invariant(transaction.isPlanning == evaluator.isPlanning)
        var timeout: Nanoseconds?
        if case .command(let parse?) = id.program { timeout = try parse(command) }
        var queued = QueuedCommand(command, id)
        let lane = laneRequest(for: queued, in: database, canBlock: timeout != nil)
        guard evaluator.isPlanning || lanes.admits(lane) else {
            return pipeline.postpone(command, .waitingForEarlier)
        }
        let isPrepared = try scripts.prepare(&queued, command, id) {
            append($0, to: ProgramLanes.Request(layout: lane.layout), timeout: nil)
        }
        guard isPrepared else { return }
        // The messages of a connection arrive in order, and after its earlier writes.
        if !evaluator.isPlanning, lanes.mayOvertake(lane), queued.mayPublish {
            return pipeline.postpone(command, .waitingForEarlier)
        }
        guard
            queued.byteCount <= Limits.programBytesMax
                || timeout == nil || evaluator.isPlanning
        else {
            throw ProgramSender.tooLarge
        }
        queued.slot = pipeline.openSlot(id, hasValues: true)
        if evaluator.isPlanning { return evaluator.append(queued, command, id) }
        append(queued, to: lane, timeout: timeout)
    }

    private func laneRequest(
        for command: QueuedCommand, in database: ClusterMap.NamedTable, canBlock: Bool
    ) -> ProgramLanes.Request {
        let partitioning = database.table.partitioning
        if partitioning.usesSlots {
            return ProgramLanes.Request(
                layout: .virtualRanges(partitioning),
                key: command.key.map { UInt32($0.withUnsafeBytes(partitioning.virtualRange)) },
                isExclusive: canBlock)
        }
        guard database.index.count > 1 else { return ProgramLanes.Request(layout: .single) }
        // After a merge, a script or a command on several keys could reach the keys of another lane.
        return ProgramLanes.Request(
            layout: .shards(router.core.map.revision),
            key: command.key?.withUnsafeBytes { database.locate(key: $0).shard.rawValue },
            isExclusive: canBlock || command.needsRules || command.additionalKeyCount > 0)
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
                for isCached in scripts.cachedScripts(among: command) {
                    writer.integer(isCached ? 1 : 0)
                }
            }
        }
        guard let definition = LeaderCommands.findIncludingRecords(command),
            !definition.spec.isWrite,
            try definition.timeout?(command) == nil
        else { return tableWaiter.awaitKeyspace(command) }
        guard pipeline.isMapConfirmed else { return tableWaiter.confirmMap(command) }
        let local = Evaluation(store: MemoryRecordStore(), version: pipeline.version)
        try definition.run(command, local)
        pipeline.reply { writer in
            local.reply.bytes.withUnsafeBytes { writer.append(encoded: $0) }
        }
    }

    /// Adds a command to its lane, and marks the connection as having work to send. `timeout` is set if the command can
    /// block.
    private func append(
        _ queued: QueuedCommand, to lane: ProgramLanes.Request, timeout: Nanoseconds?
    ) {
        if isEmpty { revision = router.core.map.revision }
        if let key = lane.key { pipeline.replies[queued.slot].tally = key }
        lanes.assign(lane).append(queued, timeout: timeout)
        pipeline.markResumable()
    }

    // MARK: Events

    /// Sends the next program of each lane, once the commands before the first queued one are answered. `dispatch`
    /// runs a command whose key has become a table.
    func send(_ dispatch: (ParsedCommand, CommandID) -> Void) {
        let main = lanes.main
        lanes.startIfOldest()
        main.send(dispatch)
        pipeline.hasPendingPrograms = main.waitsForEarlier
        guard lanes.areConcurrent else { return }
        for lane in lanes.others {
            lane.send(dispatch)
            if lane.waitsForEarlier { pipeline.hasPendingPrograms = true }
        }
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
