import KVBase
import LeaderCommands
import RedisCommands
import SecurityCore
import ShardCore
import WireProtocol

/// A router without its I/O: the state that all client sessions share. The host delivers a batch of events to it and to
/// its sessions, then calls `endTurn`, which sends the requests and replies. The same seed and events give the same
/// output.
public final class Router {
    public enum Shutdown {
        case none
        /// The router closes each session as soon as it can do so without losing a command.
        case closingIdle
        /// Sessions read no more input, and close once they have answered the commands that they have received.
        case draining
    }

    /// During a shutdown, how long a connection must be idle before it is closed. A client that sends another command
    /// within this time is closed after the reply instead.
    public static let idleCloseDelay = Nanoseconds.milliseconds(100)
    /// A client that disconnects after waiting this long for a response is taken to have timed out.
    private static let clientTimeoutMin = Nanoseconds.milliseconds(100)
    private static let statusInterval = Nanoseconds.milliseconds(100)

    unowned let host: any RouterHost
    @exclusivity(unchecked) private(set) var settings: RouterSettings
    /// The time of the current event.
    @exclusivity(unchecked) public private(set) var now: Instant
    public let startTime: Instant
    /// The cluster's format version, or `.lowest` until a controller has announced it.
    @exclusivity(unchecked) public private(set) var formatVersion = FormatVersion.lowest
    @exclusivity(unchecked) public var shutdown = Shutdown.none

    public let clients = ClientRegistry()
    let memory: RouterMemory
    private(set) var access: AccessPolicy
    @exclusivity(unchecked) public var quotas = QuotaLimiter()
    @exclusivity(unchecked) var fullWindows = FullWindows()

    /// Routes operations to groups. Accesses cannot overlap: only `flush` calls out, and `RouterHost.send` does not call back.
    @exclusivity(unchecked) public internal(set) var core: RequestRouter
    @exclusivity(unchecked) var effects = RouterEffects()
    public internal(set) var quorum: QuorumRouter
    var quorumEffects = QuorumEffects()
    var isRequestingNumber = false
    /// A random ID of this router process, new at each start. It is part of the `RequestNumber` of each write.
    private let name: UInt64
    /// Groups whose leader was unknown or unreachable at the last `updateStatus`, and since when.
    @exclusivity(unchecked) private(set) var unreachedSince: [GroupID: Instant] = [:]
    /// For each table that the map lacks, the callers that wait for a controller to tell whether it was dropped.
    private var waiters: [TableID: [(DatabaseError?) -> Void]] = [:]
    private var creations:
        [DatabaseID: [(objection: () -> DatabaseError?, completion: (DatabaseError?) -> Void)]] =
            [:]

    private(set) lazy var hub = HubLink(router: self, memberID: name)
    private(set) lazy var subscribers = Subscribers(router: self)
    private lazy var orphans = OrphanedPrograms(router: self)
    private(set) lazy var keyCounter = KeyCounter(router: self)

    let waits = WaitRegistry()
    @exclusivity(unchecked) var outgoing = OutgoingPrograms()
    var incoming = IncomingReplies()
    /// Whether a timer is set to start the fetches that wait for memory.
    var isPollingFetches = false
    /// The replies of the program whose response is being handled, and their size in bytes, if they were fetched in
    /// pieces; otherwise nil.
    @exclusivity(unchecked) var fetchedReplies: (replies: [Bytes], byteCount: Int)?
    var kills = ScriptKills()
    var cursors: CursorTable
    /// The source of randomness for RANDOMKEY and HRANDFIELD.
    var generator: SeededRandom
    @exclusivity(unchecked) var links = LinkReporter()
    @exclusivity(unchecked) var sharding = ShardingSurvey()
    var scriptCache = ScriptCache()
    /// Scratch space for encoding an update.
    @exclusivity(unchecked) var updates = ByteWriter()

    @exclusivity(unchecked) public internal(set) var statistics = RouterStatistics()
    @exclusivity(unchecked) var commandStatistics = CommandStatistics()
    var errorStatistics = ErrorStatistics()
    @exclusivity(unchecked) public var meter = ClientMeter()
    /// Whether nodes report the CPU time of requests. Until the first report, the router estimates it from counts.
    @exclusivity(unchecked) private(set) var receivesCosts = false
    public internal(set) var slowLog = SlowLog()
    /// The latencies that have not been reported to the host yet.
    @exclusivity(unchecked) private var latencies = LatencySamples()
    private var usage: [UsageKey: Usage] = [:]
    private var statusUpdatedAt = Instant.origin
    /// The node whose response is being handled, and when its operation was submitted; nil at other times.
    /// `answeredKey` is likewise the routed key of the quorum operation that is being answered. The slow log records
    /// both.
    @exclusivity(unchecked) private(set) var answering: (node: NodeID, submitted: Instant)?
    var answeredKey: Bytes = []

    /// Creates a router. `host` must outlive it. `seed` must differ between routers, and between runs of the same
    /// router.
    public init(
        host: any RouterHost, settings: RouterSettings, security: SecurityState, seed: UInt64
    ) {
        self.host = host
        self.settings = settings
        now = host.now
        startTime = now
        memory = RouterMemory(bytesMax: settings.budgetBytes)
        access = AccessPolicy(security, ownPassword: settings.password)
        core = RequestRouter(tuning: settings.tuning)
        core.tuning.slowAfter = settings.slowRequest
        core.setZone(settings.zone)
        quorum = QuorumRouter(tuning: settings.tuning)
        quorum.setZone(settings.zone)
        generator = SeededRandom(seed: seed)
        name = max(1, generator.next())
        cursors = CursorTable(seed: generator.next())
        memory.router = self
        core.numberWrites(as: name)
        tagUsers()
    }

    /// Updates `now` from the host's clock. Call this once per event.
    public func tick() { now = host.now }

    // MARK: Configuration

    /// Applies new settings. Requests in flight keep their deadline, and clients that gave the old password stay logged in.
    public func reload(_ settings: RouterSettings) {
        self.settings = settings
        core.tuning.requestDeadline = settings.tuning.requestDeadline
        quorum.tuning.requestDeadline = settings.tuning.requestDeadline
        core.tuning.slowAfter = settings.slowRequest
        renewAccess(access.state, access.formerAuthorities)
    }

    /// Applies a new security state. `formerAuthorities` are the CAs that are no longer trusted, in DER.
    public func setSecurity(_ state: SecurityState, formerAuthorities: [Bytes]) {
        guard state != access.state || formerAuthorities != access.formerAuthorities else { return }
        renewAccess(state, formerAuthorities)
    }

    private func renewAccess(_ state: SecurityState, _ formerAuthorities: [Bytes]) {
        access = AccessPolicy(
            state, ownPassword: settings.password, formerAuthorities: formerAuthorities)
        tagUsers()
        var accountCache: [Bytes: Account?] = [:]
        for session in clients.all {
            session.authenticator.accessDidChange(accountCache: &accountCache)
        }
    }

    private func tagUsers() {
        core.tagUsers(access.state.users.map { UserKey($0.name) })
    }

    var requiresTLS: Bool { settings.takesOnlyTLS || access.state.mode == .require }

    /// Adopts the cluster format version that a controller has announced, unless the router already knows a higher
    /// version.
    public func raiseFormatVersion(to announced: FormatVersion) {
        formatVersion = max(formatVersion, announced)
    }

    var hasMap: Bool { core.map.revision != .none }

    // MARK: Clients

    private var hasUsers: Bool { !access.state.users.isEmpty }

    /// Whether a new client may connect, given a `limit` on connections. A refusal is counted in `statistics`.
    public func admitClient(from address: @autoclosure () -> SocketAddress, limit: Int) -> Bool {
        let hasSpace = clients.admit(
            from: address().host, limit: limit, hasUsers: hasUsers, now: host.now)
        if !hasSpace { statistics.refusedClients += 1 }
        return hasSpace
    }

    public func openSession(on transport: any ClientTransport) -> ClientSession {
        statistics.acceptedClients += 1
        let session = ClientSession(
            Connection(
                self, transport: transport, client: core.openClient(),
                serial: statistics.acceptedClients))
        clients.insert(session, hasUsers: hasUsers)
        session.authenticator.classifySilentClient()
        return session
    }

    /// Attributes a connection to its current user, for the connection limit and for its requests. Call this when the
    /// connection's account has changed.
    func userDidChange(of connection: Connection) {
        // After closing, another session may have the client number.
        guard clients[connection.client]?.connection === connection else { return }
        clients.setUser(UserKey(connection.userName), of: connection)
        core.setUser(connection.user, of: connection.client)
    }

    func sessionDidClose(_ session: ClientSession) {
        if !session.pipeline.replies.ring.isEmpty {
            tick()
            statistics.abandonedRequests += session.requestsWaiting(over: Self.clientTimeoutMin)
        }
        if !orphans.adopt(session) { core.closeClient(session.pipeline.client) }
        outgoing.removeAll(of: session.pipeline.client)
        kills.removeAll(of: session.pipeline.client)
        waits.cancel(session.pipeline.client, core.map)
        if quorum.pendingOperations > 0 { quorum.closeClient(session.pipeline.client) }
        subscribers.removeAll(of: session.pipeline.client)
        clients.remove(session)
    }

    // MARK: Nodes

    /// Whether the group has a known leader, and the connection to it is open.
    func reachesLeader(of group: GroupID) -> Bool {
        core.map.leader(of: group).map { core.isOpen($0.node) } ?? false
    }

    public func nodeDidOpen(_ node: NodeID) {
        tick()
        core.nodeDidOpen(node, now: now, into: &effects)
        quorum.nodeDidOpen(node)
        updateStatus()
    }

    /// Handles a connection to a node that has ended or could not be opened. If an attempt to connect `wasRefused`,
    /// reports the node as unreachable. `hasFinished` means that the node has announced that it will execute none of
    /// the outstanding requests.
    public func nodeDidClose(_ node: NodeID, wasRefused: Bool, hasFinished: Bool = false) {
        tick()
        let wasOpen = core.isOpen(node)
        let owesReplies = cancelFetches(from: node)
        core.nodeDidClose(node, hasFinished: hasFinished && !owesReplies, now: now, into: &effects)
        waits.nodeDidClose(node)
        quorum.nodeDidClose(node, now: now, core.map, into: &quorumEffects)
        hub.nodeDidClose(node, hasFinished: hasFinished)
        if wasRefused, !wasOpen { host.reportUnreachable(node) }
        updateStatus()
    }

    public func receiveResponses(
        from node: NodeID, _ body: UnsafeRawBufferPointer
    ) throws(DatabaseError) {
        tick()
        memory.didGrow(by: body.count)
        var reader = ByteReader(body)
        while !reader.isAtEnd {
            let response = try Response(from: &reader)
            if response.payload.first == ReplyTransfer.tag,
                try fetchesReplies(of: response, from: node)
            {
                continue
            }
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
                claimant: OperationResponse(response).claimant, now: now, into: &effects)
            deliver(OperationResponse(response), verdict, from: node)
        }
    }

    public func receiveWaitNotices(from node: NodeID, _ body: UnsafeRawBufferPointer)
        throws(DatabaseError)
    {
        var reader = ByteReader(body)
        while !reader.isAtEnd { waits.receive(try WaitNotice(from: &reader), from: node) }
    }

    /// Handles a node's report on requests that it has yet to answer: charges their CPU time to their clients or, for a
    /// keep-alive entry, extends the client's deadlines.
    public func receiveCosts(from node: NodeID, _ body: UnsafeRawBufferPointer)
        throws(DatabaseError)
    {
        if body.isEmpty { receivesCosts = true }
        var reader = ByteReader(body)
        var hasTicked = false
        while !reader.isAtEnd {
            let cost = try RequestCost(from: &reader)
            if !cost.isKeepAlive { receivesCosts = true }
            guard let destination = core.destination(of: cost.token, sentTo: node) else { continue }
            guard cost.isKeepAlive else {
                clients[destination.client]?.usage.charge(cost, destination)
                continue
            }
            if !exchange(&hasTicked, with: true) { tick() }
            core.extendDeadlines(of: destination.client, now: now)
        }
    }

    /// Handles a node's report of the additional quota cost of requests that it has yet to answer. The quotas are
    /// charged even if the client has left or timed out.
    public func receiveSurcharges(from node: NodeID, _ body: UnsafeRawBufferPointer)
        throws(DatabaseError)
    {
        guard quotas.hasQuotas else { return }
        tick()
        var reader = ByteReader(body)
        while !reader.isAtEnd {
            let surcharge = try Surcharge(from: &reader)
            guard let user = core.user(of: surcharge.token, sentTo: node) else { continue }
            let amounts = QuotaAmounts(
                requests: UInt64(surcharge.requests), bytes: UInt64(surcharge.bytes))
            quotas.charge(
                .surcharge(amounts), user: user, table: core.map.tables[surcharge.table]?.name,
                now: now)
        }
    }

    /// Handles a new leader's report on the outcomes of writes that a former leader has not answered, and delivers the
    /// resulting responses to the clients.
    public func receiveResolutions(from node: NodeID, _ body: UnsafeRawBufferPointer)
        throws(DatabaseError)
    {
        tick()
        var reader = ByteReader(body)
        let group: GroupID = try reader.read()
        let term: Term = try reader.read()
        var resolutions: [WriteResolution] = []
        var responses: [(write: Response, read: Response, headByteCount: Int)] = []
        while !reader.isAtEnd {
            let serial = try reader.readUInt32()
            let response = try Response(from: &reader)
            let headByteCount = Int(try reader.readUInt8())
            let hasPrevious = headByteCount > 0
            var previous = response
            if hasPrevious {
                previous.error = nil
                previous.sequencer = try reader.readSequencer()
                previous.flags = previous.sequencer == .zero ? [] : .found
                previous.payload = try reader.readSlice()
            }
            if response.payload.first == ReplyTransfer.tag,
                try fetchesReplies(of: response, from: node, resolution: (serial, group, term))
            {
                continue
            }
            resolutions.append(
                WriteResolution(
                    token: response.token, serial: serial, error: response.error,
                    hasPrevious: hasPrevious))
            responses.append((response, previous, headByteCount))
        }
        let verdicts = core.receive(
            resolutions, from: node, of: group, in: term, now: now, into: &effects)
        for (response, verdict) in zip(responses, verdicts) {
            for read in verdict.reads {
                var reply = response.read
                if case .deliver(_, .get, _) = read {
                    reply.payload = UnsafeRawBufferPointer(
                        rebasing: reply.payload.dropFirst(response.headByteCount))
                }
                deliver(OperationResponse(reply), read, from: node)
            }
            deliver(OperationResponse(response.write), verdict.write, from: node)
        }
    }

    func deliver(_ response: OperationResponse, _ verdict: ResponseVerdict, from node: NodeID) {
        guard case .deliver(let destination, let code, let submitted) = verdict else { return }
        observe(code, took: now - submitted)
        answering = (node, submitted)
        defer { answering = nil }
        if let session = clients[destination.client] {
            session.responses.receiveFromNode(destination, response)
        } else {
            // Each ignores the responses for other clients, and for those that an earlier response has ended.
            orphans.receive(destination, response)
            keyCounter.receive(destination, response)
        }
    }

    // MARK: Map

    /// Applies an update to the cluster map; from an outdated update it takes only the leaders. Returns false if an
    /// incremental update cannot be applied, so that the caller must request a full map.
    public func apply(_ update: MapUpdate) -> Bool {
        tick()
        let held = core.map.revision
        // A controller that is behind tells nothing new, except perhaps about leaders.
        if update.to < held || (update.to == held && !update.isFull) {
            for case .leader(let leader) in update.changes {
                core.observe(leader, now: now, into: &effects)
            }
            updateStatus()
            return true
        }
        let isTaken = core.apply(update, now: now, into: &effects)
        guard isTaken || update.isFull else { return false }
        if !isTaken {
            // Asking again would bring the same map, so serve those of its tables that are complete.
            host.log(.invalidMap(update.to))
        }
        statistics.mapUpdates += 1
        quorum.follow(core.map, now: now, into: &quorumEffects)
        host.mapDidChange()
        updateStatus()
        return true
    }

    /// Handles a node's notice that it leads a group.
    public func observe(_ leader: GroupLeader) {
        tick()
        core.observe(leader, now: now, into: &effects)
        core.ask(leader, now: now, into: &effects)
    }

    /// Asks a controller whether a table that is not in the map, but whose name a record still reserves, is newer than
    /// the map or was dropped. `then` gets the error, or nil, after which `core.claimant` has the answer. Concurrent
    /// callers share one request.
    func ask(about table: TableID, _ then: @escaping (DatabaseError?) -> Void = { _ in }) {
        guard waiters[table] == nil else { return waiters[table]!.append(then) }
        waiters[table] = [then]
        confirmMap(about: table)
    }

    private func confirmMap(about table: TableID) {
        let hadLeft = core.formerName(of: table) != nil
        host.request(.confirmMap, for: nil, unless: nil) { [unowned self] error in
            // The table left the map after the request was sent, so the response does not cover its drop.
            if error == nil, !hadLeft, core.formerName(of: table) != nil {
                return confirmMap(about: table)
            }
            core.settle(table, isMapConfirmed: error == nil, now: now, into: &effects)
            for waiter in waiters.removeValue(forKey: table) ?? [] { waiter(error) }
        }
    }

    /// Has a controller create the system table that stores the keys of `database`, unless it exists.
    /// `then` gets the error, or nil on success. Concurrent callers share one request. While the request waits
    /// for a controller, it is withdrawn if every caller's `objection` returns an error. The audit log names the
    /// `origin` of the first caller, and the table counts for that caller's user.
    func createDatabase(
        _ database: DatabaseID, for origin: RequestOrigin? = nil,
        unless objection: @escaping () -> DatabaseError? = { nil },
        _ then: @escaping (DatabaseError?) -> Void
    ) {
        guard creations[database] == nil else {
            return creations[database]!.append((objection, then))
        }
        creations[database] = [(objection, then)]
        let create = TableRequest.create(
            name: database.tableName, partitioning: .range, engine: .lsm, replicas: nil,
            splitPoints: [],
            ifMissing: true)
        let sharedObjection: () -> DatabaseError? = { [unowned self] in
            let objections = (creations[database] ?? []).map { $0.objection() }
            return objections.contains(nil) ? nil : objections.first ?? nil
        }
        host.request(create, for: origin, unless: sharedObjection) {
            [unowned self] error in
            for waiter in creations.removeValue(forKey: database) ?? [] { waiter.completion(error) }
        }
    }

    // MARK: Turns

    /// When the host must call `advance`; `.distantFuture` for never. Read it after each turn.
    public var nextWake: Instant {
        min(
            core.nextWake ?? .distantFuture, quorum.nextWake ?? .distantFuture, hub.nextWake,
            links.nextWake, waits.nextWake, fullWindows.nextWake(now: now))
    }

    /// Whether no client, pending operation or pub/sub request remains, which completes a shutdown.
    public var isIdle: Bool {
        clients.count == 0 && core.pendingOperations == 0 && quorum.pendingOperations == 0
            && hub.isIdle
    }

    /// Retries and times out operations.
    public func advance() {
        tick()
        core.advance(now: now, into: &effects)
        waits.advance(now: now)
        quorum.advance(now: now, core.map, into: &quorumEffects)
    }

    public func endTurn() {
        tick()
        if shutdown != .none { keyCounter.stop() }
        memory.enforce()
        waits.follow(core.map, routeVersion: core.routeVersion)
        for client in waits.takeWoken() { clients[client]?.pipeline.markResumable() }
        // A reply may resume a session, whose commands may fail at once, and so on. This ends, because every round
        // consumes buffered commands.
        repeat {
            settleEffects()
            settleQuorumEffects()
            hub.settle()
            fullWindows.wake(now: now)
            clients.resume()
        } while !effects.isEmpty || !quorumEffects.isSettled || clients.hasResumable
            || hub.hasRejected || fullWindows.nextWake(now: now) <= now
        orphans.closeFinished()
        if clients.hasUnflushed || core.hasUnsent { statistics.busyTurns += 1 }
        core.flush { node, body in host.send(body, to: node) }
        waits.flush { host.send($0, to: $1) }
        flushQuorum()
        hub.flush()
        if let report = links.takeReport(now: now) { host.report(report) }
        // A client that has its reply finds it in the histograms.
        reportLatencies()
        clients.flush()
        core.forgetSlow()
        if now - statusUpdatedAt >= Self.statusInterval { updateStatus() }
        switch shutdown {
        case .none: break
        case .closingIdle: for session in clients.all { session.closeIfIdle() }
        case .draining:
            subscribers.disconnectBacklogged()
            for session in clients.all { session.drain() }
        }
    }

    private func settleEffects() {
        guard !effects.isEmpty else { return }
        var current = RouterEffects()
        swap(&current, &effects)
        for node in current.unreachable { host.reportUnreachable(node) }
        for (node, inquiry) in current.inquiries { host.send(inquiry, to: node) }
        if current.wantsMapRefresh { host.refreshMap() }
        for table in current.unknownTables { ask(about: table) }
        for failure in current.failures {
            if let session = clients[failure.destination.client] {
                session.responses.receive(failure.destination, failure.error)
            } else {
                // Each ignores the failures of other clients, and of those that have left since.
                orphans.receive(failure.destination, failure.error.code)
                keyCounter.receive(failure.destination, failure.error)
            }
        }
    }

    // MARK: Measurements

    /// Returns true, once, after the clients have given back much memory.
    public func takeMemoryDecline() -> Bool { memory.takeDecline() }

    /// Recomputes the clients' memory and the groups without a reachable leader, which is too costly to do per
    /// request, and has the host publish the status.
    private func updateStatus() {
        statusUpdatedAt = now
        memory.measure()
        var unreached: [GroupID: Instant] = [:]
        for group in core.map.groups.elements
        where group.isRaftGroup && !reachesLeader(of: group.id) {
            unreached[group.id] = unreachedSince[group.id] ?? now
        }
        unreachedSince = unreached
        host.publishStatus()
    }

    /// Records the latency of a command that was received at `since`. Returns true if the latency exceeds the
    /// `slow.request` setting, and that setting is not zero.
    func observe(_ operation: OperationClass, since: Instant) -> Bool {
        let took = now - since
        latencies.add(command: operation, took: took)
        return settings.slowRequest > .zero && took > settings.slowRequest
    }

    func observe(_ code: OperationCode, took duration: Nanoseconds) {
        latencies.add(upstream: code, took: duration)
    }

    /// Passes the latencies collected so far to the host's histograms. `endTurn` does this too; call it earlier to read
    /// current histograms within a turn.
    public func reportLatencies() {
        guard !latencies.isEmpty else { return }
        host.record(latencies)
        latencies.removeAll()
    }

    func latencies(of operation: OperationClass) -> LatencySummary {
        reportLatencies()
        return host.latencies(of: operation)
    }

    /// Adds `used` to the usage totals that are later passed to the host in one batch, so that a client that alternates
    /// between tables costs only one lookup per request.
    func record(_ used: Usage, for key: UsageKey) {
        usage[key, default: Usage()] += used
        if usage.count >= UsageKey.countMax { flushUsage() }
    }

    /// Returns and resets the traffic statistics of each database that is not sharded.
    public func takeShardingReports() -> [ShardingReport] { sharding.takeReports(core.map) }

    /// Passes all usage so far to the host.
    public func reportUsage() {
        for session in clients.all { session.usage.report() }
        flushUsage()
    }

    private func flushUsage() {
        host.record(usage)
        usage.removeAll(keepingCapacity: true)
    }
}
