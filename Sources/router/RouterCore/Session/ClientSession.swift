import KVBase
import RESP

/// One client connection: reads its commands, and owns and wires together the components that execute them.
///
/// No component refers to the session. Each gets the components that it calls in its `init`, and so depends only on
/// components created before it. The only exception is the `PipelineDelegate` callback. The session keeps all
/// components alive until it closes, so a completion that runs only while its reply slot is waiting may capture a
/// component as `unowned`.
public final class ClientSession {
    /// How many times a large command or transaction is in memory while it runs: as it was queued, and in the pieces of
    /// its program.
    private static let commandCopies = 2

    let router: Router
    let connection: Connection
    let keyspace: Keyspace
    let transaction = ClientTransaction()
    let pipeline: Pipeline
    let usage: UsageRecorder
    let executors: LazyExecutors
    let authenticator: Authenticator
    let responses: ResponseHandler
    private let evaluation: EvaluationPolicy
    private let controllerRequests: ControllerRequests
    private let tableWaiter: TableWaiter
    private let multiKey: MultiKeyExecutor
    private let dispatcher: CommandDispatcher
    private let windowGate: WindowGate
    private(set) lazy var infoCommands = InfoCommands(connection, transaction, pipeline)
    private(set) lazy var memoryCommands = MemoryCommands(
        keyspace, pipeline, executors.scans, executors.standalone, dispatcher)
    private(set) lazy var tableCommands = TableCommands(
        connection, keyspace, pipeline, controllerRequests, tableWaiter)

    private var reader = CommandReader()
    // These never call back into the session, so accesses cannot overlap.
    /// The input that arrived while a command was waiting. It is parsed after the input that `reader` has buffered.
    @exclusivity(unchecked) private var heldInput = HeldInput()
    @exclusivity(unchecked) private var quotaGate = QuotaGate()
    /// Whether the running command has already been counted in the router's `ShardingSurvey`, so that it is not counted
    /// again after being deferred.
    @exclusivity(unchecked) private var isSurveyed = false
    @exclusivity(unchecked) private(set) var inputShare = InputBudget.Share()
    @exclusivity(unchecked) private var stall = StallWatch()

    init(_ connection: Connection) {
        (router, self.connection) = (connection.router, connection)
        keyspace = connection.keyspace
        pipeline = Pipeline(connection, transaction)
        usage = UsageRecorder(connection, pipeline)
        windowGate = WindowGate(keyspace, transaction, pipeline)
        evaluation = EvaluationPolicy(keyspace, transaction, pipeline)
        controllerRequests = ControllerRequests(connection, pipeline)
        tableWaiter = TableWaiter(
            connection, keyspace, transaction, pipeline, controllerRequests)
        let quorum = QuorumSender(pipeline, usage)
        let sender = OperationSender(keyspace, transaction, pipeline, usage, quorum)
        let droppedTables = DroppedTables(keyspace, pipeline, sender)
        let collector = ReplyCollector(transaction, pipeline, droppedTables)
        let replay = CommandReplay(pipeline)
        executors = LazyExecutors(
            keyspace, transaction, pipeline, usage, evaluation, controllerRequests, tableWaiter,
            sender, droppedTables, replay)
        multiKey = MultiKeyExecutor(
            connection, keyspace, transaction, pipeline, usage, sender, collector)
        let keys = KeyExecutor(
            connection, keyspace, transaction, pipeline, controllerRequests, tableWaiter, sender,
            collector, replay, multiKey, executors)
        let hashes = HashExecutor(
            keyspace, pipeline, tableWaiter, sender, collector, executors)
        let records = RecordExecutor(
            keyspace, transaction, pipeline, evaluation, tableWaiter, quorum, sender, collector,
            executors)
        authenticator = Authenticator(connection, pipeline, usage, executors)
        dispatcher = CommandDispatcher(
            connection, keyspace, transaction, pipeline, evaluation, tableWaiter, replay, multiKey,
            keys, hashes, records, executors)
        responses = ResponseHandler(
            transaction, pipeline, usage, droppedTables, collector, tableWaiter, multiKey,
            executors)
    }

    /// Whether a blocking command waits for a write to one of its keys.
    var isBlocked: Bool { executors.existing.programs?.isWaitingForWrite ?? false }
    var isSubscribed: Bool { executors.existing.pubSub?.isSubscribed ?? false }

    /// A description of an invariant that is violated at the end of a turn, or nil.
    var violatedInvariant: String? {
        if connection.account != nil, connection.authentication.isLoginPending {
            return "a user has a pending login"
        }
        return pipeline.violatedInvariant
    }

    func requestsWaiting(over time: Nanoseconds) -> UInt64 {
        pipeline.requestsWaiting(over: time) { executors.existing.programs?.isBlocked($0) ?? false }
    }

    // MARK: Transport events

    /// Handles bytes received from the client: parses and runs their commands, or buffers them while a command waits.
    /// `fillsBuffer` means that the socket read filled its whole buffer, so more input may be pending.
    public func receive(_ bytes: UnsafeRawBufferPointer, fillsBuffer: Bool) {
        // Reading is paused in every other mode, unless the connection is closing.
        guard pipeline.mode == .open || heldInput.isCollecting && pipeline.mode != .closing else {
            return invariant(pipeline.mode == .closing, "input was lost")
        }
        router.tick()
        router.statistics.receivedBytes += UInt64(bytes.count)
        connection.profile.receivedBytes += UInt64(bytes.count)
        router.memory.didGrow(by: Self.commandCopies * bytes.count)
        if !connection.authentication.isIdentified {
            authenticator.identify()
            guard pipeline.mode == .open else { return }
        }
        connection.authentication.countRead(of: bytes.count)
        do throws(DatabaseError) {
            if heldInput.isCollecting {
                heldInput.append(bytes, fillsBuffer: fillsBuffer)
            } else {
                try run(bytes, fillsBuffer: fillsBuffer)
            }
        } catch {
            pipeline.fail(error)
        }
        if connection.standing == .candidate { endCandidacyAfterLogin() }
        limitInput()
        if pipeline.mode != .open { updateReading() }
    }

    /// Updates the router's record of pending logins after a proxy has reported the client's real address.
    public func addressDidChange() { router.clients.addressDidChange(of: self) }

    public func transportDidDrain() { if pipeline.mode == .congested { pipeline.markResumable() } }

    /// Stops reading from the client, and closes the connection once all fully received commands are answered. Call
    /// this at the end of the input.
    public func drain() { pipeline.drain() }

    /// Releases the session's state after its connection has closed, and logs `reason` if it is a failed handshake or
    /// an exceeded output limit. Must be called exactly once, whichever side closed.
    public func transportDidClose(reason: DatabaseError?) {
        pipeline.didClose()
        if let reason, reason.code == .overloaded {
            router.host.log(.outputLimitExceeded(reason, connection.address))
        }
        if let reason, !connection.authentication.isIdentified {
            connection.recordHandshakeFailure(reason)
        }
        connection.setLoginPending(false)
        setInputShare(InputBudget.Share())
        connection.reportIfUnauthenticated()
        usage.use(.none)
        router.sessionDidClose(self)
    }

    // MARK: Commands

    private func run(_ input: UnsafeRawBufferPointer, fillsBuffer: Bool) throws(DatabaseError) {
        pipeline.deadline.didRead(isFull: fillsBuffer, now: router.now)
        try reader.receive(input) { admitNew($0) }
    }

    private func admitNew(_ command: ClientCommand) -> Bool {
        isSurveyed = false
        return admit(command)
    }

    /// Checks the limits and quotas for a command, and runs, defers or refuses it. Returns whether the next command may
    /// follow. `isAdmitted` means that quotas admitted the command before it was deferred.
    private func admit(_ command: ClientCommand, isAdmitted: Bool = false) -> Bool {
        invariant(
            pipeline.mode == .open && pipeline.deferred.isEmpty, "a command overtook an earlier one"
        )
        guard connection.authentication.admitCommand() else { return false }
        pipeline.replies.beginCommand()
        switch command {
        case .command(let command):
            if connection.standing == .candidate, !admitsCandidate(command) { return false }
            pipeline.beginCommand(byteCount: command.byteCount)
            connection.profile.commandCount += 1
            transaction.observe(command)
            if pipeline.isRefusing, pipeline.refusesUnread(command) { break }
            if router.quotas.mayRestrict, !isAdmitted, !passesQuotas(command) { break }
            if dispatcher.mustWait(command) {
                pipeline.postpone(command, .waitingForEarlier)
            } else if router.quotas.hasQuotas {
                executeWithinWindows(command)
            } else {
                execute(command)
            }
        case .oversized(let command):
            transaction.refuse()
            pipeline.recorder.begin(nil)
            pipeline.reply(command.error)
        }
        return pipeline.endCommand()
    }

    private func passesQuotas(_ command: ParsedCommand) -> Bool {
        switch quotaGate.admit(
            command, in: transaction, of: connection.account, database: keyspace.database,
            hasPendingReplies: !pipeline.replies.ring.isEmpty,
            router: router)
        {
        case .run: return true
        case .delay: pipeline.postpone(command, .waitingForEarlier)
        case .refuse(let error):
            router.statistics.quotaRefusals += 1
            pipeline.recorder.begin(CommandTable.find(command))
            pipeline.reject(error)
        }
        return false
    }

    private func executeWithinWindows(_ command: ParsedCommand) {
        let isBlocked = { self.executors.existing.programs?.isBlocked($0) ?? false }
        let hasRun = windowGate.run(command, isBlocked: isBlocked) { execute(command) }
        if !hasRun, !pipeline.deferred.isEmpty { quotaGate.revokeAdmission() }
    }

    /// Runs a command, or queues it after MULTI. EXEC calls this for each queued command.
    func execute(_ command: ParsedCommand) {
        let isQueueing = transaction.isQueueing
        guard let id = dispatcher.resolve(command) else {
            if isQueueing { transaction.refuse() }
            return
        }
        if isQueueing, executors.transactions.queue(command, id) { return }
        if !isSurveyed {
            isSurveyed = true
            router.sharding.count(command, id, in: keyspace, transaction)
        }
        dispatch(command, id)
    }

    private func dispatch(_ command: ParsedCommand, _ id: CommandID) {
        dispatcher.run(command, id) { handler in handler(self, command) }
    }

    // MARK: The end of the turn

    /// Continues the session after a wait: sends queued programs and, if nothing blocks the session any more, runs the
    /// deferred command and the buffered commands, and resumes reading.
    func resume() {
        guard pipeline.beginResume() else { return }
        executors.existing.programs?.send { dispatch($0, $1) }
        executors.existing.evaluator?.send()
        if pipeline.mode != .open { updateReading() }
        // Scans can follow each other without a flush that finds the session open.
        if pipeline.pauseForReader() { return updateReading() }
        guard pipeline.endWait() else { return }
        executors.existing.pushes?.resume()
        if pipeline.replies.delivery == .skipping, pipeline.deferred.isEmpty { pipeline.endSkip() }
        do throws(DatabaseError) {
            try runDeferred()
            if pipeline.mode == .open {
                pipeline.deferred.resetAttempts()
                try reader.resume { admitNew($0) }
            }
            if pipeline.mode == .open, let held = heldInput.take() {
                try held.bytes.withRawBytes { (bytes) throws(DatabaseError) in
                    try run(bytes, fillsBuffer: held.fillsBuffer)
                }
            }
        } catch {
            pipeline.fail(error)
        }
        if connection.standing == .candidate { endCandidacyAfterLogin() }
        limitInput()
        updateReading()
        if pipeline.hasInputEnded { pipeline.closeIfAnswered() }
    }

    private func runDeferred() throws(DatabaseError) {
        guard let command = pipeline.deferred.beginRun() else { return }
        let isAdmitted = quotaGate.resumeDeferred()
        try command.withRawBytes { bytes throws(DatabaseError) in
            var single = CommandReader()
            try single.receive(bytes) { admit($0, isAdmitted: isAdmitted) }
        }
        pipeline.deferred.endRun()
        // A large transaction goes on planning in later turns.
        guard executors.existing.evaluator?.isPlanning != true else { return }
        if pipeline.deferred.isEmpty || pipeline.mode == .working {
            executors.existing.scripts?.forgetLookups()
        }
    }

    /// Sends this turn's replies to the client. Closes the connection after them if all commands are answered and the
    /// input has ended, or if it has just served a request during a shutdown or with expired credentials.
    func flush() {
        let isPartial = pipeline.hasPartialReply
        let hasServed = pipeline.beginFlush()
        guard !pipeline.isClosed else { return }
        invariant(violatedInvariant == nil, violatedInvariant!)
        windowGate.releaseAnswered()
        if hasServed { connection.authentication.recordRequest() }
        // Not after AUTH, PING and other commands that precede a request, and not in the middle of a pipeline.
        let closesAfterReply =
            (router.shutdown != .none || connection.authentication.hasExpired) && hasServed
            && reader.bufferedBytes == 0
        if pipeline.hasInputEnded || closesAfterReply, pipeline.isAnswered {
            pipeline.closeAfterReplies()
        }
        guard pipeline.flush() else { return }
        if isPartial { executors.scans.scheduleNextPart() }
        if pipeline.mayPause, pipeline.pauseForReader() { updateReading() }
    }

    // MARK: The limit on connections

    /// Returns whether a connection that was admitted beyond the connection limit may run the command. AUTH and HELLO
    /// always may. Any other command forces the decision whether the connection stays, and the result is false if it is
    /// refused.
    private func admitsCandidate(_ command: ParsedCommand) -> Bool {
        let isLogin = command.argument(0, is: "AUTH") || command.argument(0, is: "HELLO")
        return isLogin || endCandidacy()
    }

    private func endCandidacyAfterLogin() {
        if connection.authentication.hasCredential, pipeline.mode == .open { endCandidacy() }
    }

    /// Decides whether a connection that was admitted beyond the connection limit may stay, and returns true if so.
    /// Otherwise fails the connection with an error and returns false.
    @discardableResult private func endCandidacy() -> Bool {
        if router.clients.endCandidacy(of: connection) { return true }
        router.statistics.refusedClients += 1
        router.host.log(.connectionShareExceeded(user: connection.userName, connection.address))
        pipeline.fail(ConnectionShares.full)
        return false
    }

    // MARK: Limits on input

    private func updateReading() {
        guard !pipeline.isClosed else { return }
        heldInput.isCollecting =
            pipeline.mode != .open && pipeline.mode != .closing && !pipeline.hasInputEnded
            && (executors.existing.programs?.hasBlocked == true || controllerRequests.isWaiting)
        if pipeline.wantsInput || heldInput.wantsInput {
            connection.transport.resumeReading()
        } else {
            connection.transport.pauseReading()
        }
    }

    /// Applies the limits on buffered input, after the reader has run.
    private func limitInput() {
        var share = InputBudget.Share()
        if let byteCount = connection.authentication.bytesBeforeLogin {
            share.unauthenticated = byteCount
        } else {
            share.unfinished =
                reader.unfinishedBytes + pipeline.deferred.command.count + transaction.bufferedBytes
                + heldInput.count
        }
        if share != inputShare {
            setInputShare(share)
            router.clients.enforceInputBudget(bytesMax: router.settings.inputBytesMax)
            router.memory.enforce()
        }
        guard connection.authentication.isLoginPending, pipeline.mode != .closing else { return }
        if router.clients.inputBudget.refuses(share)
            || pipeline.mode == .open
                && connection.authentication.exceedsAllowance(announcedBytes: reader.announcedBytes)
        {
            discardInput(authenticator.refuseInputBeforeLogin())
        }
    }

    private func setInputShare(_ share: InputBudget.Share) {
        router.clients.replaceInputShare(inputShare, with: share)
        inputShare = share
    }

    /// Discards the input that was not executed, and closes the connection. `error` is sent as the last reply if that
    /// keeps the replies in order. Must not be called while a command runs.
    func discardInput(_ error: DatabaseError) {
        reader.discard()
        _ = heldInput.take()
        setInputShare(InputBudget.Share())
        guard pipeline.mode == .open, multiKey.isEmpty,
            executors.existing.programs?.isEmpty ?? true
        else {
            return pipeline.disconnect()
        }
        transaction.reset()
        pipeline.fail(error)
        updateReading()
    }

    // MARK: Memory

    /// Whether commands are in flight.
    var isBusy: Bool { !pipeline.replies.ring.isEmpty }

    /// Whether the client holds much memory and makes no progress, as of the last `measureMemory`.
    var isStalled: Bool { stall.isStalled }

    /// Returns the bytes that count against `RouterMemory`, and updates `isStalled`. A queued transaction counts with
    /// the copy that EXEC will make.
    func measureMemory() -> Int {
        guard !pipeline.isDisconnected else { return 0 }
        let byteCount =
            inputShare.unfinished + (Self.commandCopies - 1) * transaction.overflow.byteCount
            + Self.commandCopies * pipeline.lastCommandBytes + pipeline.replyBytes
            + (executors.existing.pushes?.heldWeight ?? 0)
        stall.observe(byteCount >= StallWatch.bytesMin ? progress : nil, at: router.now)
        return byteCount
    }

    /// The bytes that the client has read or, if it has nothing to read, sent. Nil if it waits for the router.
    private var progress: Int? {
        if connection.transport.pendingWriteBytes > 0 { return connection.transport.writtenBytes }
        return pipeline.isAnswered ? Int(connection.profile.receivedBytes) : nil
    }

    /// Closes the connection to free the `byteCount` bytes that it holds. Must not be called while a command runs.
    func evict(_ error: DatabaseError, holding byteCount: Int) {
        if isSubscribed { return router.subscribers.evict(self, error) }
        router.host.log(
            .inputBudgetExceeded(
                error, user: connection.userName, connection.address, bytes: byteCount))
        // The error would wait behind the replies, which are the memory to be freed.
        let hasBacklog = isBusy || pipeline.replyBytes > FlowControl.unreadBytesLow
        if hasBacklog { pipeline.disconnect() } else { discardInput(error) }
    }

    // MARK: Closing

    /// Closes the connection during a shutdown if it is idle. A busy connection is instead closed by `flush`, after its
    /// next reply to a data command.
    func closeIfIdle() { if reader.bufferedBytes == 0 { pipeline.closeIfIdle() } }

    func enforceDeadlines(interval: Nanoseconds, wallClock: UInt64) {
        authenticator.enforceDeadlines(
            interval: interval, wallClock: wallClock, hasBufferedInput: reader.bufferedBytes > 0)
        guard connection.standing == .candidate, pipeline.mode == .open,
            router.host.now - connection.openedAt >= LoginAllowance.gracePeriod
        else { return }
        if !endCandidacy() { updateReading() }
    }
}
