import KVBase
import RESP
import RedisCommands
import ShardCore

/// Runs commands again, in their original slots and order, when an inline hash turns out to have become a table.
final class CommandReplay {
    /// How often the cluster map is checked for a table that is being created.
    static let tablePollInterval = Nanoseconds.milliseconds(5)

    private let router: Router
    private let keyspace: Keyspace
    private let pipeline: Pipeline

    @exclusivity(unchecked) private var retained = InFlightHashCommands() {
        didSet { pipeline.hasPendingReplays = retained.hasRefused }
    }

    /// The reply slot of the last replayed command that must finish before any other command of the connection starts.
    @exclusivity(unchecked) private var lastAlone: UInt32?
    /// Whether the next command to replay is waiting for its table to appear in the cluster map.
    @exclusivity(unchecked) private var isAwaitingTable = false

    init(_ keyspace: Keyspace, _ pipeline: Pipeline) {
        router = pipeline.router
        (self.keyspace, self.pipeline) = (keyspace, pipeline)
    }

    var isPending: Bool { retained.hasRefused }
    var isEmpty: Bool { retained.isEmpty }

    // MARK: Retaining

    /// Opens a reply slot for a command that is one operation, and keeps a copy of the command for a possible replay.
    func open(_ command: ParsedCommand, _ id: CommandID) -> Destination {
        let slot = pipeline.openSlot(id, hasValues: id.traits.scansHash)
        pipeline.replies[slot].isRetained = true
        var encoded: Bytes = []
        encoded.reserveCapacity(command.byteCount + 32)
        command.encode(into: &encoded)
        retained.track(
            encoded, for: slot, at: router.core.map.revision, in: pipeline.replies.ring)
        return pipeline.destination(slot, 0)
    }

    func withCommand(of slot: UInt32, _ body: (ParsedCommand) throws(DatabaseError) -> Void)
        throws(DatabaseError)
    {
        var failure: DatabaseError?
        CommandReader.read(retained.command(of: slot)) { command in
            do throws(DatabaseError) { try body(command) } catch { failure = error }
        }
        if let failure { throw failure }
    }

    func retainsMore(than byteCount: Int) -> Bool {
        retained.exceeds(byteCount, in: pipeline.replies.ring)
    }

    func releaseIfAnswered() {
        if !isEmpty, pipeline.replies.ring.isEmpty { retained.removeAll() }
    }

    /// Schedules the command in reply slot `slot` to run again, because its response showed that its key now names the
    /// table `table`.
    func schedule(_ slot: UInt32, on table: TableID) {
        retained.refuse(slot, by: table)
        pipeline.markResumable()
    }

    /// Handles a command in EXEC that cannot run inside the transaction. A scan of a hash that has become a table since
    /// it was queued runs after the commit; any other such command is refused.
    func runAfterTransaction(_ command: ParsedCommand, _ id: CommandID) {
        guard id.traits.scansHash, let named = keyspace.clientTable(named: command[1])
        else { return pipeline.reply(.refusedInTransaction(id.spec)) }
        let slot = open(command, id).slot
        retained.refuse(slot, by: named.table.id)
    }

    /// Answers a scan from `runAfterTransaction` that cannot run on its table: with `error`, or if that is nil, as on a
    /// missing hash, because the table is gone.
    func finishScan(in slot: UInt32, _ error: DatabaseError?) {
        do throws(DatabaseError) {
            if let error { throw error }
            try withCommand(of: slot) { (command) throws(DatabaseError) in
                guard case .store(.scan(let parse)) = pipeline.commandID(slot).definition.body
                else {
                    preconditionFailure("internal error: the command is not a scan")
                }
                let reply = try parse(command).reply
                pipeline.complete(slot, as: .list) { reply.write([], into: &$0) }
            }
        } catch {
            pipeline.complete(slot, as: .list, error)
        }
    }

    // MARK: Ordering

    /// Whether `command` must wait: a replayed command is running alone, or `command` names a table that earlier
    /// commands in flight may have taken for an inline hash.
    func blocks(_ command: ParsedCommand) -> Bool {
        if runningAlone != nil { return true }
        lastAlone = nil
        return !isEmpty && command.count > 1
            && retained.isBehind(router.core.map.revision, in: pipeline.replies.ring)
            && keyspace.isTable(command[1])
    }

    /// Whether the command in `slot` found `table` only because an earlier DEL of this connection has yet to drop that
    /// table.
    func hasOvertakenDrop(of table: TableID, _ slot: UInt32) -> Bool {
        if let alone = runningAlone, pipeline.commandID(alone).traits.deletesKeys,
            pipeline.replies[alone].table == table
        {
            return true
        }
        guard !isEmpty, let name = router.core.map.tables[table]?.name else { return false }
        let argument = Bytes("$\(name.utf8.count)\r\n\(name)\r\n".utf8)
        return retained.contains(before: slot, in: pipeline.replies.ring) {
            slot, command in
            pipeline.commandID(slot).traits.deletesKeys
                && command.suffix(argument.count) == argument[...]
        }
    }

    /// Stops the connection from starting further commands until the running one, replayed or not, is answered.
    func runAlone() {
        guard let slot = pipeline.replayedSlot else { return pipeline.beginBarrier() }
        lastAlone = slot
        pipeline.suspendUntilAnswered()
    }

    private var runningAlone: UInt32? {
        lastAlone.flatMap { pipeline.replies.ring.isOpen($0) ? $0 : nil }
    }

    // MARK: Replaying

    /// Runs the commands that are ready to be replayed. `dispatch` runs one whose permissions have been checked.
    func runPending(_ dispatch: (ParsedCommand, CommandID) -> Void) {
        while !isAwaitingTable,
            let refused = retained.nextRefused(in: pipeline.replies.ring),
            runningAlone == nil
        {
            var isDone = false
            CommandReader.read(refused.command) { isDone = run($0, refused, dispatch) }
            guard isDone else { return }
        }
    }

    /// Replays one command on its table, or answers it if the table is gone or did not appear in time. Returns false if
    /// the command must wait, for the table or for earlier commands.
    private func run(
        _ command: ParsedCommand, _ refused: InFlightHashCommands.Refused,
        _ dispatch: (ParsedCommand, CommandID) -> Void
    ) -> Bool {
        let destination = pipeline.destination(refused.slot, 0)
        let id = pipeline.commandID(refused.slot)
        switch router.core.claimant(refused.table) {
        case .unknown:
            isAwaitingTable = true
            router.ask(about: refused.table) { [weak self] in
                self?.endWait(destination, $0)
            }
            return false
        // The write is part of a transaction, or follows a replayed DEL. Others are resent until the key is free.
        case .gone where id.spec.isWrite: pipeline.respond(destination, .tableIsBeingDropped)
        case .gone: pipeline.respond(destination, .nothing)
        case .table where !keyspace.isTable(command[1]):
            let waited = router.now - pipeline.replies[refused.slot].opened
            guard waited < router.core.tuning.requestDeadline else {
                pipeline.respond(destination, .conversionPending)
                return true
            }
            isAwaitingTable = true
            router.host.schedule(after: Self.tablePollInterval) { [weak self] in
                self?.endWait(destination, nil)
            }
            return false
        case .table:
            let runsAlone = id.spec.isBarrier || id.traits.deletesKeys
            guard !runsAlone || pipeline.replies.ring.isHead(refused.slot) else { return false }
            retained.removeFirst()
            run(command, in: refused.slot, on: refused.table, dispatch)
        }
        return true
    }

    /// Checks permissions and runs a command again, now on `table`, in its original reply slot. Preconditions: the map
    /// has the table, and a command that must run alone has the oldest slot.
    func run(
        _ command: ParsedCommand, in slot: UInt32, on table: TableID,
        _ dispatch: (ParsedCommand, CommandID) -> Void
    ) {
        let id = pipeline.commandID(slot)
        pipeline.replayedSlot = slot
        if pipeline.checkPermissions(command, id) { dispatch(command, id) }
        pipeline.replayedSlot = nil
        if id.traits.deletesKeys, pipeline.replies.ring.isOpen(slot) {
            pipeline.replies.recordDestination(table, .none, in: slot)
        }
    }

    private func endWait(_ destination: Destination, _ error: DatabaseError?) {
        isAwaitingTable = false
        if let error { pipeline.respond(destination, error) }
        pipeline.markResumable()
    }
}
