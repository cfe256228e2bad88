import ClusterReports
import Configuration
import ControllerCore
import Daemon
import EventLoop
import KVBase
import MetadataBackup
import MetadataCore
import Metrics
import RPC
import SecurityCore
import ShardCore
import SystemdSupport
import Trust
import WireProtocol
import WitnessStore

/// Builds the parts of a controller daemon and connects them. It routes the core's effects to them, runs their timers,
/// and tells them when this controller becomes active or a standby.
///
/// Everything runs on the thread of one event loop. No part refers to this type.
final class ControllerServer: LoopService {
    private static let tickInterval = Nanoseconds.milliseconds(25)
    private static let housekeepingInterval = Nanoseconds.milliseconds(500)

    let core: CoreDriver
    let peers: ControllerPeers
    let requests: PendingRequests
    let keyring: Keyring

    private let settings: ControllerServerSettings
    private let log: ComponentLog
    private let metrics: ControllerMetrics
    private let securityMetrics: SecurityMetrics
    private let takeOverDuration: DurationHistogram
    private let pages: ControllerPages
    private let election: Election
    private let migrations: MigrationService
    private let upgrades: UpgradeCoordinator
    private let sessions: SessionTable
    private let frames: FrameDispatcher
    private let maps: MapFeed
    private let quotas: QuotaFeed
    private let clocks: ClockMonitor
    private let witness: ControllerWitness
    private let security: SecurityMonitor
    private let logins: LoginService
    private let audit: AuditLog
    private let whatIf: WhatIfVerbs
    private let console: ConsoleService
    private let backups: BackupServices
    private let metadataCopies: MetadataCopyFeed
    private let siteRestores: SiteRestores
    private let health: HealthReporter
    private let heat: HeatStore
    private let source: ViewSource
    private let etcdCertificates: CertificateWatch?
    private var scrapeTargets = ScrapeTargetFinder()
    private var listener: RPCServer?

    /// Builds all parts. `reexecute` restarts the program. `onFailure` is called at most once, when the process must
    /// end.
    init(
        settings: ControllerServerSettings, credentials: Credentials, loop: EventLoop,
        log: ComponentLog, metrics: ControllerMetrics, raftMetrics: MetadataRaftMetrics,
        backupMetrics: BackupMetrics, pages: ControllerPages, registry: MetricsRegistry,
        reexecute: @escaping (String) -> Void, onFailure: @escaping (DatabaseError) -> Void
    ) throws(DatabaseError) {
        self.settings = settings
        self.log = log
        self.metrics = metrics
        self.pages = pages
        takeOverDuration = raftMetrics.takeOver
        // This handler precedes the transport's, so that the store's responses leave in the same turn.
        var endTurn: () -> Void = {}
        loop.onTurnEnd { endTurn() }
        let transport = RPCTransport(loop: loop)
        keyring = Keyring(credentials, loop: loop, log: log)
        keyring.secure(transport)
        heat = HeatStore(directory: settings.dataDirectory, loop: loop, log: log)
        securityMetrics = SecurityMetrics(registry)
        let healthMetrics = HealthMetrics(registry)

        // The metadata backend, the core, and the election that activates the core.
        var hello: () -> Hello = {
            preconditionFailure(
                "internal error: a connection was opened before the controller started")
        }
        let backend: any MetadataBackend
        if let etcd = settings.etcd {
            backend = try EtcdNode(
                settings: etcd, loop: loop, log: log, metrics: EtcdMetrics(registry))
        } else {
            backend = try MetadataRaftNode(
                settings: settings.metadataRaft, loop: loop, transport: transport, log: log,
                metrics: raftMetrics, controllerMetrics: metrics, hello: { hello() })
        }
        etcdCertificates = settings.etcd.map {
            CertificateWatch(
                CertificateWatch.files(of: $0.etcd), loop: loop, log: log, registry: registry)
        }
        core = CoreDriver(
            name: settings.core.name, loop: loop, backend: backend,
            address: AdvertisedAddress(settings.ownAddress), clock: metrics.clock)
        election = Election(core: core, settings: settings.core, log: log) { [keyring] in
            NewCluster(
                formatVersion: settings.metadataRaft.initialFormatVersion, security: keyring.state)
        }
        peers = ControllerPeers(
            core: core, transport: transport, adminAddress: settings.adminAddress,
            adminScheme: settings.adminScheme)
        let errors = FatalErrors(
            core: core, metrics: metrics, log: log, reexecute: reexecute, onFailure: onFailure)

        // Backups.
        var metadataBackup: MetadataBackupManager?
        if let backup = settings.backup {
            metadataBackup = try MetadataBackupManager(
                backup, core: core, metrics: backupMetrics, log: log
            ) { [election] in election.isFrozen }
        }
        let dataMetrics = DataBackupMetrics(registry)
        let dataBackup = settings.dataBackup.map {
            DataBackupManager($0, metrics: dataMetrics, loop)
        }
        backups = BackupServices(core: core, metadata: metadataBackup, data: dataBackup)
        siteRestores = SiteRestores(core: core, keyring: keyring, dataBackup: dataBackup)

        // Requests, and what is sent to nodes and routers.
        source = ViewSource(core: core, metadataBackup: metadataBackup, dataBackup: dataBackup)
        sessions = SessionTable(core.address)
        audit = AuditLog(core: core)
        requests = PendingRequests(
            core: core, sessions: sessions, audit: audit, source: source,
            tableRequests: metrics.tableRequests)
        maps = MapFeed(core: core, sessions: sessions, didCatchUp: requests.submitHeld)
        metadataCopies = MetadataCopyFeed(core: core, sessions: sessions, log: log)
        quotas = QuotaFeed(core: core, sessions: sessions)
        clocks = ClockMonitor(core: core, sessions: sessions, peers: peers)

        witness = ControllerWitness(
            directory: settings.dataDirectory, core: core, sessions: sessions,
            metadataRaft: peers.metadataRaft, log: log)

        // Security.
        let dials = DialThrottle()
        let rootSecret = RootSecretExchange(
            core: core, keyring: keyring, peers: peers, dials: dials, log: log)
        security = SecurityMonitor(
            core: core, sessions: sessions, keyring: keyring, rootSecret: rootSecret, dials: dials,
            metrics: securityMetrics, log: log)
        logins = LoginService(
            core: core, audit: audit, failedLogins: securityMetrics.failedLogins, log: log)
        let certificates = CertificateService(
            core: core, sessions: sessions, requests: requests, rootSecret: rootSecret,
            logins: logins, audit: audit, metrics: securityMetrics)

        // Upgrades, migrations and health.
        upgrades = UpgradeCoordinator(
            core: core, sessions: sessions, peers: peers, defaultWait: settings.core.upgradeAfter,
            versionGauge: metrics.level)
        migrations = MigrationService(
            core: core, election: election, peers: peers, audit: audit, backup: metadataBackup,
            settings: settings, errors: errors, log: log, reexecute: reexecute)
        health = HealthReporter(
            core: core, source: source,
            facts: HealthFacts(
                core: core, settings: settings, sessions: sessions, peers: peers, keyring: keyring,
                rootSecret: rootSecret, etcdCertificates: etcdCertificates, backups: backups,
                alerts: pages.alerts),
            metrics: healthMetrics, irreplaceable: metrics.irreplaceable)

        // Admin verbs, and the transports that reach them.
        let context = AdminContext(core: core, source: source, requests: requests, audit: audit)
        let splitChecks = SplitChecks(core: core, sessions: sessions)
        let watermarks = Watermarks(core: core)
        let daemonPages = DaemonPages(sessions: sessions, keyring: keyring)
        whatIf = WhatIfVerbs(core: core, peers: peers, log: log)
        let handlers = VerbHandlers(
            context: context,
            status: StatusVerbs(
                context: context, health: health, sessions: sessions, peers: peers, backups: backups
            ),
            operations: OperationVerbs(
                context: context, splitChecks: splitChecks, keyring: keyring),
            quotas: QuotaVerbs(context: context, feed: quotas),
            databases: DatabaseVerbs(context: context, health: health),
            upgrades: UpgradeVerbs(context: context, upgrades: upgrades, sessions: sessions),
            roster: RosterVerbs(context: context, peers: peers), migrations: migrations,
            metadataBackup: MetadataBackupVerbs(context: context, backups: backups),
            dataBackup: DataBackupVerbs(context: context, backups: backups),
            tableRestores: TableRestores(
                context: context, backups: backups, watermarks: watermarks,
                siteRestores: siteRestores, keyring: keyring),
            siteRestores: siteRestores,
            keyReads: KeyReadVerbs(
                context: context, backups: backups, watermarks: watermarks, sessions: sessions,
                keyring: keyring),
            security: SecurityVerbs(
                context: context, keyring: keyring, monitor: security, rootSecret: rootSecret),
            rootSecret: rootSecret,
            heat: HeatVerbs(context: context, heat: heat, pages: daemonPages),
            load: LoadVerbs(context: context, pages: daemonPages),
            series: SeriesVerbs(context: context, health: health),
            runbooks: RunbookVerbs(context: context, health: health),
            whatIf: whatIf)
        let admin = AdminService(
            core: core, sessions: sessions, keyring: keyring, audit: audit, log: log
        ) { (request, call) throws(DatabaseError) in try request.run(handlers, call) }
        console = ConsoleService(
            core: core, sessions: sessions, peers: peers, keyring: keyring, admin: admin,
            logins: logins, audit: audit, pages: pages,
            gateway: APIGateway(
                core: core, peers: peers, keyring: keyring, admin: admin, requests: requests,
                logins: logins, log: log))
        frames = FrameDispatcher(
            core: core, sessions: sessions, metadataRaft: peers.metadataRaft, maps: maps,
            quotas: quotas, requests: requests, admin: admin, certificates: certificates,
            security: security, health: health, splitChecks: splitChecks,
            witness: witness, keyReads: dataBackup?.keyReads)

        endTurn = { [unowned self] in
            audit.flush()
            core.backend.endTurn()
        }
        hello = { [unowned peers] in peers.hello() }
        core.perform = { [unowned self] in perform($0) }
        backend.onChange = { [unowned election] in election.leadershipChanged() }
        backend.onFailure = { [unowned errors] in errors.fail($0) }
        backend.onMove = { [unowned migrations] in migrations.follow($0) }
        election.hasMetadataMoved = { [unowned migrations] in migrations.followMarker() }
        election.onChangeWhileFrozen = { [unowned migrations] in migrations.leadershipChanged() }
        election.metadataUpgrade = settings.metadataUpgrade
        election.onTakeOver = metrics.didTakeOver
        election.onStandDown = { [unowned self] in didStandDown($0) }
        election.onFailure = errors.fail
    }

    // MARK: Lifecycle

    /// Starts the RPC listener, the metadata backend, the console and the periodic timers.
    func start() throws(DatabaseError) {
        let listener = try RPCServer(
            transport: peers.transport, address: settings.rpcAddress,
            hello: { [unowned peers] in peers.hello() },
            accept: { [unowned frames] in frames.accept($0) })
        self.listener = listener
        log.notice("listens", [LogField("address", listener.localAddress)])
        keyring.start { [unowned self] in certificateIssuers }
        try core.backend.start()
        witness.start()
        console.start()
        every(Self.tickInterval) { $0.tick() }
        every(Self.housekeepingInterval) { $0.housekeep() }
        every(WitnessFile.saveInterval) { $0.witness.save() }
        every(ScrapeTargetFinder.interval) { $0.publishTargets() }
        every(HealthReporter.findingsInterval) { $0.health.logFindings(alerts: $0.pages.alerts) }
        every(HealthReporter.interval) { $0.health.refresh() }
        housekeep()
    }

    private func every(_ interval: Nanoseconds, _ body: @escaping (ControllerServer) -> Void) {
        core.loop.schedule(after: interval, repeating: interval) { [unowned self] in body(self) }
    }

    /// The controllers that this one may ask for a certificate, with the active one first.
    private var certificateIssuers: [SocketAddress] {
        let leader = core.backend.leader.flatMap { try? SocketAddress.parse($0.address) }
        return ([leader].compactMap(\.self) + settings.joinAddresses).filter {
            $0.description != core.address.text
        }
    }

    /// Closes the connections, transfers the leadership and ends the loop.
    func stop() {
        guard !core.isStopping else { return }
        election.standDown(DatabaseError(.unavailable, "the controller is shutting down"))
        backups.metadata?.stop()
        core.stop()
        listener?.close()
        for session in sessions.values {
            session.connection.close(DatabaseError(.unavailable, "the controller is shutting down"))
        }
        let isHandingOver = core.backend.handOver()
        // The delay lets the last frames leave and the successor win its election.
        core.loop.schedule(after: .milliseconds(isHandingOver ? 250 : 50)) { [loop = core.loop] in
            loop.stop()
        }
    }

    /// Applies reloaded settings. Only the snapshot interval and the retention of the metadata backup take effect.
    func reload(_ settings: Settings) {
        backups.metadata?.service.settings = BackupSettings(settings)
    }

    func close() {
        keyring.close()
        backups.metadata?.close()
        backups.data?.close()
        metadataCopies.close()
        siteRestores.close()
        migrations.close()
        election.close()
        logins.close()
        maps.close()
        witness.close()
        whatIf.close()
        heat.close()
        etcdCertificates?.close()
        core.backend.close()
    }

    // MARK: Effects of the core

    private func perform(_ effect: ControllerEffect) {
        switch effect {
        case .store(let transaction, let ticket): election.commit(transaction, ticket)
        case .active(let term): didBecomeActive(in: term)
        case .standBy(let holder):
            election.resigned(
                DatabaseError(.fenced, "\(holder) holds the active controller's lease"))
        case .resign(let error): election.resigned(error)
        case .halt(let error):
            metrics.isOutdated.set(1)
            election.halt(error)
        case .admit(let connection, let admission):
            guard let session = sessions[connection] else { return }
            session.connection.send(.registered) { admission.encode(into: &$0) }
            witness.sendStatement(to: session)
        case .reject(let connection, let error): sessions[connection]?.connection.close(error)
        case .send(let connection, let commands):
            for piece in commands.pieces() {
                sessions[connection]?.connection.send(.nodeCommands) { piece.encode(into: &$0) }
            }
        case .publish(let update): maps.publish(update)
        case .response(let request, let error): requests.respond(to: request, error)
        case .number(let request, let number): requests.respond(to: request, number: number)
        case .operationResponse(let request, let result):
            requests.respond(to: request, operation: result)
        case .backUp(let id): backups.backUpMetadata(id)
        case .verifyBackup(let id): backups.verifyMetadata(id)
        case .verifyNoMore(let id): backups.cancelVerification(id)
        case .storeCatalogue(let id): backups.storeCatalogue(id)
        case .verifyData(let id): backups.verifyData(id)
        case .formatVersions: upgrades.announce()
        case .security(let state): security.distribute(state)
        case .securityResponse(let request, let result):
            requests.respond(to: request, grant: result)
        case .heat(let count): heat.record(count)
        case .decided(let text):
            log.info(
                settings.redactsKeys ? "decision (redacted): see kvctl cluster why" : text,
                event: .decision
            )
        }
    }

    private func didBecomeActive(in term: Term) {
        metrics.isServing.set(1)
        let took = core.loop.now - election.leadsSince
        takeOverDuration.observe(took)
        log.notice(
            "acts",
            [LogField("term", term), LogField("after_ms", took.count / 1_000_000)],
            event: .controllerActivated)
        frames.repeatStops()
        for session in sessions.values { session.sendRole(of: core) }
        if let state = core.controller?.security.state, state.number > 0 {
            security.distribute(state)
        }
        // Routers that were waiting get their quotas before their first map.
        quotas.sendShares()
        core.observeRouters(in: sessions)
        backups.metadata?.start()
        migrations.auditFailure()
    }

    private func didStandDown(_ reason: DatabaseError) {
        maps.forget()
        backups.data?.standDown()
        // During a migration the backup goes on, because it must store the last revisions.
        if !election.isFrozen { backups.metadata?.stop() }
        audit.standDown()
        quotas.standDown()
        health.standDown()
        metrics.standDown()
        securityMetrics.standDown()
        log.notice("stands by", [LogField("reason", reason.message)], event: .controllerDeactivated)
        for session in sessions.values { session.sendRole(of: core) }
    }

    // MARK: Timers

    private func tick() {
        let started = core.loop.now
        migrations.restartIfMoved()
        core.step(.tick)
        witness.announce()
        metadataCopies.tick()
        metrics.tickDuration.observe(core.loop.now - started)
        metrics.lastTick.set(Int64(EventLoop.wallClockNanoseconds() / 1_000_000_000))
    }

    private func housekeep() {
        guard !core.isStopping else { return }
        migrations.pollPeers()
        peers.metadataRaft?.correctRoster(own: core.address.text)
        core.backend.updateMetrics()
        maps.forgetUnused(now: core.loop.now)
        metrics.hasLeader.set(core.backend.leader == nil ? 0 : 1)
        metrics.connections.set(Int64(sessions.values.count))
        clocks.compare()
        upgrades.check()
        core.observeRouters(in: sessions)
        security.check()
        quotas.sendShares()
        heat.advance(cluster: core.backend.cluster)
        heat.replicate(from: peers)
        pages.publish(core, sessions: sessions.values)
        console.maintain()
        audit.summarizeFailedLogins()
        guard let store = core.backend.metadata, let state = core.backend.state else { return }
        metrics.revision.set(Int64(state.revision.rawValue))
        metrics.storeRecords.set(Int64(state.records.count))
        metrics.storeBytes.set(Int64(state.records.memoryBytes))
        election.maintain(store, state, lacksResources: peers.metadataRaft?.resourceShortage != nil)
        siteRestores.expire()
        backups.maintainData(sessions)
        guard let controller = core.controller else { return }
        core.sendWallClock()
        metrics.update(
            controller, progress: source.views(of: controller).percents(), now: core.loop.now,
            wallClock: core.clock.time)
    }

    private func publishTargets() {
        guard let state = core.backend.state else { return }
        pages.publish(
            targets: scrapeTargets.targets(
                in: state, routers: sessions.routers, controllers: peers.views(),
                now: core.loop.now))
    }
}
