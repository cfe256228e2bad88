// One client connection: bytes in, replies out in the order of the commands.

import KVBase
import RESP
import RedisCommands
import ShardCore

/// Coordinates the parts of a connection, each of which owns its state.
///
/// A data command opens a slot in `replies` and submits operations, whose responses arrive in any order. Commands on
/// whole tables are barriers: they run alone.
public final class ClientSession {
    typealias Mode = SessionLifecycle.Mode

    /// The cycle ends when the session closes. An `unowned` reference would be counted at each use.
    let router: Router
    let transport: any ClientTransport
    /// Its number in `RequestRouter`, which reuses it.
    let client: UInt32
    /// Its number for CLIENT ID; never reused.
    let serial: UInt64
    let openedAt: Instant

    let replies = ReplyQueue()
    private var reader = CommandReader()
    // These never call back into the session, so accesses cannot overlap.
    @exclusivity(unchecked) private var lifecycle: SessionLifecycle
    /// Follows the input in `reader`.
    @exclusivity(unchecked) private var heldInput = HeldInput()
    @exclusivity(unchecked) private var flow = FlowControl()
    @exclusivity(unchecked) private var quotaGate = QuotaGate()
    @exclusivity(unchecked) private(set) var inputShare = InputBudget.Share()
    @exclusivity(unchecked) var authentication = Authentication()
    @exclusivity(unchecked) var transaction = TransactionState()
    @exclusivity(unchecked) var deferred = DeferredCommand()
    @exclusivity(unchecked) var deadline: PipelineDeadline
    @exclusivity(unchecked) var profile = ClientProfile()
    /// Changes only while no command is in flight, since retries look their keys up again.
    @exclusivity(unchecked) var database = DatabaseID.zero
    /// Not yet reported to the router.
    @exclusivity(unchecked) var usage = TableUsage()
    @exclusivity(unchecked) var ticket = ClientMeter.Ticket()
    /// A write was acknowledged while only the leader had it, so it may be lost.
    private(set) var hasUnconfirmedWrite = false

    // Each is private to its `SessionComponent`, which never calls out while it modifies the state.
    @exclusivity(unchecked) var collectorState = ReplyCollector.State()
    @exclusivity(unchecked) var replayState = CommandReplay.State()
    @exclusivity(unchecked) var multiKeyState = MultiKeyExecutor.State()
    @exclusivity(unchecked) var droppedTablesState = DroppedTables.State()
    @exclusivity(unchecked) var pubSubState = PubSubExecutor.State()
    @exclusivity(unchecked) var pushState = PushWriter.State()
    @exclusivity(unchecked) var programState = ProgramExecutor.State()
    @exclusivity(unchecked) var evaluatorState = TransactionEvaluator.State()
    @exclusivity(unchecked) var programSenderState = ProgramSender.State()
    @exclusivity(unchecked) var scriptState = ScriptResolver.State()
    @exclusivity(unchecked) var standaloneState = StandaloneProgram.State()
    @exclusivity(unchecked) var dividedBlockState = DividedBlockExecutor.State()
    @exclusivity(unchecked) var recorderState = CallRecorder.State()
    var controllerRequestState = ControllerRequests.State()
    var scanState = ScanExecutor.State()
    var exchangeState = ExchangeExecutor.State()

    init(router: Router, transport: any ClientTransport, client: UInt32, serial: UInt64) {
        self.router = router
        self.transport = transport
        self.client = client
        self.serial = serial
        openedAt = router.now
        lifecycle = SessionLifecycle(now: router.now)
        deadline = PipelineDeadline(now: router.now)
    }

    var mode: Mode { lifecycle.mode }
    var isClosed: Bool { lifecycle.isClosed }
    /// The client has closed the connection or only its own side, which look the same, or the router is stopping.
    var hasInputEnded: Bool { lifecycle.isDraining }
    var address: SocketAddress { transport.address }
    var version: RESPVersion { replies.version }
    /// Values that have arrived for replies that are not yet complete.
    var collectedBytes: Int {
        collector.bufferedBytes + multiKey.bufferedBytes + programs.bufferedBytes
            + dividedBlock.bufferedBytes
    }

    /// What must hold at the end of every turn.
    var violatedInvariant: String? {
        if transaction.isPlanning || replay.slot != nil { return "a command outlasted its turn" }
        if mode == .waitingForTable, deferred.isEmpty { return "no command waits for the table" }
        if mode == .waitingForEarlier || mode == .working, replies.ring.isEmpty {
            return "the session waits, but no command is in flight"
        }
        if account != nil, authentication.isLoginPending { return "a user has a pending login" }
        return replies.violatedInvariant
    }

    // MARK: Transport events

    /// `fillsBuffer`: the read was cut short by the size of its buffer.
    public func receive(_ bytes: UnsafeRawBufferPointer, fillsBuffer: Bool) {
        // Reading is paused in every other mode, unless the connection is closing.
        guard mode == .open || heldInput.isCollecting && mode != .closing else {
            return invariant(mode == .closing, "input was lost")
        }
        router.tick()
        router.statistics.receivedBytes += UInt64(bytes.count)
        profile.receivedBytes += UInt64(bytes.count)
        if !authentication.isIdentified {
            identify()
            guard mode == .open else { return }
        }
        authentication.countRead(of: bytes.count)
        do throws(DatabaseError) {
            if heldInput.isCollecting {
                heldInput.append(bytes, fillsBuffer: fillsBuffer)
            } else {
                try run(bytes, fillsBuffer: fillsBuffer)
            }
        } catch {
            fail(error)
        }
        limitInput()
        if mode != .open { updateReading() }
    }

    /// A proxy has reported the client's address.
    public func addressDidChange() { router.clients.addressDidChange(of: self) }

    public func transportDidDrain() { if mode == .congested { markResumable() } }

    /// Reads no more, and closes when every complete command is answered. Call at the end of the input.
    public func drain() {
        if !lifecycle.isDraining {
            lifecycle.drain()
            transport.pauseReading()
            programs.stopBlocking()
        }
        closeIfAnswered()
    }

    /// Must be called exactly once, whichever side closed.
    public func transportDidClose(reason: DatabaseError?) {
        lifecycle.didClose()
        if let reason, reason.code == .overloaded {
            router.host.log(.outputLimitExceeded(reason, address))
        }
        if let reason, !authentication.isIdentified { noteHandshake(reason) }
        setLoginPending(false)
        setInputShare(InputBudget.Share())
        reportIfUnauthenticated()
        use(.none)
        router.sessionDidClose(self)
    }

    // MARK: Commands

    private func run(_ input: UnsafeRawBufferPointer, fillsBuffer: Bool) throws(DatabaseError) {
        deadline.didRead(isFull: fillsBuffer, now: router.now)
        try reader.receive(input) { take($0) }
    }

    /// Returns whether the next command may follow. `isAdmitted`: quotas admitted it before it was deferred.
    private func take(_ command: ClientCommand, isAdmitted: Bool = false) -> Bool {
        invariant(mode == .open && deferred.isEmpty, "a command overtook an earlier one")
        guard authentication.admitCommand() else { return false }
        replies.beginCommand()
        switch command {
        case .command(let command):
            flow.beginCommand(byteCount: command.byteCount)
            profile.commandCount += 1
            transaction.observe(command)
            if flow.isRefusing, refusesUnread(command) { break }
            if router.quotas.mayRestrict, !isAdmitted, !passesQuotas(command) { break }
            if dispatcher.mustWait(command) {
                postpone(command, .waitingForEarlier)
            } else {
                dispatcher.execute(command)
            }
        case .oversized(let command):
            transaction.refuse()
            recorder.begin(nil)
            reply(
                DatabaseError(
                    .tooLarge,
                    "argument \(command.argumentIndex) has \(command.argumentBytes) bytes; keys"
                        + " and values can have at most \(Limits.valueBytesMax) bytes"))
        }
        if replies.delivery == .skipping { endSkip() }
        if mode == .open, FlowControl.isFull(replies) { lifecycle.enter(.congested) }
        return mode == .open
    }

    private func passesQuotas(_ command: ParsedCommand) -> Bool {
        switch quotaGate.admit(
            command, in: transaction, of: account, database: database,
            hasPendingReplies: !replies.ring.isEmpty,
            router: router)
        {
        case .run: return true
        case .delay: postpone(command, .waitingForEarlier)
        case .refuse(let error):
            router.statistics.quotaRefusals += 1
            recorder.begin(CommandTable.find(command))
            reject(error)
        }
        return false
    }

    /// True after an error reply. A transaction is refused only at EXEC, since its commands must not run without MULTI.
    /// SELECT and RESET are never refused, since later commands would run in the wrong database.
    private func refusesUnread(_ command: ParsedCommand) -> Bool {
        let isExempt =
            transaction.isOpen
            ? !command.argument(0, is: "EXEC")
            : command.argument(0, is: "MULTI") || command.argument(0, is: "SELECT")
                || command.argument(0, is: "RESET")
        guard !isExempt, flow.keepsRefusing(unread: transport.pendingWriteBytes) else {
            return false
        }
        recorder.begin(CommandTable.find(command))
        reject(FlowControl.tooManyUnread)
        return true
    }

    /// Fails a command that has had no effect. Within a transaction that command must be EXEC.
    func reject(_ error: DatabaseError) {
        if transaction.isOpen { transaction.reset() }
        reply(error)
    }

    // MARK: Waiting

    /// Defers the command. No later one runs before it.
    func postpone(_ command: ParsedCommand, _ mode: Mode) {
        invariant(mode == .waitingForEarlier || mode == .waitingForTable || mode == .working)
        lifecycle.enter(mode)
        if mode == .waitingForTable { deferred.beginWait(now: router.now) }
        // EXEC is deferred already, and starts over.
        if transaction.isPlanning { takeBack() } else { deferred.store(command) }
    }

    /// The running command runs alone until it is answered.
    func beginBarrier() { lifecycle.enter(.working) }

    /// The next command waits until the running one and all before it are answered.
    func waitForEarlier() { lifecycle.enter(.waitingForEarlier) }

    /// The same for a replayed command, during which the session may be reading or waiting for something else.
    func suspendUntilAnswered() {
        guard mode == .open || mode == .congested else { return }
        waitForEarlier()
        transport.pauseReading()
    }

    /// Drops the slots and replies of the running barrier.
    func takeBack() {
        invariant(
            !dividedBlock.isWaiting(for: Destination(client, replies.ring.head, 0)),
            "a part may have been applied")
        replies.removeSlots()
        transaction.cancelPlan()
        collector.reset()
        exchange.reset()
        programs.reset()
        evaluator.reset()
        standalone.reset()
        recorder.reset()
    }

    /// Ends the wait. The deferred command runs at the end of the turn.
    func proceed() {
        lifecycle.enter(.open)
        markResumable()
    }

    func markResumable() { if lifecycle.scheduleResume() { router.clients.scheduleResume(self) } }

    /// Call when slots have finished.
    func maybeResume() {
        if replay.isPending || programs.isPending { markResumable() }
        switch mode {
        case .waitingForEarlier where replies.ring.isEmpty: markResumable()
        case .congested where FlowControl.hasRoom(replies): markResumable()
        case .working where replies.ring.isEmpty:
            scans.reset()
            deferred.discard()
            proceed()
        case .closing: closeIfFlushed()
        default: break
        }
    }

    /// Runs the deferred and the buffered commands, then reads on.
    func resume() {
        guard lifecycle.beginResume() else { return }
        if replay.isPending { replay.runPending() }
        programs.send()
        evaluator.send()
        if mode != .open { updateReading() }
        switch mode {
        // A replayed scan leaves its state behind.
        case .waitingForEarlier where replies.ring.isEmpty: scans.reset()
        case .congested where FlowControl.hasRoom(replies):
            if hasTooManyUnread { return watchReader() }
        // Scans can follow each other without a flush that finds the session open.
        case .open: if hasTooManyUnread { return pauseForReader() }
        default: return
        }
        lifecycle.enter(.open)
        pushes.resume()
        if replies.delivery == .skipping, deferred.isEmpty { endSkip() }
        do throws(DatabaseError) {
            try runDeferred()
            if mode == .open {
                deferred.resetAttempts()
                try reader.resume { take($0) }
            }
            if mode == .open, let held = heldInput.take() {
                try held.bytes.withRawBytes { (bytes) throws(DatabaseError) in
                    try run(bytes, fillsBuffer: held.fillsBuffer)
                }
            }
        } catch {
            fail(error)
        }
        limitInput()
        updateReading()
        if lifecycle.isDraining { closeIfAnswered() }
    }

    private func runDeferred() throws(DatabaseError) {
        guard let command = deferred.beginRun() else { return }
        let isAdmitted = quotaGate.resumeDeferred()
        try command.withRawBytes { bytes throws(DatabaseError) in
            var single = CommandReader()
            try single.receive(bytes) { take($0, isAdmitted: isAdmitted) }
        }
        deferred.endRun()
        if deferred.isEmpty || mode == .working { scripts.forgetLookups() }
    }

    private func updateReading() {
        guard !isClosed else { return }
        heldInput.isCollecting =
            mode != .open && mode != .closing && !lifecycle.isDraining
            && (programs.hasBlocked || controllerRequests.isWaiting)
        if lifecycle.wantsInput || heldInput.wantsInput {
            transport.resumeReading()
        } else {
            transport.pauseReading()
        }
    }

    // MARK: Backpressure

    private var hasTooManyUnread: Bool {
        flow.mustPause(
            unread: transport.pendingWriteBytes, isRouterFull: router.clients.isFullOfReplies)
    }

    private func pauseForReader() {
        lifecycle.enter(.congested)
        updateReading()
        watchReader()
    }

    private func watchReader() {
        guard flow.beginWatch(writtenBytes: transport.writtenBytes, now: router.host.now) else {
            return
        }
        router.host.schedule(after: FlowControl.readerPatience) { [weak self] in
            guard let self, !isClosed else { return }
            flow.endWatch(
                isPaused: mode == .congested && hasTooManyUnread,
                writtenBytes: transport.writtenBytes, now: router.host.now)
            markResumable()
        }
    }

    /// Records a value from a node; false if there is no room for it.
    func admitsValue(of byteCount: Int) -> Bool {
        flow.admitValue(
            of: byteCount, buffered: replies.readyBytes + replies.stashedBytes + collectedBytes,
            unread: transport.pendingWriteBytes)
    }

    /// Applies the limits on buffered input, after the reader has run.
    private func limitInput() {
        var share = InputBudget.Share()
        if let byteCount = authentication.bytesBeforeLogin {
            share.unauthenticated = byteCount
        } else {
            share.unfinished =
                reader.unfinishedBytes + deferred.command.count + transaction.bufferedBytes
                + heldInput.count
        }
        if share != inputShare {
            setInputShare(share)
            router.clients.enforceInputBudget(bytesMax: router.settings.inputBytesMax)
        }
        guard authentication.isLoginPending, mode != .closing else { return }
        if router.clients.inputBudget.refuses(share)
            || mode == .open
                && authentication.exceedsAllowance(announcedBytes: reader.announcedBytes)
        {
            refuseInputBeforeLogin()
        }
    }

    private func setInputShare(_ share: InputBudget.Share) {
        router.clients.replaceInputShare(inputShare, with: share)
        inputShare = share
    }

    // MARK: Replies

    /// Opens the slot of a command that has `parts` operations.
    func openSlot(_ id: CommandID, parts: Int = 1, hasValues: Bool = false) -> UInt32 {
        if let reopened = replay.slot {
            replies.reopen(reopened, parts: parts)
            return reopened
        }
        let hasValues = hasValues || id.traits.returnsValues
        return replies.open(
            kind: id.rawValue, parts: parts, weight: flow.weight(values: hasValues ? parts : 0),
            now: deferred.waitingSince ?? router.now)
    }

    /// Whether the destination's slot still exists. False after closing, when another session may have its number.
    func isWaiting(for destination: Destination) -> Bool {
        !isClosed && replies.contains(destination.slot)
    }

    /// Handles a node's response.
    func receive(_ destination: Destination, _ answer: OperationAnswer) {
        invariant(destination.client == client)
        guard isWaiting(for: destination) else { return }
        if dividedBlock.isWaiting(for: destination) {
            dividedBlock.attributeResponse(to: destination)
        }
        charge(sent: answer.payload.count, destination)
        if answer.holders == .leader { hasUnconfirmedWrite = true }
        responses.receive(destination, answer)
    }

    /// Counts a command that has ended.
    func count(
        _ operation: OperationClass, _ error: ErrorCode?, slot: UInt32,
        about subject: SlowLog.Subject? = nil
    ) {
        let result = error.map { CommandResult($0) } ?? .ok
        lifecycle.didServe()
        router.statistics.count(operation, result)
        if router.observe(operation, since: replies[slot].opened) {
            noteSlow(operation, result, slot, about: subject)
        }
    }

    /// Writes the slot's reply, which is sent after those of earlier slots.
    func finish(_ slot: UInt32, _ body: (inout RESPWriter) -> Void) {
        let (id, opened) = (commandID(slot), replies[slot].opened)
        var error: String?
        let isReady = replies.finish(slot) { error = $0.errorWord(writtenBy: body) }
        if let error { recorder.didWriteError(error) }
        recorder.didFinish(id, opened: opened, isError: error != nil)
        guard isReady else { return }
        scheduleFlush()
        if mode != .open || replay.isPending || programs.isPending { maybeResume() }
    }

    /// Writes a part of the oldest slot's reply, to be sent in this turn. `finish` writes the last part.
    func writePart(_ body: (inout RESPWriter) -> Void) {
        replies.write(body)
        scheduleFlush()
    }

    /// Answers the running command without asking a node.
    func reply(_ body: (inout RESPWriter) -> Void) {
        if let reopened = replay.slot {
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

    func setReplies(_ wanted: ReplyQueue.Delivery) {
        invariant(replies.ring.isEmpty, "the setting must not affect earlier commands")
        send(replies.setDelivery(wanted))
    }

    /// The command after a skipped one waits until the skipped reply has been dropped.
    private func endSkip() {
        guard mode == .open else { return }
        if replies.ring.isEmpty { setReplies(.on) } else { waitForEarlier() }
    }

    private func scheduleFlush() {
        if lifecycle.scheduleFlush() { router.clients.scheduleFlush(self) }
    }

    /// Sends the turn's replies.
    func flush() {
        let isPartial = scans.hasUnsentReply
        let hasServed = lifecycle.beginFlush(isPartial: isPartial, now: router.now)
        guard !isClosed else { return }
        invariant(violatedInvariant == nil, violatedInvariant!)
        replay.releaseIfAnswered()
        if hasServed { authentication.noteRequest() }
        // Not after AUTH, PING and other commands that precede a request, and not in the middle of a pipeline.
        let isParting =
            (router.shutdown != .none || authentication.hasExpired) && hasServed
            && reader.bufferedBytes == 0
        if lifecycle.isDraining || isParting, isAnswered { closeAfterReplies() }
        let bytes = replies.takeReady()
        router.statistics.sentBytes += UInt64(bytes.count)
        profile.sentBytes += UInt64(bytes.count)
        if mode == .closing, replies.ring.isEmpty { return transport.close(after: bytes) }
        send(consume bytes)
        if isPartial { scans.scheduleNextPart() }
        if mode == .open, flow.mayPause, hasTooManyUnread { pauseForReader() }
    }

    /// Consumes the bytes, so that the transport can hand their memory back.
    private func send(_ bytes: consuming Bytes) {
        guard !bytes.isEmpty else { return }
        replies.reuse(transport.write(bytes))
        flow.didWrite(unread: transport.pendingWriteBytes)
    }

    // MARK: Closing

    /// Runs no more commands. The caller must write a reply, whose flush closes the connection.
    func closeAfterReplies() {
        lifecycle.enter(.closing)
        programs.stopBlocking()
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
        setLoginPending(false)
        transport.close()
    }

    /// Frees the input that was not executed and closes, with `error` as the last reply where the order of replies
    /// allows it. Must not be called from a command.
    func discardInput(_ error: DatabaseError) {
        reader.discard()
        _ = heldInput.take()
        setInputShare(InputBudget.Share())
        guard mode == .open, replay.isEmpty, multiKey.isEmpty, programs.isEmpty else {
            return disconnect()
        }
        transaction.reset()
        fail(error)
        updateReading()
    }

    /// For a shutdown or an expired certificate. A busy connection closes with its next data reply instead, in `flush`.
    func closeIfIdle() {
        guard reader.bufferedBytes == 0,
            lifecycle.idleTime(now: router.now) >= Router.partingTime
        else { return }
        closeIfAnswered()
    }

    private var isAnswered: Bool { mode == .open && replies.ring.isEmpty && deferred.isEmpty }

    private func closeIfAnswered() {
        guard isAnswered, !lifecycle.isFlushScheduled else { return }
        lifecycle.enter(.closing)
        closeIfFlushed()
    }

    private func closeIfFlushed() {
        guard replies.ring.isEmpty, !lifecycle.isFlushScheduled else { return }
        invariant(isClosed || replies.readyBytes == 0)
        transport.close(after: [])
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
