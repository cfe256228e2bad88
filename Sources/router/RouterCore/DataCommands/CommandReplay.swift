// Runs commands again, in their original slots and order, when an inline hash turns out to have become a table.

import KVBase
import RESP
import RedisCommands
import ShardCore

struct CommandReplay: SessionComponent {
    struct State {
        fileprivate var retained = InFlightHashCommands()
        fileprivate var slot: UInt32?
        /// The slot of the last replayed command that runs alone.
        fileprivate var lastAlone: UInt32?
        /// The next command waits for its table to appear in the map.
        fileprivate var isAwaitingTable = false
    }

    /// How often the map is checked for a table that is being created.
    static let tablePollInterval = Nanoseconds.milliseconds(5)

    let session: ClientSession

    /// The slot of the command that is being replayed right now.
    var slot: UInt32? { session.replayState.slot }
    var isPending: Bool { session.replayState.retained.hasRefused }
    var isEmpty: Bool { session.replayState.retained.isEmpty }

    // MARK: Retaining

    /// Opens the slot of a command that is one operation, and retains the command.
    func open(_ command: ParsedCommand, _ id: CommandID) -> Destination {
        let slot = session.openSlot(id, hasValues: id.traits.scansHash)
        replies[slot].isKept = true
        var encoded: Bytes = []
        encoded.reserveCapacity(command.byteCount + 32)
        command.encode(into: &encoded)
        session.replayState.retained.track(
            encoded, for: slot, at: router.core.map.revision, in: replies.ring)
        return Destination(session.client, slot, 0)
    }

    func withCommand(of slot: UInt32, _ body: (ParsedCommand) throws(DatabaseError) -> Void)
        throws(DatabaseError)
    {
        var failure: DatabaseError?
        CommandReader.read(session.replayState.retained.command(of: slot)) { command in
            do throws(DatabaseError) { try body(command) } catch { failure = error }
        }
        if let failure { throw failure }
    }

    func retainsMore(than byteCount: Int) -> Bool {
        session.replayState.retained.exceeds(byteCount, in: replies.ring)
    }

    func releaseIfAnswered() {
        if !isEmpty, replies.ring.isEmpty { session.replayState.retained.removeAll() }
    }

    /// The slot's command found that `table` has claimed its key.
    func schedule(_ slot: UInt32, on table: TableID) {
        session.replayState.retained.refuse(slot, by: table)
        session.markResumable()
    }

    /// For a barrier within EXEC: a scan of a hash that has become a table since it was queued.
    func runAfterTransaction(_ command: ParsedCommand, _ id: CommandID) {
        guard id.traits.scansHash, let named = clientTable(named: command[1])
        else { return session.reply(ClientSession.isRefusedWithin(id.spec)) }
        let slot = open(command, id).slot
        session.replayState.retained.refuse(slot, by: named.table.id)
    }

    // MARK: Ordering

    /// Whether a replayed command runs alone, or the command names a table that earlier ones took for an inline hash.
    func blocks(_ command: ParsedCommand) -> Bool {
        if runningAlone != nil { return true }
        session.replayState.lastAlone = nil
        return !isEmpty && command.count > 1
            && session.replayState.retained.isBehind(router.core.map.revision, in: replies.ring)
            && isTable(command[1])
    }

    /// Whether the slot's command found `table` only because an earlier DEL has yet to drop it.
    func hasOvertakenDrop(of table: TableID, _ slot: UInt32) -> Bool {
        if let alone = runningAlone, commandID(alone).traits.deletesKeys,
            replies[alone].table == table
        {
            return true
        }
        guard !isEmpty, let name = router.core.map.tables[table]?.name else { return false }
        let argument = Bytes("$\(name.utf8.count)\r\n\(name)\r\n".utf8)
        return session.replayState.retained.contains(before: slot, in: replies.ring) {
            slot, command in
            commandID(slot).traits.deletesKeys && command.suffix(argument.count) == argument[...]
        }
    }

    /// Accepts no more commands until the running one, replayed or not, is answered.
    func runAlone() {
        guard let slot else { return session.beginBarrier() }
        session.replayState.lastAlone = slot
        session.suspendUntilAnswered()
    }

    private var runningAlone: UInt32? {
        session.replayState.lastAlone.flatMap { replies.ring.isOpen($0) ? $0 : nil }
    }

    // MARK: Replaying

    func runPending() {
        while !session.replayState.isAwaitingTable,
            let refused = session.replayState.retained.nextRefused(in: replies.ring),
            runningAlone == nil
        {
            var isDone = false
            CommandReader.read(refused.command) { isDone = run($0, refused) }
            guard isDone else { return }
        }
    }

    /// False if the command must wait.
    private func run(_ command: ParsedCommand, _ refused: InFlightHashCommands.Refused) -> Bool {
        let destination = Destination(session.client, refused.slot, 0)
        let id = commandID(refused.slot)
        switch router.core.claimant(refused.table) {
        case .unknown:
            session.replayState.isAwaitingTable = true
            router.ask(about: refused.table) { [weak session] in
                session?.replay.endWait(destination, $0)
            }
            return false
        // The write is part of a transaction, or follows a replayed DEL. Others are resent until the key is free.
        case .gone where id.spec.isWrite: responses.receive(destination, .tableIsBeingDropped)
        case .gone: responses.receive(destination, .nothing)
        case .table where !isTable(command[1]):
            let waited = router.now - replies[refused.slot].opened
            guard waited < router.core.tuning.requestDeadline else {
                responses.receive(destination, .conversionPending)
                return true
            }
            session.replayState.isAwaitingTable = true
            router.host.schedule(after: Self.tablePollInterval) { [weak session] in
                session?.replay.endWait(destination, nil)
            }
            return false
        case .table:
            let runsAlone = id.spec.isBarrier || id.traits.deletesKeys
            guard !runsAlone || replies.ring.isHead(refused.slot) else { return false }
            session.replayState.retained.removeFirst()
            run(command, in: refused.slot, on: refused.table)
        }
        return true
    }

    /// Precondition: the map has the table, and a command that runs alone is the oldest.
    func run(_ command: ParsedCommand, in slot: UInt32, on table: TableID) {
        let id = commandID(slot)
        session.replayState.slot = slot
        if session.checkPermissions(command, id) { dispatcher.run(command, id) }
        session.replayState.slot = nil
        if id.traits.deletesKeys, replies.ring.isOpen(slot) {
            replies.recordDestination(table, .none, in: slot)
        }
    }

    private func endWait(_ destination: Destination, _ error: DatabaseError?) {
        session.replayState.isAwaitingTable = false
        if let error { responses.receive(destination, error) }
        session.markResumable()
    }
}
