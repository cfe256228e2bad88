import KVBase
import RESP
import RedisCommands

/// Receives the response to an operation, whether a node or the router itself has produced it.
protocol ResponseReceiver: AnyObject {
    func receive(_ destination: Destination, _ response: OperationResponse)
    func receive(_ destination: Destination, _ error: DatabaseError)
}

/// The only calls that lead from a `Pipeline` up to the executors that use it. Ordinary reads and writes make none.
protocol PipelineDelegate: ResponseReceiver {
    /// Tells the executors to forget their reply slots, because the command that runs alone, such as EXEC, is about to
    /// be aborted or restarted.
    func pipelineWillDropSlots()
    func pipelineDidFinishScan()
    /// Tells the executors that the connection accepts no more input, so blocking commands such as BLPOP must time out
    /// now.
    func pipelineWillClose()
}

/// The commands of one connection that are in flight: their reply slots, and whether the next command may start.
///
/// A data command opens a slot and submits operations, whose responses arrive in any order. Commands on whole tables
/// are barriers: they run alone. A command that cannot start yet is deferred, and runs again from its bytes.
final class Pipeline {
    typealias Mode = SessionLifecycle.Mode

    let router: Router
    let connection: Connection
    let client: UInt32
    let replies = ReplyQueue()
    let recorder: CallRecorder
    /// The receiver of responses and events. It is not `weak`, which would slow down all of its reference counting.
    unowned var delegate: (any PipelineDelegate)?
    private let transaction: ClientTransaction

    // These never call out, so accesses cannot overlap.
    @exclusivity(unchecked) private var lifecycle: SessionLifecycle
    @exclusivity(unchecked) private var flow = FlowControl()
    @exclusivity(unchecked) var deferred = DeferredCommand()
    @exclusivity(unchecked) var deadline: PipelineDeadline

    // Executors keep these current, so that the pipeline need not know them.
    /// The slot of the command that is being replayed right now. Its reply goes there instead of to a new slot.
    @exclusivity(unchecked) var replayedSlot: UInt32?
    @exclusivity(unchecked) var scanSlot: UInt32?
    /// Whether the oldest command's reply is only partly written, and continues in the next turn.
    @exclusivity(unchecked) var hasPartialReply = false
    /// Whether programs have a reply slot, and wait for the end of the turn to be sent.
    @exclusivity(unchecked) var hasPendingPrograms = false
    /// The size of the values that have arrived for replies that are not yet complete.
    @exclusivity(unchecked) var collectedBytes = 0
    /// The size of the records that a scan holds for its reply.
    @exclusivity(unchecked) var scannedBytes = 0
    /// The size of the replies that were fetched in pieces and are being written. `RouterMemory` has admitted them.
    @exclusivity(unchecked) var fetchedBytes = 0

    init(_ connection: Connection, _ transaction: ClientTransaction) {
        (router, client) = (connection.router, connection.client)
        (self.connection, self.transaction) = (connection, transaction)
        recorder = CallRecorder(connection, transaction)
        lifecycle = SessionLifecycle(now: connection.router.now)
        deadline = PipelineDeadline(now: connection.router.now)
    }

    var mode: Mode { lifecycle.mode }
    var isClosed: Bool { lifecycle.isClosed }
    /// Whether the connection has closed, or is about to without sending anything more.
    var isDisconnected: Bool { lifecycle.isClosed || lifecycle.isDisconnected }
    var version: RESPVersion { replies.version }
    var isMapConfirmed: Bool { deferred.isMapConfirmed }

    /// Whether no more input is read: the client has closed the connection or only its sending side, which look the
    /// same, or the router is stopping.
    var hasInputEnded: Bool { lifecycle.isDraining }

    var wantsInput: Bool { lifecycle.wantsInput }

    /// A description of an invariant that is violated at the end of a turn, or nil.
    var violatedInvariant: String? {
        if transaction.isPlanning || replayedSlot != nil { return "a command outlasted its turn" }
        if mode == .waitingForTable, deferred.isEmpty { return "no command waits for the table" }
        if mode == .waitingForEarlier || mode == .working, replies.ring.isEmpty {
            return "the session waits, but no command is in flight"
        }
        return replies.violatedInvariant
    }

    // MARK: Admitting commands

    func beginCommand(byteCount: Int) { flow.beginCommand(byteCount: byteCount) }

    /// Ends the dispatch of a command, and pauses the session if too much is in flight. Returns whether the next
    /// command may run.
    func endCommand() -> Bool {
        if replies.delivery == .skipping { endSkip() }
        if mode == .open, FlowControl.isFull(replies) { lifecycle.enter(.congested) }
        return mode == .open
    }

    /// Whether the client has left so many replies unread that `refusesUnread` must check each command.
    var isRefusing: Bool { flow.isRefusing }

    /// Refuses the command with an error, and returns true, if the client still has too many unread replies. A
    /// transaction is refused only at EXEC, since its commands must not run without MULTI. Outside a transaction,
    /// SELECT and RESET are never refused, since later commands would run in the wrong database.
    func refusesUnread(_ command: ParsedCommand) -> Bool {
        let isExempt =
            transaction.isOpen
            ? !command.argument(0, is: "EXEC")
            : command.argument(0, is: "MULTI") || command.argument(0, is: "SELECT")
                || command.argument(0, is: "RESET")
        guard !isExempt, flow.keepsRefusing(unread: connection.transport.pendingWriteBytes) else {
            return false
        }
        recorder.begin(CommandTable.find(command))
        reject(FlowControl.tooManyUnread)
        return true
    }

    // MARK: Slots

    /// Opens and returns the reply slot of a command that has `parts` operations. A replayed command reuses its slot.
    func openSlot(_ id: CommandID, parts: Int = 1, hasValues: Bool = false) -> UInt32 {
        if let reopened = replayedSlot {
            replies.reopen(reopened, parts: parts)
            return reopened
        }
        let hasValues = hasValues || id.traits.returnsValues
        return replies.open(
            kind: id.rawValue, parts: parts, weight: flow.weight(values: hasValues ? parts : 0),
            now: deferred.waitingSince ?? router.now)
    }

    func destination(_ slot: UInt32, _ part: UInt32) -> Destination {
        Destination(client: client, slot: slot, part: part)
    }

    func commandID(_ slot: UInt32) -> CommandID { CommandID(rawValue: replies[slot].kind) }

    /// Returns whether the destination's reply slot still exists. Always false once the connection has closed, since
    /// another session may then have the same client number.
    func isWaiting(for destination: Destination) -> Bool {
        !isClosed && replies.contains(destination.slot)
    }

    /// Runs `body` after the delay, unless the destination's slot is gone by then.
    func schedule(
        after delay: Nanoseconds, for destination: Destination, _ body: @escaping () -> Void
    ) {
        router.host.schedule(after: delay) { [weak self] in
            guard let self, isWaiting(for: destination) else { return }
            router.tick()
            body()
        }
    }

    /// Delivers a response that the router has produced itself, instead of a node. The delegate receives it before this
    /// call returns.
    func respond(_ destination: Destination, _ response: OperationResponse) {
        delegate?.receive(destination, response)
    }

    func respond(_ destination: Destination, _ error: DatabaseError) {
        delegate?.receive(destination, error)
    }

    /// Drops all reply slots and their unsent replies, to abort or restart the command that runs alone, such as EXEC.
    func dropSlots() {
        delegate?.pipelineWillDropSlots()
        replies.removeSlots()
        transaction.cancelPlan()
        recorder.reset()
    }

    /// Counts the reads, writes and transactions in flight for longer than `time`. Scans, table commands and the slots
    /// that `isBlocked` selects are left out, since they may rightly take long.
    func requestsWaiting(over time: Nanoseconds, except isBlocked: (UInt32) -> Bool) -> UInt64 {
        var count: UInt64 = 0
        for offset in 0..<UInt32(replies.ring.count) {
            let serial = replies.ring.head &+ offset
            guard router.now - replies[serial].opened > time else { break }
            guard replies.ring.isOpen(serial), !isBlocked(serial) else { continue }
            let traits = commandID(serial).traits
            switch traits.operationClass {
            case .get, .put, .delete: count += 1
            case .other: count += traits.handler == .transaction ? 1 : 0
            case .list, .table: break
            }
        }
        return count
    }

    // MARK: Replies

    /// Records a finished command's result and latency in the statistics, and in the slow log if it was slow.
    func count(
        _ operation: OperationClass, _ error: ErrorCode?, slot: UInt32,
        about subject: SlowLog.Subject? = nil
    ) {
        let result = error.map { CommandResult($0) } ?? .ok
        lifecycle.didServe()
        if error == nil { deadline.commandDidSucceed() }
        router.statistics.count(operation, result)
        if router.observe(operation, since: replies[slot].opened) {
            recorder.recordSlow(
                operation, result, replies[slot], at: destination(slot, 0), about: subject)
        }
    }

    /// Finishes a command by writing its reply with `body`. The reply is sent after the replies of all earlier slots.
    func finish(_ slot: UInt32, _ body: (inout RESPWriter) -> Void) {
        let (id, opened) = (commandID(slot), replies[slot].opened)
        var error: String?
        let isReady = replies.finish(slot) { error = $0.errorWord(writtenBy: body) }
        if let error { recorder.didWriteError(error) }
        recorder.didFinish(id, opened: opened, isError: error != nil)
        guard isReady else { return }
        scheduleFlush()
        if mode != .open || hasPendingPrograms { maybeResume() }
    }

    /// Counts a command that has ended, and replies with `error`, or else with what `success` writes.
    @inline(__always)
    func complete(
        _ slot: UInt32, as operation: OperationClass, _ error: DatabaseError? = nil,
        about subject: SlowLog.Subject? = nil, _ success: (inout RESPWriter) -> Void = { $0.ok() }
    ) {
        count(operation, error?.code, slot: slot, about: subject)
        finish(slot) { writer in
            if let error { writer.error(error) } else { success(&writer) }
        }
    }

    /// Counts and finishes a command whose reply a leader has encoded.
    func finish(_ slot: UInt32, with reply: Bytes, about subject: SlowLog.Subject) {
        let isError = reply.first == UInt8(ascii: "-")
        count(
            commandID(slot).traits.operationClass, isError ? .invalidRequest : nil, slot: slot,
            about: subject)
        if reply.count > Limits.programBytesMax, !isError, replies.ring.isHead(slot),
            replies.delivery == .on
        {
            // The transport takes the reply over, since a copy would hold up the event loop.
            for bytes in [replies.takeReady(), reply] {
                router.statistics.sentBytes += UInt64(bytes.count)
                connection.profile.sentBytes += UInt64(bytes.count)
                send(bytes)
            }
            return finish(slot) { _ in }
        }
        finish(slot) { writer in
            reply.withUnsafeBytes { writer.append(encoded: $0) }
        }
    }

    /// Writes part of the oldest slot's reply, or a whole reply if no slot is open, to be sent in this turn. `finish`
    /// writes the last part of a slot's reply.
    func writePart(_ body: (inout RESPWriter) -> Void) {
        replies.write(body)
        scheduleFlush()
    }

    /// Answers the running command without asking a node.
    func reply(_ body: (inout RESPWriter) -> Void) {
        if let reopened = replayedSlot {
            finish(reopened, body)
        } else if replies.ring.isEmpty {
            var error: String?
            writePart { error = $0.errorWord(writtenBy: body) }
            if let error { recorder.didWriteError(error) }
            recorder.didReply(isError: error != nil)
        } else {
            finish(replies.open(kind: CommandID.other.rawValue, now: router.now), body)
        }
    }

    func reply(_ error: DatabaseError) {
        router.statistics.count(.other, CommandResult(error.code))
        reply { $0.error(error) }
    }

    /// Replies with `error` to a command that has had no effect, and discards the open transaction, if any. Within a
    /// transaction the command must be EXEC.
    func reject(_ error: DatabaseError) {
        if transaction.isOpen { transaction.reset() }
        reply(error)
    }

    /// Discards the transaction, and answers EXEC with `error`. If `error` is nil, the reply is the null array, which
    /// means that a watched key has changed, or that the condition of a write has failed.
    func abortTransaction(_ error: DatabaseError?) {
        count(.other, error?.code ?? .conditionFailed, slot: replies.ring.head)
        if error == nil { router.errorStatistics.recordWatchConflict() }
        dropSlots()
        transaction.reset()
        reply { writer in
            if let error { writer.error(error) } else { writer.nullArray() }
        }
        maybeResume()
    }

    func setReplies(_ wanted: ReplyQueue.Delivery) {
        invariant(replies.ring.isEmpty, "the setting must not affect earlier commands")
        send(replies.setDelivery(wanted))
    }

    /// Turns replies on again after CLIENT REPLY SKIP, or makes the next command wait until the skipped one is
    /// answered.
    func endSkip() {
        guard mode == .open else { return }
        if replies.ring.isEmpty { setReplies(.on) } else { waitForEarlier() }
    }

    private func scheduleFlush() {
        // After closing, another session may have the client number.
        if lifecycle.scheduleFlush(), !isClosed { router.clients.scheduleFlush(client) }
    }

    /// Clears the scheduled flush; call it before `flush`. Returns whether a data command was answered since the last
    /// flush.
    func beginFlush() -> Bool { lifecycle.beginFlush(isPartial: hasPartialReply, now: router.now) }

    /// Sends the turn's replies. Returns false if the connection closes with them.
    func flush() -> Bool {
        if mode != .working { fetchedBytes = 0 }
        let bytes = replies.takeReady()
        router.statistics.sentBytes += UInt64(bytes.count)
        connection.profile.sentBytes += UInt64(bytes.count)
        if mode == .closing, replies.ring.isEmpty {
            connection.transport.close(after: bytes)
            return false
        }
        send(consume bytes)
        return true
    }

    /// Writes replies to the client. It consumes `bytes`, so that the transport can return their memory for reuse.
    private func send(_ bytes: consuming Bytes) {
        guard !bytes.isEmpty else { return }
        let byteCount = bytes.count
        replies.reuse(connection.transport.write(bytes))
        let unread = connection.transport.pendingWriteBytes
        flow.didWrite(unread: unread)
        router.memory.didGrow(by: min(byteCount, unread))
    }

    // MARK: Waiting

    /// Stores the command to run it again, and enters the waiting `mode`. No later command runs before it. While EXEC
    /// is being planned, this cancels the plan, and the whole EXEC runs again.
    func postpone(_ command: ParsedCommand, _ mode: Mode) {
        invariant(mode == .waitingForEarlier || mode == .waitingForTable || mode == .working)
        lifecycle.enter(mode)
        if mode == .waitingForTable { deferred.beginWait(now: router.now) }
        // EXEC is deferred already, and starts over.
        if transaction.isPlanning { dropSlots() } else { deferred.store(command) }
    }

    /// Makes the running command a barrier: no later command starts until it is answered.
    func beginBarrier() { lifecycle.enter(.working) }

    /// Makes the next command wait until the running command and all earlier ones are answered.
    func waitForEarlier() { lifecycle.enter(.waitingForEarlier) }

    /// Stops reading, and makes the next command wait until all commands in flight are answered. Does nothing unless
    /// the session is open or congested. Used for a replayed command, which may run while the session is in any mode.
    func suspendUntilAnswered() {
        guard mode == .open || mode == .congested else { return }
        waitForEarlier()
        connection.transport.pauseReading()
    }

    /// Ends the wait. The deferred command runs at the end of the turn.
    func proceed() {
        lifecycle.enter(.open)
        markResumable()
    }

    /// Restarts the command that runs alone, such as EXEC, because the keys or the map that it relied on have changed.
    /// Fails it instead if its deadline has passed.
    func startOver() {
        dropSlots()
        guard admitsRetry() else { return giveUp(.keepsChanging) }
        proceed()
    }

    /// Restarts the command that runs alone, this time as a program that the leader evaluates.
    func restartAsProgram() {
        dropSlots()
        deferred.requireEvaluation()
        proceed()
    }

    /// Fails the deferred command.
    func giveUp(_ error: DatabaseError) {
        deferred.discard()
        deferred.resetAttempts()
        reject(error)
        proceed()
    }

    func markResumable() { if lifecycle.scheduleResume() { router.clients.scheduleResume(client) } }

    /// Schedules the session to resume if its wait is over. Call when slots have finished.
    func maybeResume() {
        if hasPendingPrograms { markResumable() }
        switch mode {
        case .waitingForEarlier where replies.ring.isEmpty: markResumable()
        case .congested where FlowControl.hasSpace(replies): markResumable()
        case .working where replies.ring.isEmpty:
            endScan()
            deferred.discard()
            proceed()
        case .closing: closeIfFlushed()
        default: break
        }
    }

    /// Call when a scheduled resumption starts. Returns false if the connection is closed, so that no command may run.
    func beginResume() -> Bool { lifecycle.beginResume() }

    /// Returns the session to the `open` mode if its wait for replies or free slots is over. Returns whether commands
    /// may run.
    func endWait() -> Bool {
        switch mode {
        // A replayed scan leaves its state behind.
        case .waitingForEarlier where replies.ring.isEmpty: endScan()
        case .congested where FlowControl.hasSpace(replies):
            guard !hasTooManyUnread else {
                watchReader()
                return false
            }
        case .open: break
        default: return false
        }
        lifecycle.enter(.open)
        return true
    }

    private func endScan() { if scanSlot != nil { delegate?.pipelineDidFinishScan() } }

    // MARK: Timeouts

    /// Returns a timeout error if the request deadline has passed since both `outage` and the arrival of the buffered
    /// commands; otherwise nil. `outage` is when a server that the command needs became unreachable, or nil if it is
    /// reachable.
    func timeoutError(since outage: Instant?) -> DatabaseError? {
        guard let outage,
            deadline.hasPassed(router.core.tuning.requestDeadline, since: outage, now: router.now)
        else { return nil }
        return DatabaseError(
            .deadlineExceeded,
            "the command timed out while queued behind others on its connection; nothing was applied"
        )
    }

    /// Whether time is left to restart a command, or to poll for its table.
    func admitsRetry() -> Bool {
        deadline.admitsRetry(within: router.core.tuning.requestDeadline, now: router.now)
    }

    /// The timeout error for a command that would ask a controller; nil while time is left.
    var controllerTimeoutError: DatabaseError? {
        timeoutError(
            since: deadline.hasControllerTimedOut
                ? deadline.arrivedAt : router.host.controllersSilentSince)
    }

    /// Returns the client's error for a failed request to a controller.
    func failure(ofRequest error: DatabaseError) -> DatabaseError {
        if [.unknownOutcome, .deadlineExceeded].contains(error.code) {
            deadline.controllerDidTimeOut()
        }
        // A controller refuses a request while an operation works on the table, and accepts it later.
        return error.code == .refused ? DatabaseError(.overloaded, error.message) : error
    }

    /// Returns the client's error for a failed table creation. `tableNotFound` becomes retryable, since it means that
    /// the table was dropped right after its creation.
    func failure(ofCreation error: DatabaseError) -> DatabaseError {
        error.code == .tableNotFound
            ? DatabaseError(.overloaded, error.message) : failure(ofRequest: error)
    }

    // MARK: Backpressure

    private var hasTooManyUnread: Bool {
        flow.mustPause(
            unread: connection.transport.pendingWriteBytes,
            exceedsShare: router.memory.exceedsShare(connection.user))
    }

    /// Whether enough replies may be unread for `pauseForReader` to pause. This check avoids asking the transport.
    var mayPause: Bool { flow.mayPause }

    /// Stops running commands if the client has too many unread replies. Returns true if it paused the session, and the
    /// caller must then stop reading.
    func pauseForReader() -> Bool {
        guard mode == .open, hasTooManyUnread else { return false }
        lifecycle.enter(.congested)
        watchReader()
        return true
    }

    private func watchReader() {
        guard flow.beginWatch(writtenBytes: connection.transport.writtenBytes, now: router.host.now)
        else {
            return
        }
        router.host.schedule(after: FlowControl.readerTimeout) { [weak self] in
            guard let self, !isClosed else { return }
            flow.endWatch(
                isPaused: mode == .congested && hasTooManyUnread,
                writtenBytes: connection.transport.writtenBytes, now: router.host.now)
            markResumable()
        }
    }

    /// Records the size of a value from a node for flow control. Returns false if buffering the value would exceed the
    /// connection's limit on buffered and unread reply bytes, or the router's memory budget.
    func admitsValue(of byteCount: Int) -> Bool {
        flow.admitValue(
            of: byteCount, buffered: replies.readyBytes + replies.stashedBytes + collectedBytes,
            unread: connection.transport.pendingWriteBytes)
            && (fetchedBytes > 0 || router.memory.admit(byteCount, for: connection.user))
    }

    /// The memory of the replies that the network has not accepted yet, complete or not.
    var replyBytes: Int {
        connection.transport.pendingWriteBytes + replies.readyBytes + replies.stashedBytes
            + collectedBytes + scannedBytes + fetchedBytes
    }

    /// The size of the last command while commands are in flight. The others are small, or reading would have paused.
    var lastCommandBytes: Int { replies.ring.isEmpty ? 0 : flow.commandBytes }

    // MARK: Closing

    /// Stops reading, and closes the connection once every fully received command is answered. Call at the end of the
    /// input.
    func drain() {
        if !lifecycle.isDraining {
            lifecycle.drain()
            connection.transport.pauseReading()
            delegate?.pipelineWillClose()
        }
        closeIfAnswered()
    }

    /// Runs no more commands. The caller must write a reply, whose flush closes the connection.
    func closeAfterReplies() {
        lifecycle.enter(.closing)
        delegate?.pipelineWillClose()
    }

    /// Closes with `error` as the last reply, after a protocol error or an invalid certificate.
    func fail(_ error: DatabaseError) {
        recorder.begin(nil)
        reply { $0.error(error) }
        closeAfterReplies()
    }

    /// Closes the connection at once. Buffered commands are not executed.
    func disconnect() {
        lifecycle.disconnect()
        connection.setLoginPending(false)
        connection.transport.close()
    }

    func didClose() { lifecycle.didClose() }

    /// Closes the connection if it has been idle for `Router.idleCloseDelay`. Call only while no input is buffered.
    func closeIfIdle() {
        if lifecycle.idleTime(now: router.now) >= Router.idleCloseDelay { closeIfAnswered() }
    }

    var isAnswered: Bool { mode == .open && replies.ring.isEmpty && deferred.isEmpty }

    func closeIfAnswered() {
        guard isAnswered, !lifecycle.isFlushScheduled else { return }
        lifecycle.enter(.closing)
        closeIfFlushed()
    }

    private func closeIfFlushed() {
        guard replies.ring.isEmpty, !lifecycle.isFlushScheduled else { return }
        invariant(isClosed || replies.readyBytes == 0)
        connection.transport.close(after: [])
    }
}

extension RESPWriter {
    /// Runs `body`, and returns the first word of the error that it wrote; nil if it wrote another reply.
    @inline(__always)
    fileprivate mutating func errorWord(writtenBy body: (inout RESPWriter) -> Void) -> String? {
        let start = count
        body(&self)
        guard count > start, bytes[start] == UInt8(ascii: "-") else { return nil }
        return ErrorStatistics.word(of: bytes[(start + 1)...])
    }
}
