import KVBase
import ShardCore

/// The active controller as a deterministic state machine. It only connects its components: `step` routes each event to
/// the component that handles it, which reads and changes `ClusterRecords` and writes to the `Outbox`.
///
/// Nothing is acted on before it is stored: a decision becomes a `store` effect with a continuation, which runs when
/// the store responds. The store responds in the order of the effects, so a decision may build on an earlier one that
/// is not durable yet. After a refused or failed transaction the controller resigns, because another one is active or
/// the store is unavailable.
///
/// The properties of `records` can be read directly, as in `controller.nodes`.
@dynamicMemberLookup
public struct Controller: Sendable {
    public internal(set) var records: ClusterRecords
    var outbox: Outbox

    var activation: Activation
    var metadataCheck: MetadataCheck
    var registry: NodeRegistry
    var liveness = LivenessMonitor()
    var grayFailures = GrayFailureDetector()
    var maintenance: MaintenanceWindows
    var leaders = LeaderTracker()
    var flushes = DatabaseFlushes()
    var upgrader = FormatUpgrader()
    var authority: SecurityAuthority
    public internal(set) var quotas: Quotas
    public internal(set) var routers: RouterMembers
    public internal(set) var api: APIState
    private var loadRecorder = LoadRecorder()
    private var events: EventRecorder
    /// When the work that is done once a second is next due.
    private var upkeepAt = Instant.origin

    /// Loads the durable state from `snapshot`. If `standby` is given, it supplies the shards that this controller
    /// followed as a standby, and must be at the snapshot's revision. `lease` is a fresh lease of this process.
    /// `clusterCandidate` (a nonzero cluster ID) and `newCluster` define the cluster if the store is empty.
    public init(
        settings: ControllerSettings, snapshot: MetadataSnapshot, standby: StandbyShards? = nil,
        lease: LeaseID, clusterCandidate: UInt64, newCluster: NewCluster = NewCluster(),
        now: Instant
    ) throws(DatabaseError) {
        precondition(clusterCandidate != 0)
        precondition(standby.map { $0.revision == snapshot.revision } ?? true)
        let durable = try DurableState(snapshot)
        records = ClusterRecords(
            durable, standby: standby, settings: settings, clusterCandidate: clusterCandidate,
            now: now)
        let ignored = records.adopt(durable.settings)
        records.rules.verification.verdicts.restore(durable, now: now)
        outbox = Outbox(durable, revision: snapshot.revision)
        activation = Activation(
            durable, lease: lease, newCluster: newCluster, ignoredSettings: ignored)
        metadataCheck = MetadataCheck(durable, revision: snapshot.revision)
        registry = NodeRegistry(durable)
        maintenance = MaintenanceWindows(durable)
        authority = SecurityAuthority(durable)
        quotas = Quotas(durable.quotas)
        routers = RouterMembers(durable.routers)
        api = APIState(durable)
        events = EventRecorder(durable.decisions)
    }

    @inlinable
    public subscript<Value>(dynamicMember path: KeyPath<ClusterRecords, Value>) -> Value {
        records[keyPath: path]
    }

    /// Handles one event. Effects are appended in the order in which they must be carried out.
    public mutating func step(
        _ event: ControllerEvent, now: Instant, into effects: inout ControllerEffects
    ) {
        swap(&outbox.effects, &effects)
        defer { swap(&outbox.effects, &effects) }
        guard !hasResigned else { return refuse(event) }
        records.now = now
        route(event)
        if activation.hasStarted, !hasResigned { endStep() }
    }

    private mutating func route(_ event: ControllerEvent) {
        switch event {
        case .start: activation.takeOver(&authority, &metadataCheck, &records, &outbox)
        case .tick: if outbox.isActive { tick() }
        case .stored(let ticket, let number): resume(outbox.stored(ticket, at: number))
        case .storeFailed(_, let error): resign(error)
        case .leaseLost: resign(DatabaseError(.fenced, "the active controller's lease has expired"))
        case .register(let connection, let registration): register(registration, on: connection)
        case .heartbeat(let connection, let heartbeat): route(heartbeat, on: connection)
        case .outcomes(let connection, let outcomes): route(outcomes, on: connection)
        case .unreachable(let connection, let node):
            liveness.observeUnreachable(node, by: connection, &records, &outbox)
        case .clientHeat(let clients): loadRecorder.countClientHeat(clients, records, outbox)
        case .nodeStops(let connection):
            guard let id = records.nodes.id(on: connection) else { break }
            liveness.recordShutdown(of: id, &records, &outbox)
        case .nodeStopped(let name):
            guard let node = try? records.find(node: name), node.connection == nil else { break }
            liveness.recordShutdown(of: node.record.id, &records, &outbox)
        case .connectionClosed(let connection):
            liveness.connectionClosed(connection, &records, &outbox)
        case .tableRequest(let request, let body, let user)
        where outbox.isActive && metadataCheck.isUnconfirmed:
            metadataCheck.postpone(request, body, of: user, records)
        case .tableRequest(let request, let body, let user):
            TableCatalog.handle(request, body, of: user, &flushes, &records, &outbox)
        case .operationRequest(let request, let body): handle(request, body)
        case .transactionLinks(let links): ColocationChanges.observe(links, &records, &outbox)
        case .backupEnded(let id, let result):
            BackupRequests.jobEnded(id, result, &records, &outbox)
        case .restoreSource(let event):
            records.restoreSources.handle(event, records.operations, records.nodes, &outbox)
        case .markLogs: BackupRequests.markLogs(&records, &outbox)
        case .backupHoles(let holes): UploadScheduler.renewPages(of: holes, records, &outbox)
        case .audit(let entry):
            if outbox.isActive { outbox.audit(entry, countMax: records.settings.auditEntriesMax) }
        case .commanded(let entry): outbox.attributeDecisions(to: entry)
        case .findings(let findings): events.observeFindings(findings, records, &outbox)
        case .alerts(let alerts): events.observeAlerts(alerts, records, &outbox)
        case .routers(let event): routers.observe(event, records, &outbox)
        case .daemons(let others):
            records.otherDaemons = others
            if outbox.isActive { events.observeDaemons(others, records, &outbox) }
            upgrader.advance(records, &outbox)
        case .clock(let milliseconds):
            if records.clock == nil { maintenance.resume(at: milliseconds, &records) }
            records.clock = (records.now, milliseconds)
            loadRecorder.emitHeat(at: milliseconds, records, &outbox)
        case .certificateRequest(let request, let body):
            authority.handle(request, .certify(body), records, &outbox)
        case .securityRequest(let request, let body):
            authority.handle(request, .asked(body), records, &outbox)
        case .securityMembers(let members): authority.observe(members, records, &outbox)
        case .foundSecurity(let state): authority.found(with: state, records, &outbox)
        }
    }

    // MARK: Nodes

    /// The version of the metadata that nodes should remember, or `.unknown` while there is none to announce.
    public var announcedVersion: MetadataVersion { metadataCheck.announcedVersion(records, outbox) }

    private mutating func register(_ registration: NodeRegistration, on connection: ConnectionID) {
        if let error = metadataCheck.rollback(revealedBy: registration, records, outbox) {
            return metadataCheck.contradict(error, records, &outbox)
        }
        // A new node waits only briefly for its ID, since it may be all that is left to recover with.
        if registration.node == .none, outbox.isActive, metadataCheck.isUnconfirmed,
            records.now - records.activeSince < records.settings.takeOverGrace
        {
            let error = DatabaseError(.unavailable, "the metadata is being confirmed; retry")
            return outbox.emit(.reject(connection, error))
        }
        registry.register(connection, registration, &grayFailures, &records, &outbox)
    }

    private mutating func route(_ heartbeat: NodeHeartbeat, on connection: ConnectionID) {
        guard let before = liveness.accept(heartbeat, on: connection, &records, &outbox) else {
            return
        }
        let (id, isFirst) = (heartbeat.node, !before.hasReported)
        if isFirst { registry.confirmAdmission(of: id, &outbox) }
        if grayFailures.observe(heartbeat, &records, &outbox) {
            RuleScheduler.evacuate(&records, &outbox)
        }
        if !before.probation.isIdle { grayFailures.advanceProbation(of: id, &records, &outbox) }
        if isFirst { GroupSupervisor.checkFirstReports(heartbeat.replicas, of: id, &records) }
        for report in heartbeat.replicas { leaders.observe(report, of: id, &records, &outbox) }
        for report in heartbeat.shards { loadRecorder.observeSize(report, &records) }
        if let load = heartbeat.load { loadRecorder.observe(load, of: id, &records) }
        loadRecorder.observeMoves(heartbeat, of: id, &records)
        UploadScheduler.observe(heartbeat.backup, of: id, isFirst: isFirst, &records)
        if !heartbeat.omitsSleeping, heartbeat.replicas.count != before.groups.count || isFirst {
            GroupSupervisor.observeAbsent(
                heartbeat.replicas, before.groups, of: id, &records, &outbox)
        }
        outbox.respond(heartbeatOf: id)
    }

    // MARK: Time

    private mutating func tick() {
        let now = records.now
        liveness.checkNodes(&records, &outbox)
        grayFailures.judgeNetwork(&records, &outbox)
        GroupBuilder.formFirstGroups(&records, &outbox)
        for group in records.groups.attention {
            GroupSupervisor.supervise(group, &records, &outbox)
        }
        for procedure in records.tables.procedures.elements where procedure.phase.isSendingCommands
        {
            records.tables.wake(procedure.table.id)
        }
        OwnerNotifier.sendDueCommands(&records, &outbox)
        TableProcedureRunner.expireWaiters(&records, &outbox)
        flushes.advanceAll(records, &outbox)
        TableCatalog.retryParked(&records, &outbox)
        leaders.logChanges(records, &outbox)
        if now >= upkeepAt {
            upkeepAt = now + records.settings.commandTimeout
            for request in records.leaderTransfers.expire(now: now) {
                outbox.forget(request.command)
            }
            maintenance.tick(&records, &outbox)
            ProposalReview.withdrawObsolete(&records, &outbox)
        }
        RuleScheduler.evaluateDueRules(&records, &outbox)
        for operation in records.operations.open {
            OperationRunner.advance(operation.record.id, &records, &outbox)
        }
        records.storeVerdicts(&outbox)
        UploadScheduler.assignUploads(&records, &outbox)
        DeletionSweeper.sweepRetired(&records, &outbox)
        DeletionSweeper.releaseFormerShards(&records, &outbox)
    }

    /// Finishes handling an event: advances the table creations, table drops and operations that the event has marked
    /// as ready to continue, and flushes the outbox.
    private mutating func endStep() {
        for request in metadataCheck.advance(records, &outbox) {
            TableCatalog.handle(
                request.id, request.body, of: request.user, &flushes, &records, &outbox)
        }
        for table in records.tables.takeWoken() {
            TableProcedureRunner.advance(table, &records, &outbox)
        }
        for operation in records.operations.takeWoken() {
            OperationRunner.advance(operation, &records, &outbox)
        }
        if flushes.isDue { flushes.advanceAll(records, &outbox) }
        outbox.endStep(sendingTo: records.nodes)
    }

    // MARK: Resignation

    /// Gives up being active, and fails every pending request, so that its client retries at the next controller.
    mutating func resign(_ error: DatabaseError) {
        activation.resign()
        let waiters =
            records.tables.procedures.elements.flatMap { $0.waiters + $0.dropWaiters }
            + records.tables.parked.map(\.waiter) + records.tables.lingering.waiters
        let requests = records.operations.elements.flatMap { operation in
            operation.requests + operation.cancellations + operation.pauses.map(\.request)
        }
        flushes.abandon(.notActive, &outbox)
        outbox.resign(failing: waiters.map(\.request) + metadataCheck.abandon(), requests)
        for request in authority.requests {
            outbox.emit(.securityResponse(request, .failure(.notActive)))
        }
        outbox.emit(.resign(error))
    }

    private mutating func refuse(_ event: ControllerEvent) {
        switch event {
        case .tableRequest(let request, _, _): outbox.emit(.response(request, .notActive))
        case .operationRequest(let request, _):
            outbox.emit(.operationResponse(request, .failure(.notActive)))
        case .certificateRequest(let request, _), .securityRequest(let request, _):
            outbox.emit(.securityResponse(request, .failure(.notActive)))
        default: break
        }
    }
}
