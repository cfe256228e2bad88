// A controller whose metadata is in etcd: its store, its session, and whether it may act.
//
// Threads: everything here runs on the loop's thread; the store and the session have threads that wait for
// etcd. So an etcd that does not answer delays what waits for it, and nothing else.

import AdminAPI
import EtcdMetadata
import EventLoop
import Glibc
import KVBase
import MetadataCore
import MetadataStore
import ReplicatedLog
import SystemdSupport

/// The metadata backend in etcd.
final class EtcdNode: MetadataBackend {
    struct Settings: Sendable {
        var etcd: EtcdSettings
        var name: String
        /// Where nodes, routers and tools reach this controller.
        var address: String
        var adminAddress: String
        /// The TTL of the etcd session, in seconds: how long this controller still counts as active after it has died.
        var sessionSeconds: UInt64
        /// The directory for the lock file and the lease ID of the last session.
        var directory: String
        /// The migration that brought the metadata to etcd, if there was one.
        var move: MetadataMove?
    }

    private static let tickInterval = Nanoseconds.milliseconds(100)
    private static let keepAliveInterval = Nanoseconds.milliseconds(500)
    /// The time between two checks of what the etcd key prefix holds, while its content is not usable or etcd does not
    /// respond.
    private static let inspectionInterval = Nanoseconds.milliseconds(500)

    private let settings: Settings
    private let loop: EventLoop
    private let log: ComponentLog
    private let metrics: EtcdMetrics
    private let lock: DirectoryLock
    private let store: EtcdMetadataStore
    private let session: EtcdSession
    private let sessionFile: String
    private let rollbackDetector: EtcdRollbackDetector
    /// Whether etcd's content has passed the check that it is not older than what this controller saw before.
    private var isRecognized = false
    private let mailbox: Mailbox<Void>
    private var leaseWritten: UInt64 = 0
    private var keepAliveAt = Instant.origin
    private var leaderships: UInt64 = 0
    /// The create revision of the etcd election key while this controller is the elected leader; nil otherwise.
    private var leadsIn: UInt64?
    /// The create revision of the last election key that this controller lost. It is ignored if the etcd session still
    /// reports it as held.
    private var lostIn: UInt64 = 0
    private var outageSince: Instant?
    private var loggedDuplicateName = ""
    private var isLossLogged = false
    private var isClosed = false
    private let transfer: EtcdTransfer
    private let jobs: BackgroundJobs
    /// Whether the etcd key prefix holds usable metadata, or is empty and may be initialized.
    private var isValid = false
    private var isInspecting = false
    /// Whether a check of the etcd key prefix has ended without finding data of a newer release, even if only because
    /// etcd did not respond. Until then, this controller does not write its session to etcd.
    private var hasInspected = false
    private var inspectAt = Instant.origin
    /// Whether the store may be used. Metadata that is migrated to etcd is not read before the migration commits.
    private var isOpen: Bool { isValid || settings.move == nil }
    /// Why the content under the etcd key prefix is not usable, if a reason is known.
    private var invalidity: String?

    var onChange: () -> Void = {}
    var onFailure: (DatabaseError) -> Void = { _ in }
    var onMove: (MetadataMove) -> Void = { _ in }
    /// The create revision of the election key that this controller holds; 0 when it holds none.
    private(set) var election: UInt64 = 0
    let clusterCandidate = UInt64.random(in: 1...UInt64.max)
    private(set) var leadership: UInt64?

    init(
        settings: Settings, loop: EventLoop, log: ComponentLog, metrics: EtcdMetrics
    ) throws(DatabaseError) {
        self.settings = settings
        self.loop = loop
        self.log = log
        self.metrics = metrics
        try DurableFile.createDirectory(settings.directory)
        lock = try DirectoryLock(directory: settings.directory)
        sessionFile = settings.directory + "/session"
        rollbackDetector = try EtcdRollbackDetector(
            directory: settings.directory, prefix: settings.etcd.prefix, loop: loop, log: log)
        var receive: () -> Void = {}
        let mailbox = loop.makeMailbox(capacity: 1) { (_: [Void]) in receive() }
        self.mailbox = mailbox
        let entry = EtcdControllerEntry(
            incarnation: UInt64.random(in: 1...UInt64.max), name: settings.name,
            address: settings.address, adminAddress: settings.adminAddress)
        store = try EtcdMetadataStore(
            settings: settings.etcd, fence: .closed, clock: { [loop] in loop.now },
            wake: { _ = mailbox.post(()) })
        transfer = try EtcdTransfer(settings.etcd)
        jobs = BackgroundJobs(loop)
        session = try EtcdSession(
            settings: settings.etcd, entry: entry, seconds: settings.sessionSeconds,
            earlierLease: try Self.earlierLease(sessionFile),
            wake: { _ = mailbox.post(()) })
        receive = { [unowned self] in turn() }
        store.onChange = { [unowned self] in storeChanged() }
    }

    // MARK: What the server asks

    var metadata: (any MetadataStore)? { store.isLoaded ? store : nil }
    var state: RevisionedState? { store.isLoaded ? store.state : nil }
    var helloNode: NodeID { .none }

    var cluster: UInt64 {
        guard store.isLoaded, let record = store.state.get(Bytes("controller/cluster".utf8))
        else { return 0 }
        let cluster = try? ByteReader.decode(record.value) { (reader) throws(DatabaseError) in
            try reader.readUInt64()
        }
        return cluster ?? 0
    }

    func isAlone(at now: Instant) -> Bool {
        leadership != nil && store.failure == nil && now < session.validUntil
    }

    var leader: (name: String, address: String)? {
        guard outage == nil, store.failure == nil, let election = store.election else { return nil }
        return (election.place.name, election.place.address)
    }

    var obstacle: String? {
        if let invalidity { return invalidity }
        if let failure = store.failure { return failure.message }
        if let outage { return "etcd does not answer: \(outage)" }
        if session.isNameTaken {
            return "another controller named \(settings.name) has a session in etcd"
        }
        return store.isLoaded ? nil : "the metadata is being read from etcd"
    }

    var isHistoryLost: Bool { store.isHistoryLost }

    private var outage: String? { store.outage ?? session.outage }

    func readStored(
        _ prefixes: [Bytes],
        _ completion: @escaping (Result<[MetadataRecord], DatabaseError>) -> Void
    ) {
        jobs.run("etcd-read") { [transfer] () throws(DatabaseError) in
            try transfer.records(under: prefixes)
        } _: {
            completion($0)
        }
    }

    // MARK: Time

    func start() throws(DatabaseError) {
        log.notice(
            "using etcd as the metadata backend",
            [
                LogField("endpoints", settings.etcd.endpoints.joined(separator: ",")),
                LogField("prefix", settings.etcd.prefix),
            ])
        loop.schedule(after: Self.tickInterval, repeating: Self.tickInterval) { [unowned self] in
            guard !isClosed else { return }
            if isOpen { store.tick(now: loop.now) }
            turn()
            if rollbackDetector.isDue(loop.now), isRecognized, store.failure == nil {
                rollbackDetector.record(
                    cluster: cluster, revision: store.state.revision, now: loop.now)
            }
        }
        inspectPrefix()
        turn()
    }

    func endTurn() {
        guard !isClosed, isOpen else { return }
        store.flush()
    }

    private func turn() {
        guard !isClosed else { return }
        session.flush(now: loop.now)
        store.expect(sequence: session.sequence)
        if isOpen { store.flush() }
        if hasInspected, loop.now >= keepAliveAt, !session.isKeepAliveInFlight {
            keepAliveAt = loop.now + Self.keepAliveInterval
            session.keepAlive(
                now: loop.now, known: store.sequence,
                campaigns: isValid && isRecognized && store.outage == nil && store.failure == nil)
        }
        if session.isBehind { store.requestHeadCheck() }
        if !isValid || store.outage != nil { inspectPrefix() }
        checkLeadership()
    }

    private func storeChanged() {
        if let failure = store.failure {
            if failure.code == .refused {
                // The metadata was migrated away, and etcd holds its new location.
                isValid = false
                return inspectPrefix()
            }
            guard store.isHistoryLost else { return onFailure(failure) }
            logLoss(failure)
        }
        if store.isLoaded { recognize() }
        // The active controller is gone, so there is no need to wait for the next heartbeat.
        if store.election == nil { keepAliveAt = min(keepAliveAt, loop.now) }
        if case .closed = store.fence, let leadsIn { lostIn = leadsIn }
        onChange()
    }

    // MARK: A history that is lost

    /// Checks, once, that etcd's content is not older than what an earlier process of this controller saw. Sets
    /// `isRecognized` if it passes, and otherwise abandons the store.
    private func recognize() {
        guard !isRecognized, store.failure == nil else { return }
        if let objection = rollbackDetector.objection(
            cluster: cluster, revision: store.state.revision)
        {
            return store.abandon(objection)
        }
        isRecognized = true
    }

    /// Logs that etcd has lost the metadata. The process stays up only to report that, because any decision would
    /// contradict what the nodes know.
    private func logLoss(_ failure: DatabaseError) {
        guard !isLossLogged else { return }
        isLossLogged = true
        log.error(
            "controller halted: etcd no longer holds the expected metadata; nodes and routers keep serving",
            [LogField("reason", failure.message), LogField("runbook", "KVMetadataWentBack")])
    }

    // MARK: Acting

    /// Updates whether this controller may be active, and logs changes.
    private func checkLeadership() {
        rememberLease()
        logOutage()
        if session.isNameTaken, loggedDuplicateName != settings.name {
            loggedDuplicateName = settings.name
            log.warning(
                "waiting: another controller of this name has a session in etcd",
                [LogField("controller", settings.name)])
        }
        var held: UInt64?
        if let holding = session.electionRevision, holding != lostIn, loop.now < session.validUntil,
            holding == leadsIn || !session.isNearlyOver, isRecognized,
            store.outage == nil, store.failure == nil
        {
            held = holding
        }
        guard held != leadsIn else { return }
        leadsIn = held
        election = held ?? 0
        if let held {
            leaderships += 1
            leadership = leaderships
            store.fence = .held(held)
            log.notice("won the election in etcd", [LogField("election", held)])
        } else {
            leadership = nil
            store.fence = .closed
            log.notice("lost leadership in etcd")
        }
        onChange()
    }

    private func logOutage() {
        if let outage, outageSince == nil {
            outageSince = loop.now
            log.error(
                "etcd does not answer: controller paused; nodes and routers keep serving",
                [LogField("reason", outage)])
            onChange()
        } else if outage == nil, let since = outageSince {
            outageSince = nil
            log.notice(
                "etcd answers",
                [LogField("after_ms", (loop.now - since).count / 1_000_000)])
            onChange()
        }
    }

    // MARK: Moves

    /// Checks in the background what the etcd key prefix holds. This completes a pending migration to etcd, and detects
    /// one away from it.
    private func inspectPrefix() {
        guard !isInspecting, !isClosed, loop.now >= inspectAt else { return }
        isInspecting = true
        inspectAt = loop.now + Self.inspectionInterval
        let expected = settings.move
        jobs.run("etcd-look") { [transfer] () throws(DatabaseError) in
            var found = try transfer.inspect()
            if let expected, case .incoming(expected.id, _) = found {
                try transfer.complete(id: expected.id)
                found = try transfer.inspect()
            }
            return found
        } _: { [unowned self] result in
            isInspecting = false
            guard !isClosed else { return }
            // The content is from a newer release and must not be changed.
            if case .failure(let error) = result, error.code == .invalidRequest {
                return onFailure(error)
            }
            hasInspected = true
            switch result {
            // The store reports this outage too.
            case .failure(let error) where error.code == .unavailable: return
            case .failure(let error): invalidity = error.message
            case .success(let content): judge(content)
            }
            onChange()
        }
    }

    private func judge(_ content: EtcdTransfer.Content) {
        invalidity = nil
        switch content {
        // The store may have seen a migration since this inspection began, which must not be overridden.
        case .metadata: isValid = store.failure?.code != .refused
        case .nothing:
            guard let move = settings.move else {
                isValid = true
                return
            }
            store.abandon(
                "the metadata was moved to \(move.prefix) in etcd, but that prefix is empty: was it deleted?"
            )
            storeChanged()
        case .incoming:
            isValid = false
            invalidity =
                "the metadata migration to \(settings.etcd.prefix) in etcd is not committed yet"
        case .moved(let move?):
            isValid = false
            if let known = settings.move, known.revision > move.revision {
                invalidity = "the metadata that was moved to \(settings.etcd.prefix) is missing"
            } else {
                onMove(move)
            }
        case .moved(nil):
            onFailure(
                DatabaseError(
                    .refused,
                    "the metadata was moved out of etcd: set metadata = embedded, or another etcd.prefix"
                ))
        }
    }

    // MARK: The end

    func handOver() -> Bool {
        store.fence = .closed
        leadership = nil
        leadsIn = nil
        session.release()
        return false
    }

    func close() {
        guard !isClosed else { return }
        isClosed = true
        transfer.close()
        jobs.close()
        session.close()
        store.close()
        rollbackDetector.close(
            isRecognized && store.failure == nil ? (cluster, store.state.revision) : nil)
    }

    // MARK: The lease of the last session

    /// Returns the ID of the etcd lease that the previous process saved at `path`, or 0 if there is none. That process
    /// has exited, since this one holds the directory lock, so its lease can be revoked without waiting for it to
    /// expire.
    private static func earlierLease(_ path: String) throws(DatabaseError) -> UInt64 {
        guard let bytes = try DurableFile.read(path) else { return 0 }
        return UInt64(String(decoding: bytes, as: UTF8.self)) ?? 0
    }

    private func rememberLease() {
        guard session.lease != leaseWritten, session.lease != 0 else { return }
        leaseWritten = session.lease
        do throws(DatabaseError) {
            try DurableFile.replace(sessionFile, with: Bytes(String(leaseWritten).utf8))
        } catch {
            // The only consequence is that a restart waits for the session to expire.
            log.warning(
                "cannot save the etcd lease ID to disk; a restart will wait for the lease to expire",
                [LogField("reason", error.message)])
        }
    }

    // MARK: Views

    func updateMetrics() {
        metrics.update(
            store.statistics, isUp: outage == nil, isElected: leadership != nil,
            isHistoryLost: store.isHistoryLost)
    }

    func controllerViews(acting term: UInt64?, admin: String) -> [ControllerView] {
        let elected = leader?.name
        return store.controllers.map { entry in
            let isOwn = entry.name == settings.name
            return ControllerView(
                name: entry.name, rpc: entry.address, admin: entry.adminAddress,
                isActive: isOwn && term != nil, term: isOwn ? term ?? 0 : 0,
                role: entry.name == elected ? "leader" : "follower", reachable: true, lag: 0,
                state: "member")
        }
    }

    func controllersView(acting term: UInt64?, admin: String) -> ControllersView {
        let role = leadership != nil ? "leader" : store.isLoaded ? "follower" : "empty"
        let revision = store.state.revision.rawValue
        return ControllersView(
            name: settings.name, rpc: settings.address, role: role,
            term: store.election?.createRevision ?? 0, form: "\(MetadataBackendKind.etcd)",
            isActive: term != nil, obstacle: obstacle,
            leader: Nullable(leader?.name), applied: revision, commit: revision,
            controllers: controllerViews(acting: term, admin: admin))
    }
}
