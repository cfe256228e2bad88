import KVBase
import SecurityCore
import ShardCore

/// The active controller as a deterministic state machine. `step` receives every event, and passes it to the
/// cluster's records (`State`), the rules (`Rules`) or the runner of operations (`Operations`).
///
/// Nothing is acted on before it is stored: a decision becomes a `store` effect with a continuation, which
/// runs when the store responds. The store responds in the order of the effects, so a decision may build on
/// an earlier one that is not durable yet. After a refused or failed transaction the controller resigns,
/// because another one is active or the store is unavailable.
public struct Controller: Sendable {
    public let settings: ControllerSettings
    var phase: Phase
    /// The cluster's ID, which was chosen at random when the cluster was created.
    public internal(set) var cluster: UInt64
    /// The term in which this controller is active.
    public internal(set) var term: Term
    /// The revision of the term record: every transaction compares it, so a deposed controller
    /// changes nothing.
    var termRevision: Revision
    /// The newest revision of the metadata store that this controller knows of.
    public internal(set) var revision: Revision

    var ids: IDAllocators
    /// After a metadata restore, node IDs below this one may have been issued by metadata that was lost.
    let issuedBelow: NodeID
    /// The stored state of the upgrade to the next format version.
    public internal(set) var formatUpgrade: FormatUpgrade
    var isUpgradePending = false
    /// The controllers and routers, as the runtime last reported them.
    var otherDaemons: [FormatUpgrade.Daemon] = []
    /// When the format versions were last checked, also as wall clock time in milliseconds since 1970.
    var levelsSeen: (at: Instant, clock: UInt64)?
    /// The stored start of the upgrade's waiting period, and when this controller first saw it.
    var upgradeWaitSeen: (since: UInt64, at: Instant)?
    /// When the metadata was restored last, in milliseconds since 1970; 0 for never.
    public let restoredAt: UInt64
    public internal(set) var nodes = Nodes()
    var peerComparison = PeerComparison()
    public internal(set) var network = NetworkDiagnosis()
    public internal(set) var groups = Groups()
    public internal(set) var tables: Tables
    public internal(set) var shards: Shards
    public internal(set) var owners = Owners()
    public internal(set) var loads = Loads()
    var prices = PriceEstimate()
    var heat = HeatMinute()
    var operations: Operations
    var formations = GroupFormations()
    var flushes = DatabaseFlushes()
    public internal(set) var pendingDeletions: PendingDeletions
    public internal(set) var dataBackup = DataBackup()
    public internal(set) var restoreSources = RestoreSources()
    public internal(set) var security: Security
    var securityWork = PendingSecurityWork()
    public internal(set) var quotas: Quotas
    public internal(set) var routers: RouterMembers
    public internal(set) var api: APIState
    var pendingAdmissions: PendingAdmissions
    var log: DecisionLog
    var eventDebouncer: EventDebouncer
    /// The wall clock as the runtime last reported it.
    var clock: (at: Instant, milliseconds: UInt64)?
    /// `runtime` has the stored settings, and `configured` also the changes that are not durable yet.
    var runtime: RuntimeSettings
    var configured: RuntimeSettings
    /// Why stored settings were not adopted, for the decision log.
    private(set) var ignoredSettings: [String] = []
    var rules = RuleSet()
    /// Every shard that an operation has worked on has a history.
    var histories = SortedRecords<ShardID, ShardHistory>()
    var refusals = Refusals()
    var leaderTransfers = LeaderTransfers()
    var maintenances: StoredMaintenances
    /// Nodes that announced their shutdown and have not returned. Unlike in maintenance, they count as down.
    var cleanStops: NodeTimers
    /// When the work that is done once a second is next due.
    private var upkeepAt = Instant.origin
    /// The time of the event that is being handled.
    var stepTime: Instant = .origin

    var outbox = Outbox()

    // Counters since the start, for metrics.
    public internal(set) var nominationCount: UInt64 = 0
    public internal(set) var leaderChangeCount: UInt64 = 0
    public internal(set) var heartbeatCount: UInt64 = 0
    public internal(set) var heartbeatsIgnoredCount: UInt64 = 0

    /// Reads everything durable from `snapshot`, which holds all keys, except those of shards when
    /// `standby` has them, of the same revision. `lease` is a fresh lease of this process;
    /// `clusterCandidate` (not zero) and `newCluster` define the cluster when the store is empty.
    public init(
        settings: ControllerSettings, snapshot: MetadataSnapshot, standby: StandbyShards? = nil,
        lease: LeaseID, clusterCandidate: UInt64, newCluster: NewCluster = NewCluster(),
        now: Instant
    ) throws(DatabaseError) {
        precondition(clusterCandidate != 0)
        precondition(standby.map { $0.revision == snapshot.revision } ?? true)
        let durable = try DurableState(snapshot)
        self.settings = settings
        runtime = RuntimeSettings(settings)
        configured = runtime
        phase = .candidate(
            Candidacy(
                lease: lease, newCluster: durable.cluster == 0 ? newCluster : nil,
                activeBefore: durable.activeController))
        cluster = durable.cluster == 0 ? clusterCandidate : durable.cluster
        term = durable.term
        termRevision = durable.termRevision
        ids = durable.ids
        issuedBelow = durable.issuedBelow
        restoredAt = durable.restoredAt
        formatUpgrade = durable.formatUpgrade
        revision = snapshot.revision
        shards = Shards(standby, durable.shards)
        tables = Tables(durable.tables, &shards)
        operations = Operations(durable.operations, next: durable.nextOperation, now: now)
        pendingDeletions = PendingDeletions(durable.retired, durable.former)
        security = durable.security
        api = APIState(durable)
        quotas = Quotas(durable.quotas)
        routers = RouterMembers(durable.routers)
        pendingAdmissions = PendingAdmissions(durable.admissions)
        log = DecisionLog(durable.decisions, durable.auditHead)
        eventDebouncer = EventDebouncer(durable.decisions)
        maintenances = StoredMaintenances(durable)
        cleanStops = NodeTimers(durable.stops, now: now, key: StoreKey.stop)
        for node in durable.nodes { nodes.add(node, now: now) }
        for record in durable.groups { groups.insert(record, on: &nodes) }
        for record in durable.owners {
            guard let shard = shards[record.shard] else { continue }
            owners.keep(record, in: shard.group, isShown: true)
            if shard.state == .dropping { owners.drop(shard.id) }
        }
        for (group, nomination) in durable.nominations {
            groups.update(group) { $0.nomination = nomination }
        }
        for id in durable.held { nodes.update(id) { $0.isHeld = true } }
        ignoredSettings = adopt(durable.settings)
        for history in durable.histories { histories.set(history, for: history.shard) }
        rules.repair = RepairRule(durable, now: now)
        rules.coldShards = ColdShardRule(stored: durable.cold)
        for (node, weight) in durable.weights { nodes.update(node) { $0.weight = weight } }
        for (node, record) in durable.probations where settings.detectsGrayFailures {
            nodes.update(node) { $0.probation = Probation(record, now: now) }
        }
        for (node, _) in durable.maintenances {
            nodes.update(node) { $0.maintenanceEnd = .distantFuture }
        }
    }

    public var proceduresInFlight: Int { tables.procedures.count }

    /// Handles one event. Effects are appended in the order in which they must be carried out.
    public mutating func step(
        _ event: ControllerEvent, now: Instant, into effects: inout ControllerEffects
    ) {
        if hasResigned {
            switch event {
            case .tableRequest(let request, _): effects.append(.response(request, notActing))
            case .operationRequest(let request, _):
                effects.append(.operationResponse(request, .failure(notActing)))
            case .certificateRequest(let request, _), .securityRequest(let request, _):
                effects.append(.securityResponse(request, .failure(notActing)))
            default: break
            }
            return
        }
        stepTime = now
        switch event {
        case .start: takeOver(into: &effects)
        case .tick: if isActive { tick(now: now, into: &effects) }
        case .stored(let ticket, let revision):
            stored(ticket, at: revision, now: now, into: &effects)
        case .storeFailed(_, let error): return resign(error, into: &effects)
        case .leaseLost:
            return resign(
                DatabaseError(.fenced, "the active controller's lease has expired"), into: &effects)
        case .register(let connection, let registration):
            register(connection, registration, now: now, into: &effects)
        case .heartbeat(let connection, let heartbeat):
            observe(heartbeat, on: connection, now: now, into: &effects)
        case .outcomes(let connection, let outcomes):
            observe(outcomes, on: connection, now: now, into: &effects)
        case .unreachable(let connection, let node):
            observeUnreachable(node, by: connection, now: now, into: &effects)
        case .clientHeat(let clients): observe(clients)
        case .nodeStops(let connection): recordShutdown(on: connection, now: now, into: &effects)
        case .connectionClosed(let connection): closed(connection, now: now, into: &effects)
        case .tableRequest(let request, let body):
            handle(request, body, now: now, into: &effects)
        case .operationRequest(let request, let body):
            handle(request, body, now: now, into: &effects)
        case .transactionLinks(let links): observe(links, now: now, into: &effects)
        case .backupEnded(let id, let result):
            backupEnded(id, result, now: now, into: &effects)
        case .restoreSource(let event): restoreSources.handle(event, operations, nodes, &outbox)
        case .markLogs: markLogs()
        case .backupHoles(let holes): renewPages(of: holes)
        case .audit(let entry): audit(entry, into: &effects)
        case .commanded(let entry): log.command = entry
        case .findings(let findings): observe(findings, now: now, into: &effects)
        case .alerts(let alerts): observe(alerts, now: now, into: &effects)
        case .routers(let event): handle(event, now: now, into: &effects)
        case .daemons(let others): observe(others, now: now, into: &effects)
        case .clock(let milliseconds):
            if clock == nil { resumeMaintenances(at: milliseconds, now: now) }
            clock = (now, milliseconds)
            sendHeat(at: milliseconds, now: now, into: &effects)
        case .certificateRequest(let request, let body):
            handle(request, .certify(body), now: now, into: &effects)
        case .securityRequest(let request, let body):
            handle(request, .asked(body), now: now, into: &effects)
        case .securityMembers(let members): observe(members, now: now, into: &effects)
        case .foundSecurity(let state): found(with: state, now: now, into: &effects)
        case .clocksAhead(let connections):
            observe(clocksAhead: connections, now: now, into: &effects)
        }
        flush(now: now, into: &effects)
    }

    // MARK: The end of a step

    private mutating func flush(now: Instant, into effects: inout ControllerEffects) {
        if case .candidate = phase { return }
        for table in tables.takeWoken() { advance(table, now: now, into: &effects) }
        for operation in operations.takeWoken() {
            advanceOperation(operation, now: now, into: &effects)
        }
        if flushes.isDue { advanceFlushes(now: now) }
        let list = outbox.takeNominations()
        if !list.isEmpty {
            var transaction = MetadataTransaction()
            for (group, nomination) in list {
                transaction.put(StoreKey.nomination(group)) { nomination.encode(into: &$0) }
            }
            store(transaction, then: .nominated(list), into: &effects)
            let named = list.prefix(8).map {
                "replica \($0.nomination.nominee) of group \($0.group) for term \($0.nomination.term)"
            }
            effects.append(
                .decided(
                    "nominates " + named.joined(separator: ", ")
                        + (list.count > 8 ? " and \(list.count - 8) more" : "")))
        }
        storeDecisions(into: &effects)
        outbox.send(to: nodes, term: term, into: &effects)
    }

    // MARK: Time

    private mutating func tick(now: Instant, into effects: inout ControllerEffects) {
        checkNodes(now: now, into: &effects)
        judgeNetwork(now: now, into: &effects)
        maybeForm(now: now, into: &effects)
        for group in groups.attention { consider(group, now: now, into: &effects) }
        for procedure in tables.procedures.elements where procedure.phase.isTelling {
            tables.wake(procedure.table.id)
        }
        notifyOwners(now: now)
        expireWaiters(now: now)
        advanceFlushes(now: now)
        retryParked(now: now, into: &effects)
        notifyLeaders(now: now, into: &effects)
        if now >= upkeepAt {
            upkeepAt = now + settings.commandTimeout
            for request in leaderTransfers.expire(now: now) { outbox.forget(request.command) }
            keepMaintenance(now: now, into: &effects)
            withdrawProposals(now: now, into: &effects)
        }
        evaluateRules(into: &effects)
        for operation in operations.open {
            advanceOperation(operation.record.id, now: now, into: &effects)
        }
        assignUploads(now: now, into: &effects)
        sweepRetired(now: now, into: &effects)
        releaseFormerShards(now: now, into: &effects)
    }
}
