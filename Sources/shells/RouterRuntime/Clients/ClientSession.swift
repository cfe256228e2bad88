// One client connection: commands in, replies out in the order of the commands.

import EventLoop
import KVBase
import RESP
import RouterCore
import SecurityCore
import ShardCore
import SystemdSupport
import ValueCore
import WireProtocol

/// The state of one client connection.
///
/// A command of the data path opens a slot of the reply ring and hands its operations to the core;
/// answers fill slots in any order. Commands over whole tables are barriers: they run alone.
final class ClientSession {
    enum Mode {
        case open
        /// Takes no more commands until enough slots are free, or the client has read its replies.
        case congested
        /// `deferred` waits for all earlier commands to be answered.
        case waitingForEarlier
        /// `deferred` waits for its table to be created, for the map to be confirmed, or for what its name is.
        case waitingForTable
        /// A barrier runs. `deferred` is the same one if it may have to start over.
        case working
        case closing
    }

    /// Whether commands are answered, as CLIENT REPLY has it.
    enum Replies {
        case on, off
        /// Not the next one.
        case skipNext
        /// Not the one under way.
        case skipping
    }

    /// Commands of one client under way, and about the bytes of their requests and replies; above, its
    /// socket is not read.
    private static let slotsMax = 1_024
    private static let slotsLow = 512
    private static let weightMax = 4 << 20
    /// Replies that wait for earlier ones above which no more commands are taken.
    private static let stashBytesMax = 4 << 20
    /// Unread replies above which the socket is not read: of a client that reads while it sends, and of
    /// one that reads when it has sent everything.
    private static let unreadBytesHigh = 1 << 20
    static let unreadBytesMax = 128 << 20
    /// A client that has taken nothing for so long, while its socket was not read, waits for just that.
    private static let readerPatience = Nanoseconds.milliseconds(100)
    /// One that is at the higher bound may also be slow, as over a bad line: it hears an error only after
    /// so long.
    private static let refusalPatience = Nanoseconds.seconds(5)
    /// All replies of a client above which values are not kept, and above which the connection is closed;
    /// between the two is room for the largest HGETALL.
    private static let replyBytesMax = 192 << 20
    private static let outputBytesMax = 320 << 20
    /// How long a client may take to see that the connection ended, before what it still sends resets
    /// it.
    private static let linger = Nanoseconds.milliseconds(200)
    /// The memory of a turn's replies serves the next turn, up to so many bytes.
    private static let reusedBytesMax = 2 << 10

    /// Which keeps this one until it is closed. Not `unowned`: that is counted at each use.
    let router: RouterLoop
    let connection: TCPConnection
    /// Its number in the core.
    let client: UInt32
    /// Its number for CLIENT ID; never reused.
    let serial: UInt64
    let openedAt: Instant

    @exclusivity(unchecked) var mode = Mode.open
    /// What MULTI has begun.
    var transaction: QueuedTransaction?
    /// What EXEC carries out while its commands are planned; their operations go there.
    var collecting: TransactionPlan?
    /// For whom the answers to EXEC's operations are.
    var gathered: [Destination] = []
    var watched: [WatchedKey] = []
    @exclusivity(unchecked) var failedWatches = FailedWatches()
    /// RENAME and its like.
    var exchange: RunningExchange?
    /// On inline hashes, which may become tables.
    var kept = InFlightHashCommands()
    /// Of the command that is executed again at this moment, on a table.
    @exclusivity(unchecked) var reopened: UInt32?
    /// Of the last such command that runs alone.
    @exclusivity(unchecked) var lastAlone: UInt32?
    /// Until it is known what claims the name of the next one.
    var isAwaitingClaimant = false
    /// Wait to hear whether the name of their table is free. The first of each gets the answer of the look at it.
    var readsOfDropped: [TableID: [Destination]] = [:]
    /// A leader has answered a write of this connection that it alone had: that one may be lost.
    var hasUnconfirmedWrite = false
    /// The version replies are written in. Kept apart from the writers, so that what writes a reply may
    /// read it.
    var version = RESPVersion.two {
        didSet {
            output.version = version
            stash.version = version
        }
    }
    @exclusivity(unchecked) var ring = ReplyRing()
    /// The walk of the barrier that runs, if it is one over records.
    var walk: RunningWalk?
    /// What the parts of commands with several operations have brought so far, by slot.
    var collections: [UInt32: PartCollection] = [:]
    /// Who it is; nil while it has not shown that, where it must.
    var account: Account? {
        willSet { closeBooks() }
        didSet {
            isFree = account?.isFree ?? false
            setLoginPending(account == nil)
        }
    }
    /// Nil unless the client has yet to authenticate.
    @exclusivity(unchecked) var allowance: LoginAllowance?
    @exclusivity(unchecked) private(set) var inputShare = InputBudget.Share()
    /// May do everything with every name.
    @exclusivity(unchecked) private(set) var isFree = false
    var proof = ClientAuthentication.nothing
    /// Speaks plain text where only TLS is taken.
    var isBarred = false
    /// Its first bytes came, and with them what the connection tells of it.
    @exclusivity(unchecked) var isIdentified = false
    /// As the proxy in front of it says.
    private var proxied: SocketAddress?
    /// Its certificate has ended: so does the connection, with an answer if it is at work.
    @exclusivity(unchecked) var hasExpired = false
    /// Has asked for more than whoever shows nothing may know.
    @exclusivity(unchecked) var hasAsked = false
    var clientName: Bytes = [] { willSet { closeBooks() } }
    var libraryName: Bytes = []
    var libraryVersion: Bytes = []
    @exclusivity(unchecked) private(set) var replies = Replies.on
    /// Of all that it has said and got. Commands that are executed again count once more.
    @exclusivity(unchecked) private(set) var commandCount: UInt64 = 0
    @exclusivity(unchecked) private(set) var receivedBytes: UInt64 = 0
    @exclusivity(unchecked) private(set) var sentBytes: UInt64 = 0
    /// What is not in the router's books yet.
    @exclusivity(unchecked) var usage = TableUsage()
    @exclusivity(unchecked) var ticket = ClientMeter.Ticket()

    private var reader = CommandReader()
    /// When the commands that are here had come, at the latest.
    @exclusivity(unchecked) private(set) var arrivedAt: Instant
    /// A command of the last read got no answer of a controller. Others may have got theirs since.
    private var hasAskedInVain = false
    /// More had come than one reading holds.
    private var isReadBufferFull = false
    /// The bytes of the command at hand.
    private var commandBytes = 0
    /// What a value is likely to have: the most of late. Before the first one that of a large value, so
    /// that a thousand such are not on their way at once.
    private var valueBytes = 64 << 10
    /// Values of commands that are not answered whole.
    @exclusivity(unchecked) var collectedBytes = 0
    /// Replies for the connection.
    private var output = RESPWriter()
    /// Replies that wait for earlier ones.
    private var stash = RESPWriter()
    /// A whole command, encoded, that is executed first when the session goes on.
    private(set) var deferred: Bytes = []
    private var quotaGate = QuotaGate()
    /// The table that it waited for last, and how often.
    private var awaitedTable: Bytes = []
    private var deferredAttempts = 0
    /// Since when the command that is kept waits for its table: its client has waited for that too.
    private var tableAwaitedAt: Instant?
    /// The deferred command that is executed again may trust what the map does not contain.
    private(set) var isMapConfirmed = false
    /// Its first name, which no table has, is that of a hash.
    private(set) var isHashFound = false
    private var isDirty = false
    private var isResumable = false
    /// The client sends everything before it reads.
    private var readsLate = false
    /// Commands are refused until the client has read.
    private var isRefusing = false
    private var isAwaitingReader = false
    /// What the client had taken when it was last awaited, and when that was seen first.
    private var takenBytes = -1
    private var takenAt = Instant.origin
    @exclusivity(unchecked) private(set) var isClosed = false
    /// Closed by the router; `isClosed` follows when the connection reports that.
    private var isDisconnected = false
    /// Reads nothing more, and ends when all that was read is answered.
    private var isDraining = false
    /// Among the replies to write is one to a command on data.
    private var hasServed = false
    /// When it was last written to.
    private var repliedAt: Instant

    init(router: RouterLoop, connection: TCPConnection, client: UInt32, serial: UInt64) {
        self.router = router
        self.connection = connection
        self.client = client
        self.serial = serial
        openedAt = router.now
        arrivedAt = router.now
        repliedAt = router.now
        connection.writeHighWaterBytes = Self.unreadBytesHigh
        connection.writeLowWaterBytes = Self.unreadBytesHigh / 4
        connection.writeBytesMax = Self.outputBytesMax
        connection.delegate = self
        connection.peerDidEnd = { [unowned self] in drain() }
        guard router.isProxy(connection) else { return }
        connection.preamble = { [unowned self] (bytes) throws(DatabaseError) in
            try readProxyHeader(bytes)
        }
    }

    private func readProxyHeader(_ bytes: UnsafeRawBufferPointer) throws(DatabaseError) -> Int? {
        switch try ProxyHeader.read(bytes) {
        case .incomplete: return nil
        case .missing: return 0
        case .header(let header):
            proxied = header.client
            router.pendingLogins.move(self, to: address.host)
            return header.byteCount
        }
    }

    /// Where the client is.
    var address: SocketAddress { proxied ?? connection.remoteAddress }

    // MARK: Commands in

    /// `isAdmitted`: it was taken before, and quotas have admitted it.
    private func take(_ command: ClientCommand, isAdmitted: Bool = false) -> Bool {
        if allowance?.admitCommand() == false { return false }
        if replies == .skipNext { replies = .skipping }
        switch command {
        case .command(let command):
            commandBytes = command.byteCount
            commandCount += 1
            failedWatches.observe(command, isQueued: transaction != nil)
            if refusesUnread(command) { break }
            if router.quotas.mayRestrict, !isAdmitted, !passesQuotas(command) { break }
            if !kept.isEmpty || lastAlone != nil, overtakesKept(command) {
                postpone(command, .waitingForEarlier)
            } else {
                execute(command)
            }
        case .oversized(let command):
            transaction?.refuse()
            reply(
                DatabaseError(
                    .tooLarge,
                    "argument \(command.argumentIndex) has \(command.argumentBytes) bytes; keys"
                        + " and values can have at most \(Limits.valueBytesMax) bytes"))
        }
        if replies == .skipping { endSkip() }
        if mode == .open,
            ring.count >= Self.slotsMax || ring.weight > Self.weightMax
                || stash.count > Self.stashBytesMax
        {
            mode = .congested
        }
        return mode == .open
    }

    private func passesQuotas(_ command: ParsedCommand) -> Bool {
        switch quotaGate.admit(
            command, in: transaction, of: account, hasPendingReplies: !ring.isEmpty, router: router)
        {
        case .run: return true
        case .delay: postpone(command, .waitingForEarlier)
        case .refuse(let error):
            router.statistics.quotaRefusals += 1
            if transaction != nil { forgetTransaction() }
            reply(error)
        }
        return false
    }

    /// Keeps the command for later. Nothing more is read until then.
    func postpone(_ command: ParsedCommand, _ mode: Mode) {
        self.mode = mode
        if mode == .waitingForTable, tableAwaitedAt == nil { tableAwaitedAt = router.now }
        // A part of EXEC, which is kept and starts over.
        guard collecting == nil else { return takeBack() }
        deferred = []
        command.encode(into: &deferred)
    }

    /// Takes back the slots and replies of the command that runs alone.
    func takeBack() {
        ring.removeAll()
        _ = stash.take()
        collections = [:]
        collectedBytes = 0
        collecting = nil
        exchange = nil
    }

    /// Has the command that runs alone start over: what it went by has changed.
    func startOver() {
        takeBack()
        guard lateAnswer(since: openedAt) == nil else {
            return giveUp(
                DatabaseError(
                    .unavailable,
                    "the keys or tables of the command keep changing concurrently; nothing was applied"
                ))
        }
        goOn()
    }

    /// Ends the command that is kept.
    private func giveUp(_ error: DatabaseError) {
        deferred = []
        deferredAttempts = 0
        // Of all commands behind MULTI only EXEC is kept.
        if transaction != nil { forgetTransaction() }
        reply(error)
        goOn()
    }

    /// Waits for a table to be created, then executes the command again. `isHash`: it is made of an
    /// inline hash.
    func awaitTable(_ command: ParsedCommand, _ name: Bytes, isHash: Bool = false) {
        // What is a hash already only gets more room, and the table of names belongs to nobody.
        guard
            isHash || name == ClusterMap.namesTable
                || name.withUnsafeBytes({ checkPermissions(.create, on: $0) })
        else { return }
        if let late = lateForControllers { return reply(late) }
        if name != awaitedTable { (awaitedTable, deferredAttempts) = (name, 0) }
        deferredAttempts += 1
        guard deferredAttempts <= 3 else {
            deferredAttempts = 0
            return reply(
                DatabaseError(
                    .unavailable,
                    "the table was created, but this router does not see it yet; nothing applied, try again"
                ))
        }
        postpone(command, .waitingForTable)
        router.controllers.ensureTable(name, isHash: isHash) { [weak self] error in
            guard let self, mode == .waitingForTable else { return }
            guard let error else { return goOn() }
            if error.code == .tableExists {
                // Nobody could look: the command is a part of EXEC, or another client was faster. Or that one had
                // asked for a table that is none of a hash.
                isHashFound = true
                return goOn()
            }
            if error.code == .tableNotFound {
                // The hash was deleted meanwhile, of which this client or another wanted a table.
                isHashFound = false
                return goOn()
            }
            // Whatever became of the table, the record was not written.
            let told = error.code == .refused ? error : failure(ofCreation: error)
            giveUp(
                told.code == .unknownOutcome
                    ? DatabaseError(
                        .unavailable, "cannot create the table for this write: \(error.message)")
                    : told)
        }
    }

    /// Executes the command again when its hash has become a table, or is known to stay as it is.
    func awaitGrowth(_ command: ParsedCommand) {
        postpone(command, .waitingForTable)
        router.grow(command.bytes(1)) { [weak self] in
            guard let self, mode == .waitingForTable else { return }
            isHashFound = true
            goOn()
        }
    }

    /// Executes the command again when the map is at least as new as now.
    func confirmMap(_ command: ParsedCommand) {
        // Where there is a table of names, a name that is too long is refused when it is sent.
        guard command.count < 2 || checkSizes(key: command[1], value: Self.nothing) else { return }
        if let late = lateForControllers { return reply(late) }
        router.statistics.unknownTables += 1
        postpone(command, .waitingForTable)
        confirmMap()
    }

    /// `claimant`: the table that has the name, if that is known.
    private func confirmMap(claimant: TableID = .none) {
        let confirmed: (DatabaseError?) -> Void = { [weak self] error in
            guard let self, mode == .waitingForTable else { return }
            if let error {
                hasAskedInVain = true
                giveUp(
                    DatabaseError(
                        .unavailable,
                        "cannot look up the table: no controller is available: \(error.message)"))
            } else if isAppearing(claimant) {
                awaitAppearance(of: claimant)
            } else {
                isMapConfirmed = true
                goOn()
            }
        }
        guard claimant == .none else { return router.ask(about: claimant, confirmed) }
        router.controllers.request(.confirmMap, confirmed)
    }

    /// The table has its name, and cannot be used yet.
    func isAppearing(_ table: TableID) -> Bool {
        router.core.map.tables[table]?.state == .creating
    }

    /// Executes the command again when the table is no longer being made: what was an inline hash
    /// is in it already, and must not seem missing.
    private func awaitAppearance(of table: TableID) {
        guard isAppearing(table) else { return goOn() }
        guard lateAnswer(since: openedAt) == nil else { return giveUp(Self.tableIsNotThere) }
        router.loop.schedule(after: Self.tablePatience) { [weak self] in
            guard let self, mode == .waitingForTable else { return }
            awaitAppearance(of: table)
        }
    }

    func nameLookDidEnd(_ slot: UInt32, _ answer: OperationAnswer) {
        let claimant = answer.claimant
        let error = answer.databaseError ?? (answer.isFound && !answer.isOfHash ? .wrongKind : nil)
        // Without an error the command has a slot of its own when it is executed again.
        finish(slot) { writer in
            if let error { writer.error(error) }
        }
        // The map has the table by now, or a controller does.
        if let claimant { return confirmMap(claimant: claimant) }
        if error != nil {
            deferred = []
        } else if answer.isFound {
            isHashFound = true
        } else {
            isMapConfirmed = true
        }
        goOn()
    }

    private func goOn() {
        mode = .open
        markResumable()
    }

    // MARK: Time

    /// The answer for a command that needs what is out of reach since `outage`. Commands that came together
    /// share their time: who sent all before the outage does not wait again for each. Nil while time is
    /// left.
    func lateAnswer(since outage: Instant?) -> DatabaseError? {
        guard let outage,
            router.now - max(arrivedAt, outage) >= router.core.tuning.requestDeadline
        else { return nil }
        return DatabaseError(
            .deadlineExceeded,
            "the command timed out while queued behind others on its connection; nothing was applied"
        )
    }

    /// The same for a command that would ask a controller.
    var lateForControllers: DatabaseError? {
        lateAnswer(since: hasAskedInVain ? arrivedAt : router.controllers.silentSince)
    }

    /// What the client is told of a request to a controller that has failed.
    func failure(ofRequest error: DatabaseError) -> DatabaseError {
        if [.unknownOutcome, .deadlineExceeded].contains(error.code) { hasAskedInVain = true }
        return Self.refusal(error)
    }

    /// A table that is not found when it is made was dropped meanwhile: the command is right, and may come again.
    func failure(ofCreation error: DatabaseError) -> DatabaseError {
        error.code == .tableNotFound
            ? DatabaseError(.overloaded, error.message) : failure(ofRequest: error)
    }

    // MARK: Going on

    /// Goes on with commands that are here already, then with reading.
    func resume() {
        isResumable = false
        guard !isClosed, !isDisconnected else { return }
        if kept.hasRefused { executeRefused() }
        switch mode {
        case .waitingForEarlier where ring.isEmpty:
            mode = .open
            // Of a list that was executed again.
            walk = nil
        case .congested where hasRoom && stash.count <= Self.stashBytesMax:
            guard isRefusing || connection.pendingWriteBytes <= unreadBytesMax else {
                return awaitReader()
            }
            mode = .open
        case .open:
            // Behind a list: replies are counted when they are written, and lists follow each other at once.
            guard isRefusing || connection.pendingWriteBytes <= unreadBytesMax else {
                mode = .congested
                connection.pauseReading()
                return awaitReader()
            }
        default: return
        }
        if replies == .skipping, deferred.isEmpty { endSkip() }
        do throws(DatabaseError) {
            if !deferred.isEmpty {
                var again: Bytes = []
                swap(&again, &deferred)
                let isAdmitted = quotaGate.resumeDeferred()
                try again.withRawBytes { bytes throws(DatabaseError) in
                    var single = CommandReader()
                    try single.receive(bytes) { take($0, isAdmitted: isAdmitted) }
                }
                isMapConfirmed = false
                isHashFound = false
            }
            if deferred.isEmpty { tableAwaitedAt = nil }
            if mode == .open {
                deferredAttempts = 0
                try reader.resume { take($0) }
            }
        } catch {
            fail(error)
        }
        limitInput()
        updateReading()
        if isDraining { endIfAnswered() }
    }

    private func updateReading() {
        guard !isClosed else { return }
        if mode == .open, !isDraining {
            connection.resumeReading()
        } else {
            connection.pauseReading()
        }
    }

    /// Bytes that are no commands, or a certificate that is void: say so and close.
    func fail(_ error: DatabaseError) {
        reply { $0.error(error) }
        mode = .closing
        finishIfDone()
    }

    /// Closes the connection at once. Buffered commands are not executed.
    func disconnect() {
        isDisconnected = true
        mode = .closing
        setLoginPending(false)
        connection.close()
    }

    /// Applies the limits on buffered input, after the reader has run.
    private func limitInput() {
        var share = InputBudget.Share()
        if let allowance {
            share.unauthenticated = allowance.receivedBytes
        } else {
            share.unfinished =
                reader.unfinishedBytes + deferred.count + (transaction?.commands.count ?? 0)
            for key in watched {
                share.unfinished += key.name.count + MemoryLayout<WatchedKey>.stride
            }
        }
        if share != inputShare {
            setInputShare(share)
            router.enforceInputBudget()
        }
        guard let allowance, mode != .closing else { return }
        if router.inputBudget.refuses(share)
            || mode == .open && allowance.isExceeded(announcedBytes: reader.announcedBytes)
        {
            refuseInputBeforeLogin()
        }
    }

    private func setInputShare(_ share: InputBudget.Share) {
        router.inputBudget.replace(inputShare, with: share)
        inputShare = share
    }

    /// Frees the input that was not executed and closes, with `error` as the last reply where the order of replies
    /// allows it. Must not be called from a command.
    func discardInput(_ error: DatabaseError) {
        reader.discard()
        setInputShare(InputBudget.Share())
        guard mode == .open, kept.isEmpty else { return disconnect() }
        forgetTransaction()
        fail(error)
        updateReading()
    }

    /// To be called at the end of every turn while the router parts from its clients, and now and then for one whose
    /// certificate has ended. The connection of one
    /// that is not at work ends; that of another does with an answer (`flush`). `isLast`: there is no more time
    /// for that.
    func part(isLast: Bool) {
        guard !isClosed else { return }
        if isLast { return drain() }
        let isAtWork =
            reader.bufferedBytes > 0 || router.now - repliedAt < RouterLoop.partingTime
        if !isAtWork { endIfAnswered() }
    }

    /// Reads nothing more. The connection ends when every command that came whole is answered.
    private func drain() {
        if !isDraining {
            isDraining = true
            connection.pauseReading()
        }
        endIfAnswered()
    }

    private func endIfAnswered() {
        guard isAnswered, output.isEmpty, !isDirty else { return }
        mode = .closing
        finishIfDone()
    }

    private var isAnswered: Bool { mode == .open && ring.isEmpty && deferred.isEmpty }

    // MARK: Replies out

    /// A slot of the reply ring for a command of so many operations.
    func openSlot(_ id: CommandID, parts: Int = 1, hasValues: Bool = false) -> UInt32 {
        if let reopened {
            ring.reopen(reopened, remaining: parts)
            return reopened
        }
        let hasValues = hasValues || id.operationClass == .get || id.answersFormerValue
        let values = hasValues ? parts * valueBytes : 0
        return ring.open(
            kind: id.rawValue, remaining: parts, weight: commandBytes + values,
            now: tableAwaitedAt ?? router.now)
    }

    private var hasRoom: Bool { ring.count <= Self.slotsLow && ring.weight <= Self.weightMax / 2 }

    /// Takes note of a value that came; false when there is no room for it.
    func admitsValue(of byteCount: Int) -> Bool {
        valueBytes = max(byteCount, valueBytes - valueBytes / 8)
        let held = output.count + stash.count + collectedBytes + connection.pendingWriteBytes
        return byteCount == 0 || held + byteCount <= Self.replyBytesMax
    }

    /// Counts a command that has ended.
    func count(_ operation: OperationClass, _ error: ErrorCode?, slot: UInt32) {
        let result = error.map { CommandResult($0) } ?? .ok
        hasServed = true
        router.statistics.count(operation, result)
        if router.observe(operation, since: ring[slot].opened) { noteSlow(operation, result, slot) }
    }

    /// Writes the reply of slot `serial`, or keeps it until those before it are written.
    func finish(_ serial: UInt32, _ body: (inout RESPWriter) -> Void) {
        guard ring.isHead(serial) else {
            let start = stash.count
            body(&stash)
            ring.stash(serial, start..<stash.count)
            return
        }
        body(&output)
        ring.popHead()
        if ring.stashedCount > 0 { releaseStash() }
        if !isDirty { markDirty() }
        if mode != .open || kept.hasRefused { maybeResume() }
    }

    /// Writes a part of the reply of the oldest slot, which goes out with this turn. `finish` writes the last one.
    func writePart(_ body: (inout RESPWriter) -> Void) {
        body(&output)
        if !isDirty { markDirty() }
    }

    /// A reply that needs nobody's answer.
    func reply(_ body: (inout RESPWriter) -> Void) {
        if let reopened {
            finish(reopened, body)
        } else if ring.isEmpty {
            body(&output)
            if !isDirty { markDirty() }
        } else {
            finish(ring.open(kind: 0, now: router.now), body)
        }
    }

    func reply(_ error: DatabaseError) {
        router.statistics.count(.other, CommandResult(error.code))
        reply { $0.error(error) }
    }

    /// For barriers: everything before is answered.
    func setReplies(_ wanted: Replies) {
        guard wanted != replies else { return }
        if replies == .on { connection.write(output.take()) }
        _ = output.take()
        replies = wanted
    }

    /// What follows a command without reply waits until that is carried out.
    private func endSkip() {
        guard mode == .open else { return }
        if ring.isEmpty { setReplies(.on) } else { mode = .waitingForEarlier }
    }

    private func releaseStash() {
        stash.bytes.withUnsafeBytes { bytes in
            while let range = ring.popStashedHead() {
                output.append(encoded: UnsafeRawBufferPointer(rebasing: bytes[range]))
            }
        }
        if ring.stashedCount == 0 { _ = stash.take() }
    }

    func maybeResume() {
        if kept.hasRefused { markResumable() }
        switch mode {
        case .waitingForEarlier where ring.isEmpty: markResumable()
        case .congested where hasRoom: markResumable()
        case .working where ring.isEmpty: endBarrier()
        case .closing: finishIfDone()
        default: break
        }
    }

    /// A barrier has been answered.
    private func endBarrier() {
        walk = nil
        deferred = []
        goOn()
    }

    private func markDirty() {
        isDirty = true
        router.markDirty(self)
    }

    func markResumable() {
        guard !isResumable, !isClosed else { return }
        isResumable = true
        router.markResumable(self)
    }

    /// Hands the turn's replies to the connection.
    func flush() {
        isDirty = false
        guard !isClosed else { return }
        if !kept.isEmpty, ring.isEmpty { kept.removeAll() }
        if replies != .on { _ = output.take() }
        let byteCount = UInt64(output.count)
        router.statistics.sentBytes += byteCount
        sentBytes += byteCount
        // Not behind AUTH, PING and the like, which clients say ahead of what they want, and not within a
        // pipeline of which a part is still to come.
        let isParted =
            (router.isParting || hasExpired) && hasServed && reader.bufferedBytes == 0
        if isDraining || isParted, isAnswered { mode = .closing }
        if hasServed { hasAsked = true }
        // Of a long reply only a part is there.
        let isPart = if case .some = walk?.reply { true } else { false }
        hasServed = isPart
        repliedAt = router.now
        if mode == .closing, ring.isEmpty {
            return connection.closeAfterWrites(output.take(), linger: Self.linger)
        }
        output.handOut { connection.write($0, reusingUpTo: Self.reusedBytesMax) }
        if isPart { continueWholeReplySoon() }
        if connection.pendingWriteBytes > unreadBytesMax, !isRefusing, mode == .open {
            mode = .congested
            connection.pauseReading()
            awaitReader()
        }
    }

    private func finishIfDone() {
        guard mode == .closing, ring.isEmpty, output.isEmpty, !isDirty else { return }
        connection.closeAfterWrites(linger: Self.linger)
    }

    // MARK: Unread replies

    private var unreadBytesMax: Int {
        readsLate && !router.isFullOfReplies ? Self.unreadBytesMax : Self.unreadBytesHigh
    }

    /// Sees to it that a client which reads when it has sent everything can send it, or hears why not: a
    /// socket that is not read would have both wait for each other.
    private func awaitReader() {
        guard !isAwaitingReader else { return }
        isAwaitingReader = true
        if connection.writtenBytes != takenBytes {
            takenBytes = connection.writtenBytes
            takenAt = router.loop.now
        }
        router.loop.schedule(after: Self.readerPatience) { [weak self] in
            guard let self, !isClosed else { return }
            isAwaitingReader = false
            if mode == .congested, connection.pendingWriteBytes > unreadBytesMax,
                connection.writtenBytes == takenBytes
            {
                if !readsLate {
                    readsLate = true
                } else if router.loop.now - takenAt >= Self.refusalPatience {
                    isRefusing = true
                }
            }
            markResumable()
        }
    }

    /// True after an error reply. `MULTI` is taken all the same, and what is behind it, which must not be carried out
    /// without it and is answered shortly; `EXEC` is refused.
    private func refusesUnread(_ command: ParsedCommand) -> Bool {
        guard isRefusing else { return false }
        let isTaken =
            transaction == nil ? command.argument(0, is: "MULTI") : !command.argument(0, is: "EXEC")
        guard !isTaken else { return false }
        isRefusing = connection.pendingWriteBytes > Self.unreadBytesHigh
        guard isRefusing else { return false }
        if transaction != nil { forgetTransaction() }
        reply(
            DatabaseError(
                .overloaded,
                "too many replies are unread: the limits are \(Self.unreadBytesMax >> 20) MiB"
                    + " per client and \(RouterLoop.unreadBytesMax >> 20) MiB for all clients; read"
                    + " the replies, or pipeline fewer commands"
            ))
        return true
    }

    /// Whether the slot of that destination is still in the ring. Not for a client that has left: its number may be
    /// another's by now.
    func isWaiting(for destination: Destination) -> Bool {
        !isClosed && destination.slot &- ring.head < UInt32(ring.count)
    }
}

extension ClientSession: TCPConnectionDelegate {
    func connectionDidConnect(_ connection: TCPConnection) {}

    func connection(_ connection: TCPConnection, didReceive bytes: UnsafeRawBufferPointer) {
        guard mode == .open else {
            // Reading is paused in every other mode.
            return
        }
        router.tick()
        router.statistics.receivedBytes += UInt64(bytes.count)
        receivedBytes += UInt64(bytes.count)
        if !isReadBufferFull { arrivedAt = router.now }
        hasAskedInVain = false
        isReadBufferFull = bytes.count == EventLoop.readBytesMax
        if !isIdentified {
            identify()
            guard mode == .open else { return }
        }
        allowance?.countRead(of: bytes.count)
        do throws(DatabaseError) {
            try reader.receive(bytes) { take($0) }
        } catch {
            fail(error)
        }
        limitInput()
        if mode != .open { updateReading() }
    }

    func connectionDidDrain(_ connection: TCPConnection) {
        if mode == .congested { markResumable() }
    }

    func connectionDidClose(_ connection: TCPConnection, reason: DatabaseError?) {
        isClosed = true
        mode = .closing
        if let reason, reason.code == .overloaded {
            router.log.warning("client \(address) closed: \(reason.message)")
        }
        if let reason, !isIdentified { noteHandshake(reason) }
        setLoginPending(false)
        setInputShare(InputBudget.Share())
        router.survey(self)
        use(.none)
        router.sessionDidClose(self)
    }
}
