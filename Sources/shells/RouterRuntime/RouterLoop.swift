// The router's event loop: clients on one side, nodes and controllers on the other, and the core
// between them.

import BuildInfo
import Configuration
import Cryptography
import Daemon
import EventLoop
import KVBase
import Metrics
import RESP
import RPC
import RouterCore
import SecurityCore
import ShardCore
import Synchronization
import SystemdSupport
import TelemetryCore
import Trust
import ValueCore
import WireProtocol

/// Everything of a router that lives on its loop's thread.
final class RouterLoop: LoopService {
    /// The longest stop, however long requests may take: below the stop time-out of the unit.
    private static let stopMax = Nanoseconds.seconds(60)
    /// For so long after its last question a load balancer counts as one.
    private static let checkMemory = Nanoseconds.seconds(30)
    /// How long clients that are at work may take to ask for something more, which is answered with the end
    /// of their connection.
    static let partingTime = Nanoseconds.milliseconds(100)
    /// Replies that clients may leave unread, all together, before one that does not read is refused.
    static let unreadBytesMax = 512 << 20
    /// Descriptors that clients leave alone, besides two for each node: for controllers, the admin server
    /// and files.
    private static let descriptorsKept = 48
    /// Nodes are pinged so often, and count as unreachable when they are silent for so long.
    private static let pingInterval = Nanoseconds.milliseconds(250)
    static let silenceMax = Nanoseconds.seconds(1)
    /// A client that disconnects after waiting this long for a response is taken to have timed out.
    private static let clientTimeoutMin = Nanoseconds.milliseconds(100)
    private static let quotaInterval = Nanoseconds.milliseconds(500)
    /// As `kvrouter.socket` has it: those who come while the router restarts wait in this queue.
    private static let backlog = 4_096

    let loop: EventLoop
    private(set) var options: RouterOptions
    let log: ComponentLog
    let status: RouterStatus
    private(set) var transport: RPCTransport!
    let keyring: Keyring
    let telemetry: TelemetryReporter
    private(set) var controllers: ControllerLink!
    var core: RequestRouter
    /// Operations on quorum tables, and what they want done.
    var quorum: QuorumRouter
    var quorumEffects = QuorumEffects()
    var isDrawingNumber = false
    var cursors = CursorTable(first: UInt64.random(in: 1...1 << 51))
    /// For RANDOMKEY and HRANDFIELD.
    var random = SeededRandom(seed: UInt64.random(in: 0 ... .max))
    var growth = HashGrowth()
    /// What is sent of an update, while it is handed to the core.
    var updates = ByteWriter()
    @exclusivity(unchecked) var statistics = RouterStatistics()
    /// Since the last telemetry report.
    @exclusivity(unchecked) var slowestRequest = Nanoseconds.zero
    var slowLog = SlowLog()
    var usage: UsageTracker
    @exclusivity(unchecked) var meter = ClientMeter()
    @exclusivity(unchecked) var quotas = QuotaLimiter()
    /// The time of the event that is being handled.
    @exclusivity(unchecked) private(set) var now: Instant
    let startTime: Instant
    private let descriptorsMax: Int

    /// By the core's client number.
    @exclusivity(unchecked) private(set) var sessions: [ClientSession?] = []
    private(set) var sessionCount = 0
    private var lastSessionSerial: UInt64 = 0
    private(set) var listeners: [TCPListener] = []
    /// Who clients are, as the cluster has it.
    var access: AccessPolicy
    var pendingLogins = PendingLogins<ClientSession>()
    var inputBudget = InputBudget()
    private let refused: RefusedClients
    private(set) var passwords: PasswordChecks!
    private(set) var nodes: [NodeID: NodeClient] = [:]
    private var cluster: UInt64 = 0
    /// In the numbers of writes.
    private let name = UInt64.random(in: 1...UInt64.max)
    /// In force, as controllers said.
    private(set) var level = FormatVersion.first
    private var effects = RouterEffects()
    /// Sessions with replies to write, and those that may go on, this turn.
    @exclusivity(unchecked) private var dirty: [ClientSession] = []
    private var resumable: [ClientSession] = []
    /// Who waits to hear whether a table is gone. For look-up only.
    private var askers: [TableID: [(DatabaseError?) -> Void]] = [:]
    private var timer: LoopTimer?
    private var timerAt = Instant.distantFuture
    private var isControllerTimerArmed = false
    var lastPublished = Instant.origin
    /// Groups whose leader is unknown or out of reach, and since when; seen when the status is published.
    var unreachedSince: [GroupID: Instant] = [:]
    /// Clients leave more replies unread than the router wants to hold; seen when the status is published.
    var isFullOfReplies = false
    /// Who answered the operation at hand, and when it was taken over; nil when no node did.
    @exclusivity(unchecked) private(set) var answering: (node: NodeID, submitted: Instant)?
    /// The same of a quorum table: the routed key that is being answered.
    var answeredKey: Bytes = []
    /// When KV.READY was asked for last.
    var checkedAt: Instant?
    private var phase = Phase.serving
    /// Of all that held since the start: requests may still be tried for so long.
    private var longestDeadline: Nanoseconds

    /// A router ends step by step.
    private enum Phase {
        case serving
        /// Serves on while load balancers learn that it stops.
        case leaving
        /// Has no listener any more. Sessions end where that costs clients nothing; the loop ends with the
        /// last of them.
        case parting
        /// Reads nothing more, and answers what was asked.
        case draining
        case ended
    }

    init(
        loop: EventLoop, options: RouterOptions, credentials: Credentials, status: RouterStatus,
        log: ComponentLog
    ) throws(DatabaseError) {
        self.loop = loop
        self.options = options
        self.status = status
        self.log = log
        refused = RefusedClients(loop: loop)
        core = RequestRouter(tuning: options.tuning)
        core.setSlowBound(options.slowRequest)
        core.setZone(options.zone)
        quorum = QuorumRouter(tuning: options.tuning)
        quorum.setZone(options.zone)
        access = AccessPolicy(credentials.state, ownPasswords: options.ownPasswords)
        longestDeadline = options.tuning.requestDeadline
        now = loop.now
        startTime = now
        usage = UsageTracker(now: now)
        keyring = Keyring(credentials, loop: loop, log: log)
        telemetry = TelemetryReporter(loop: loop, keyring: keyring)
        descriptorsMax = Int(ProcessMetrics.maxFileDescriptors() ?? 1_024)
        // Before the transport's own hook: what this sends leaves in the same turn.
        loop.onTurnEnd { [unowned self] in endTurn() }
        transport = RPCTransport(loop: loop)
        passwords = PasswordChecks(loop: loop)
        keyring.secure(transport)
        keyring.knowsNode = { [unowned self] in core.map.nodes[$0].map(\.name) ?? $1 == $1 }
        let accept: (TCPConnection) -> Void = { [unowned self] in self.accept($0) }
        for descriptor in options.inheritedSockets {
            listeners.append(
                try TCPListener(loop: loop, adoptingFileDescriptor: descriptor, accept: accept))
        }
        if listeners.isEmpty {
            listeners.append(
                try TCPListener(
                    loop: loop, address: options.listen, backlog: Self.backlog, accept: accept))
        }
        // Behind the listener: controllers are told where it listens.
        controllers = ControllerLink(router: self, addresses: options.controllers)
        keyring.onChange { [unowned self] in followKeyring() }
        keyring.start { options.controllers }
        loop.schedule(
            after: TelemetryReporter.firstReportDelay, repeating: TelemetryReport.interval
        ) {
            [unowned self] in reportTelemetry()
        }
        loop.schedule(after: .seconds(1), repeating: .seconds(1)) { [unowned self] in
            controllers.ping()
        }
        loop.schedule(after: Self.pingInterval, repeating: Self.pingInterval) { [unowned self] in
            for node in nodes.values { node.ping() }
        }
        loop.schedule(after: Self.surveyInterval, repeating: Self.surveyInterval) {
            [unowned self] in
            tick()
            surveySessions()
        }
        loop.schedule(after: Self.deadlineInterval, repeating: Self.deadlineInterval) {
            [unowned self] in
            tick()
            for session in sessions { session?.enforceDeadlines(interval: Self.deadlineInterval) }
        }
        loop.schedule(after: Self.usageInterval, repeating: Self.usageInterval) { [unowned self] in
            tick()
            publishUsage()
        }
        loop.schedule(after: Self.quotaInterval, repeating: Self.quotaInterval) { [unowned self] in
            if quotas.hasQuotas { controllers.report(quotas.takeReport(now: loop.now)) }
            let statistics = quotas.statistics
            status.quotas.withLock { $0 = statistics }
        }
    }

    /// Where clients reach it.
    var localAddress: SocketAddress { listeners.first?.localAddress ?? options.listen }

    func hello(expecting node: NodeID) -> Hello {
        Hello(
            role: .router, cluster: cluster, expects: node, name: options.name,
            addresses: [
                (options.announced ?? localAddress).description, options.advertisedAdmin,
            ], version: BuildInfo.version, levels: .own(from: level),
            supportsTelemetry: true)
    }

    /// Takes over the cluster's number from the first controller that tells it.
    func learn(cluster: UInt64) {
        if self.cluster == 0 { self.cluster = cluster }
    }

    /// A controller announces the cluster format version.
    func hear(_ levels: ControllerStanding.Levels) {
        level = max(level, levels.inForce)
        if level >= .second { core.numberWrites(as: name) }
    }

    /// Nodes have forms for plain keys, deadlines and transactions.
    var hasPlainKeys: Bool { level >= .second }
    /// The first controller that answers tells the level, and then the map.
    var knowsLevel: Bool { core.map.revision != .none }

    /// Nodes take reads that any replica may answer, and writes that say who has to have them.
    var knowsRequestLevels: Bool { level >= .fourth }

    /// Nodes of the first level take no longer request for a list than a value may be.
    var listRequestBytesMax: Int {
        level < .second ? Limits.valueBytesMax : Limits.listRequestBytesMax
    }

    /// Reads the clock once per event.
    func tick() { now = loop.now }

    // MARK: Clients

    /// `clients.max`, or fewer if descriptors run out first.
    var sessionsMax: Int {
        min(options.clientsMax, max(1, descriptorsMax - Self.descriptorsKept - 2 * nodes.count))
    }

    private func accept(_ connection: TCPConnection) {
        guard sessionCount < sessionsMax || evictPendingLogin(for: connection) else {
            refuse(connection)
            return
        }
        lastSessionSerial += 1
        sessionCount += 1
        statistics.acceptedClients += 1
        let client = core.openClient()
        let session = ClientSession(
            router: self, connection: connection, client: client, serial: lastSessionSerial)
        // Whoever may not speak plain text hears so from the session.
        connection.accept(keyring.clients, plain: true)
        while sessions.count <= Int(client) { sessions.append(nil) }
        sessions[Int(client)] = session
        session.classifySilentClient()
    }

    private func refuse(_ connection: TCPConnection) {
        statistics.refusedClients += 1
        refused.add(connection, security: keyring.clients, isProxy: isProxy(connection))
        let isByChoice = sessionCount >= options.clientsMax
        log.warning(
            "client refused: "
                + (isByChoice
                    ? "clients.max is reached"
                    : "the open file limit is reached; raise it (LimitNOFILE=)"),
            [LogField("clients", sessionCount), LogField("open_files_allowed", descriptorsMax)])
    }

    func sessionDidClose(_ session: ClientSession) {
        if !session.ring.isEmpty {
            tick()
            statistics.abandonedRequests += session.requestsWaiting(over: Self.clientTimeoutMin)
        }
        core.closeClient(session.client)
        if quorum.pendingOperations > 0 { quorum.closeClient(session.client) }
        sessions[Int(session.client)] = nil
        sessionCount -= 1
    }

    func markDirty(_ session: ClientSession) { dirty.append(session) }
    func markResumable(_ session: ClientSession) { resumable.append(session) }

    // MARK: Nodes

    /// Whether an operation on the group could leave now.
    func reachesLeader(of group: GroupID) -> Bool {
        core.map.leader(of: group).map { core.isOpen($0.node) } ?? false
    }

    /// Nodes whose connection was refused or broke and is not made again, in order.
    var lostNodes: [NodeID] { nodes.keys.sorted().filter { nodes[$0]?.isLost == true } }

    func nodeDidOpen(_ node: NodeID) {
        tick()
        core.nodeDidOpen(node, now: now, into: &effects)
        quorum.nodeDidOpen(node)
        publishStatus()
    }

    func nodeDidClose(_ node: NodeID, wasRefused: Bool) {
        tick()
        let wasOpen = core.isOpen(node)
        core.nodeDidClose(node, now: now, into: &effects)
        quorum.nodeDidClose(node, now: now, core.map, into: &quorumEffects)
        if wasRefused, !wasOpen { controllers.reportUnreachable(node) }
        publishStatus()
    }

    /// It carries out nothing more on this connection, which ends now.
    func nodeDidFinish(_ node: NodeID) {
        tick()
        core.nodeDidClose(node, hasFinished: true, now: now, into: &effects)
        quorum.nodeDidClose(node, now: now, core.map, into: &quorumEffects)
        publishStatus()
    }

    func receiveResponses(
        from node: NodeID, _ body: UnsafeRawBufferPointer
    ) throws(DatabaseError) {
        tick()
        var reader = ByteReader(body)
        while !reader.isAtEnd {
            let response = try Response(from: &reader)
            var hint: (term: Term, node: NodeID)?
            if response.error == .notLeader {
                var payload = ByteReader(response.payload)
                if let read = try? LeaderHint(from: &payload), payload.isAtEnd {
                    hint = (read.term, read.node)
                }
            }
            let verdict = core.receive(
                from: node, token: response.token, error: response.error,
                holders: response.flags.holders, hint: hint,
                claimant: OperationAnswer(response).claimant, now: now, into: &effects)
            deliver(response, verdict, from: node)
        }
    }

    /// A node tells what became of writes that a former leader has not answered.
    func receiveFates(from node: NodeID, _ body: UnsafeRawBufferPointer) throws(DatabaseError) {
        tick()
        var reader = ByteReader(body)
        let group: GroupID = try reader.read()
        let term: Term = try reader.read()
        var fates: [WriteResolution] = []
        var responses: [(write: Response, read: Response, headByteCount: Int)] = []
        while !reader.isAtEnd {
            let serial = try reader.readUInt32()
            let response = try Response(from: &reader)
            let headByteCount = Int(try reader.readUInt8())
            let hasPrevious = headByteCount > 0
            fates.append(
                WriteResolution(
                    token: response.token, serial: serial, error: response.error,
                    hasPrevious: hasPrevious))
            var previous = response
            if hasPrevious {
                previous.error = nil
                previous.sequencer = try reader.readSequencer()
                previous.flags = previous.sequencer == .zero ? [] : .found
                previous.payload = try reader.readSlice()
            }
            responses.append((response, previous, headByteCount))
        }
        let verdicts = core.receive(
            fates, from: node, of: group, in: term, now: now, into: &effects)
        for (response, verdict) in zip(responses, verdicts) {
            for read in verdict.reads {
                var answer = response.read
                if case .deliver(_, .get, _) = read {
                    answer.payload = UnsafeRawBufferPointer(
                        rebasing: answer.payload.dropFirst(response.headByteCount))
                }
                deliver(answer, read, from: node)
            }
            deliver(response.write, verdict.write, from: node)
        }
    }

    private func deliver(_ response: Response, _ verdict: ResponseVerdict, from node: NodeID) {
        guard case .deliver(let destination, let code, let submitted) = verdict else { return }
        observe(code, took: now - submitted)
        answering = (node, submitted)
        defer { answering = nil }
        // An answer before this one may have ended its client.
        sessions[Int(destination.client)]?.receive(destination, OperationAnswer(response))
    }

    // MARK: Map

    /// Takes over an update; false when a full one is needed.
    func take(_ update: MapUpdate) -> Bool {
        tick()
        let held = core.map.revision
        // A controller that is behind tells nothing new, except perhaps about leaders.
        if update.to < held || (update.to == held && !update.isFull) {
            for case .leader(let leader) in update.changes {
                core.observe(leader, now: now, into: &effects)
            }
            publishStatus()
            return true
        }
        let isTaken = core.apply(update, now: now, into: &effects)
        guard isTaken || update.isFull else { return false }
        if !isTaken {
            // To ask again would bring the same; its tables are served as far as they are whole.
            log.error(
                "invalid cluster map: the shards of a table do not cover its whole key range",
                [LogField("revision", update.to.ofMap)])
        }
        statistics.mapUpdates += 1
        quorum.follow(core.map, now: now, into: &quorumEffects)
        connectNodes()
        publishStatus()
        return true
    }

    /// A node says that it leads.
    func observe(_ leader: GroupLeader) {
        tick()
        core.observe(leader, now: now, into: &effects)
        core.ask(leader, now: now, into: &effects)
    }

    private func connectNodes() {
        for node in core.map.nodes.elements where nodes[node.id]?.address != node.rpcAddress {
            nodes[node.id]?.close()
            do throws(DatabaseError) {
                let address = try SocketAddress.parse(node.rpcAddress)
                nodes[node.id] = NodeClient(
                    node: node.id, address: address, text: node.rpcAddress, router: self)
            } catch {
                log.error("node \(node.name) cannot be reached: \(error.message)")
            }
        }
        for (id, client) in nodes where core.map.nodes[id] == nil {
            nodes[id] = nil
            client.close()
        }
    }

    // MARK: Turns

    private func endTurn() {
        tick()
        // A reply may let a session go on, whose commands may fail at once, and so on; every round
        // answers commands that came from outside, so this ends.
        repeat {
            settleEffects()
            settleQuorumEffects()
            resumeSessions()
        } while !effects.isEmpty || !quorumEffects.isSettled || !resumable.isEmpty
        if !dirty.isEmpty || core.hasUnsent { statistics.busyTurns += 1 }
        core.flush { node, body, _ in nodes[node]?.send(body) }
        flushQuorum()
        for session in dirty { session.flush() }
        dirty.removeAll(keepingCapacity: true)
        core.forgetSlow()
        armTimer()
        if now - lastPublished >= .milliseconds(100) { publishStatus() }
        if isParting { part() }
    }

    private func settleEffects() {
        guard !effects.isEmpty else { return }
        var current = RouterEffects()
        swap(&current, &effects)
        for node in current.unreachable { controllers.reportUnreachable(node) }
        for (node, inquiry) in current.inquiries { nodes[node]?.send(inquiry) }
        if current.wantsMapRefresh { controllers.refresh(now: now) }
        for table in current.unknownTables { ask(about: table) }
        for failure in current.failures {
            // The client may have left since.
            sessions[Int(failure.destination.client)]?.answer(failure.destination, failure.error)
        }
    }

    /// Finds out whether a table that claims a name is newer than the map, or gone, once for all who ask meanwhile. `then`
    /// hears of an error.
    func ask(about table: TableID, _ then: @escaping (DatabaseError?) -> Void = { _ in }) {
        guard askers[table] == nil else { return askers[table]!.append(then) }
        askers[table] = [then]
        confirmMap(about: table)
    }

    private func confirmMap(about table: TableID) {
        let hadLeft = core.formerName(of: table) != nil
        controllers.request(.confirmMap) { [unowned self] error in
            // The answer has not waited for a drop that came behind the question.
            if error == nil, !hadLeft, core.formerName(of: table) != nil {
                return confirmMap(about: table)
            }
            core.settle(table, isMapConfirmed: error == nil, now: now, into: &effects)
            for asker in askers.removeValue(forKey: table) ?? [] { asker(error) }
        }
    }

    private func resumeSessions() {
        guard !resumable.isEmpty else { return }
        var current: [ClientSession] = []
        swap(&current, &resumable)
        for session in current { session.resume() }
    }

    private func armTimer() {
        let wake = min(core.nextWake ?? .distantFuture, quorum.nextWake ?? .distantFuture)
        // One that is late slept with the machine.
        guard wake < .distantFuture, wake < timerAt || timerAt <= now else { return }
        timer?.cancel()
        timerAt = wake
        timer = loop.schedule(after: wake - loop.now) { [unowned self] in
            timer = nil
            timerAt = .distantFuture
            tick()
            core.advance(now: now, into: &effects)
            quorum.advance(now: now, core.map, into: &quorumEffects)
        }
    }

    /// Sees to it that waiting table requests are looked at.
    func wakeForControllers() {
        guard !isControllerTimerArmed else { return }
        isControllerTimerArmed = true
        loop.schedule(after: .milliseconds(50)) { [unowned self] in
            isControllerTimerArmed = false
            tick()
            if controllers.advance(now: now) { wakeForControllers() }
        }
    }

    // MARK: Reload

    /// Requests under way keep their deadline, clients their connection; who has said a password need
    /// not say the new one.
    func reload(_ settings: Settings) {
        options.follow(settings)
        core.setRequestDeadline(options.tuning.requestDeadline)
        quorum.setRequestDeadline(options.tuning.requestDeadline)
        core.setSlowBound(options.slowRequest)
        longestDeadline = max(longestDeadline, options.tuning.requestDeadline)
        renewAccess()
    }

    // MARK: Stopping

    var isStopping: Bool { phase != .serving }
    var isParting: Bool { phase == .parting || phase == .draining }

    /// KV.READY says no from now on. Where a load balancer asks for it, clients are served until it has
    /// heard that.
    func stop() {
        guard !isStopping else { return }
        phase = .leaving
        let isBalanced = checkedAt.map { loop.now - $0 < Self.checkMemory } ?? false
        let delay = isBalanced ? options.stopDelay : .zero
        guard delay > .zero else { return leave(within: Self.stopMax) }
        log.info("shutting down: still serving until load balancers notice")
        loop.schedule(after: delay) { [unowned self] in leave(within: Self.stopMax - delay) }
    }

    /// Accepts nobody any more, and ends the loop when all that was asked is answered and written.
    /// A socket that systemd keeps goes on taking connections for the next process.
    private func leave(within time: Nanoseconds) {
        for listener in listeners { listener.close() }
        controllers.tell(meter.take())
        // What clients had sent by now is in their sockets: one more turn takes it in.
        loop.schedule(after: .milliseconds(1)) { [unowned self] in phase = .parting }
        loop.schedule(after: Self.partingTime) { [unowned self] in
            if phase == .parting { phase = .draining }
        }
        loop.schedule(after: min(longestDeadline + .seconds(1), time)) { [unowned self] in
            finishStop()
        }
    }

    private func part() {
        for session in sessions { session?.part(isLast: phase == .draining) }
        if sessionCount == 0, core.pendingOperations == 0, quorum.pendingOperations == 0 {
            finishStop()
        }
    }

    private func finishStop() {
        guard phase != .ended else { return }
        phase = .ended
        reportTelemetry(isLast: true)
        controllers.close()
        for client in nodes.values { client.close() }
        loop.stop()
    }

    /// Lets go of everything, after the loop has ended.
    func close() {
        passwords.close()
        telemetry.close()
        keyring.close()
        (sessions, dirty, resumable) = ([], [], [])
        pendingLogins = PendingLogins()
        nodes = [:]
    }
}
