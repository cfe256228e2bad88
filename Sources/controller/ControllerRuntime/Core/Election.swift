import ControllerCore
import EventLoop
import KVBase
import MetadataCore
import MetadataStore
import SystemdSupport

/// Makes this controller active while the metadata backend says that it leads, and a standby otherwise. A takeover
/// revokes the leases of earlier controllers, gets a new one, and builds the core from the metadata.
final class Election {
    private static let leaseDuration = Nanoseconds.seconds(3)
    /// A controller that resigned, but still leads the metadata group, takes over again after this time.
    private static let retryInterval = Nanoseconds.milliseconds(500)

    /// A callback that returns whether the metadata has migrated to another backend. If so, a takeover ends before it
    /// changes anything.
    var hasMetadataMoved: () -> Bool = { false }
    var metadataUpgrade: MetadataUpgrade = { _, _ in nil }
    /// Called by `leadershipChanged` while `isFrozen`, instead of taking over or standing down.
    var onChangeWhileFrozen: () -> Void = {}
    /// Called with the new core, before its first step.
    var onTakeOver: (Controller) -> Void = { _ in }
    var onStandDown: (_ reason: DatabaseError) -> Void = { _ in }
    /// Called if the metadata cannot be read.
    var onFailure: (DatabaseError) -> Void = { _ in }

    /// A metadata migration is under way or done, so this controller stays a standby even if it leads.
    private(set) var isFrozen = false
    private(set) var leadsSince = Instant.origin

    private let core: CoreDriver
    private let settings: ControllerSettings
    private let log: ComponentLog
    private let newCluster: () -> NewCluster
    /// The background queue on which a takeover builds the core. It is not shared, so that a takeover never waits
    /// behind a snapshot.
    private let jobs: BackgroundJobs
    private let warmShards: WarmShards
    /// Increases with each takeover and stand-down, so that the store's responses to an earlier attempt are dropped.
    private var attempt: UInt64 = 0
    /// The value of `MetadataBackend.leadership` under which this controller is active or taking over; nil on a
    /// standby.
    private var attemptTerm: UInt64?
    private var lease: LeaseID = .none

    /// `newCluster` returns the format version and security state to store if the metadata is empty.
    init(
        core: CoreDriver, settings: ControllerSettings, log: ComponentLog,
        newCluster: @escaping () -> NewCluster
    ) {
        self.core = core
        self.settings = settings
        self.log = log
        self.newCluster = newCluster
        jobs = BackgroundJobs(core.loop)
        warmShards = WarmShards(core.loop)
    }

    func close() {
        jobs.close()
        warmShards.close()
    }

    // MARK: Taking over

    /// Takes over if this controller has become the leader, and stands down if it no longer is.
    func leadershipChanged() {
        guard !core.isStopping else { return }
        guard !isFrozen else { return onChangeWhileFrozen() }
        guard core.haltReason == nil else { return }
        guard let leadership = core.backend.leadership else {
            if attemptTerm != nil {
                let reason =
                    core.backend.obstacle ?? "this controller does not lead the metadata group"
                standDown(DatabaseError(.notLeader, reason))
            }
            return
        }
        guard attemptTerm != leadership else { return }
        if attemptTerm != nil {
            standDown(
                DatabaseError(.notLeader, "a new leader election started among the controllers"))
        }
        attemptTerm = leadership
        leadsSince = core.loop.now
        takeOver()
    }

    /// Starts a takeover: revokes the leases of earlier controllers, gets a new lease, and builds the core. Revoking at
    /// once is safe, because earlier controllers can no longer store anything.
    private func takeOver() {
        guard let store = core.backend.metadata, !core.isStopping else { return }
        attempt += 1
        let number = attempt
        lease = .none
        store.range(prefix: Bytes("controller/".utf8)) { [unowned self] result in
            guard number == attempt else { return }
            guard case .success(let snapshot) = result else { return couldNotRead(result) }
            // A backend that the metadata has left must not be changed.
            if hasMetadataMoved() || upgradesFirst(store) { return }
            for record in snapshot.records where record.lease != .none {
                store.revoke(record.lease) { _ in }
            }
            store.grantLease(ttl: Self.leaseDuration, now: core.loop.now) { [unowned self] in
                guard number == attempt else { return }
                guard case .success(let granted) = $0 else { return couldNotRead($0) }
                lease = granted
                read(number)
            }
        }
    }

    /// Returns whether the metadata is below the lowest format version. It is then raised, and the takeover starts
    /// over, or else the controller exits.
    private func upgradesFirst(_ store: any MetadataStore) -> Bool {
        guard let state = core.backend.state else { return false }
        let number = attempt
        do throws(DatabaseError) {
            guard let upgrade = try metadataUpgrade(state, newCluster().security) else {
                return false
            }
            store.commit(upgrade) { [unowned self] result in
                guard number == attempt else { return }
                guard case .success = result else { return couldNotRead(result) }
                log.notice(
                    "metadata upgraded offline", [LogField("level", FormatVersion.lowest.rawValue)])
                takeOver()
            }
        } catch {
            onFailure(error)
        }
        return true
    }

    /// Abandons the takeover after a store error. It is retried shortly, unless the leadership is lost as well.
    private func couldNotRead<Value>(_ result: Result<Value, MetadataError>) {
        guard case .failure(let error) = result else { return }
        resigned(DatabaseError(.unavailable, error.description))
    }

    /// Builds the core from this controller's copy of the metadata, and starts it unless `number` is no longer the
    /// current `attempt`. The build runs off the event loop: decoding a million shards takes a second, and a leader
    /// that is silent for so long is deposed.
    private func read(_ number: UInt64) {
        guard let state = core.backend.state else { return }
        let (candidate, newCluster) = (core.backend.clusterCandidate, newCluster())
        let (settings, lease, now) = (settings, lease, core.loop.now)
        let standby = warmShards.shards(at: state.revision)
        jobs.run("take-over") { () throws(DatabaseError) -> Controller in
            try Controller(
                settings: settings,
                snapshot: MetadataSnapshot(
                    revision: state.revision,
                    records: standby == nil
                        ? state.range(prefix: [])
                        : state.range(without: StandbyShards.prefix)),
                standby: standby, lease: lease, clusterCandidate: candidate, newCluster: newCluster,
                now: now)
        } _: { [unowned self] result in
            guard number == attempt, !core.isStopping else { return }
            switch result {
            // No thread could be started, which is transient.
            case .failure(let error) where error.code == .unavailable: resigned(error)
            case .failure(let error): onFailure(error)
            case .success(let read):
                guard core.backend.state?.revision == state.revision else {
                    return self.read(number)
                }
                onTakeOver(read)
                core.install(read)
                core.sendWallClock()
                core.step(.start)
            }
        }
    }

    /// Makes this controller a standby after its core has resigned, and schedules another takeover, because no other
    /// controller can take over while this one leads the metadata group.
    func resigned(_ error: DatabaseError) {
        guard attemptTerm != nil, !core.isStopping else { return }
        log.warning("resigns", [LogField("reason", error.message)])
        core.install(nil)
        standDown(error)
        core.loop.schedule(after: Self.retryInterval) { [unowned self] in leadershipChanged() }
    }

    // MARK: Standing down

    /// Keeps this controller from taking over until it is restarted, because its metadata is outdated.
    func halt(_ error: DatabaseError) {
        core.haltReason = error.message
        log.error(
            "controller halted: the metadata has gone back in time; nodes and routers keep serving",
            [LogField("reason", error.message), LogField("runbook", "KVMetadataWentBack")])
    }

    /// Makes this controller a standby. The core fails its pending requests before it is removed.
    func standDown(_ reason: DatabaseError) {
        core.step(.leaseLost)
        guard attemptTerm != nil else { return }
        attempt += 1
        attemptTerm = nil
        core.install(nil)
        onStandDown(reason)
    }

    func freeze(_ reason: DatabaseError) {
        isFrozen = true
        standDown(reason)
    }

    /// Ends the freeze of a metadata migration, so that the next `leadershipChanged` may take over again.
    func unfreeze() { isFrozen = false }

    // MARK: The store

    /// Commits a transaction, and reports the outcome to the core unless this controller has stood down meanwhile.
    func commit(_ transaction: MetadataTransaction, _ ticket: StoreTicket) {
        let number = attempt
        core.backend.metadata?.commit(transaction) { [unowned self] in
            guard number == attempt else { return }
            switch $0 {
            case .success(let revision): core.step(.stored(ticket, revision))
            case .failure(.failed(let error)): core.step(.storeFailed(ticket, error))
            case .failure(let error):
                core.step(.storeFailed(ticket, DatabaseError(.fenced, error.description)))
            }
        }
    }

    /// Keeps the shards decoded if this controller is a standby, and otherwise renews its lease. If `lacksResources` is
    /// true or the renewal fails, the core is told that its lease is lost. Called twice a second.
    func maintain(_ store: any MetadataStore, _ state: RevisionedState, lacksResources: Bool) {
        if attemptTerm == nil { warmShards.follow(store, state) }
        // Pending requests fail now, and new ones are refused with the reason.
        if lacksResources { core.step(.leaseLost) }
        if attemptTerm != nil, lease != .none {
            let number = attempt
            store.keepAlive(lease, now: core.loop.now) { [unowned self] in
                guard number == attempt else { return }
                if case .failure = $0 { core.step(.leaseLost) }
            }
        }
    }
}
