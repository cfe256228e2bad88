import AdminAPI
import ControllerCore
import EtcdMetadata
import EventLoop
import Glibc
import KVBase
import MetadataCore
import MetadataStore
import SystemdSupport

/// Moves the metadata between the embedded backend and etcd. It handles the migration verbs and runs a migration on the
/// active controller. On every controller, it restarts the process on the new backend after a migration.
final class MigrationService: MigrationRunnerDelegate {
    /// How long a controller may know of no leader before it asks the other controllers whether the metadata was
    /// migrated.
    private static let leaderTimeout = Nanoseconds.seconds(2)

    private let core: CoreDriver
    private let election: Election
    private let peers: ControllerPeers
    private let audit: AuditLog
    private let backup: MetadataBackupManager?
    private let settings: ControllerServerSettings
    private let errors: FatalErrors
    private let log: ComponentLog
    private let reexecute: (String) -> Void
    private let participant: MigrationParticipant
    /// The migration that this controller runs, or the last one that failed.
    private var runner: MigrationRunner?
    /// A failed migration, which is added to the audit log when this controller is active again.
    private var unaudited: (error: DatabaseError, request: MigrationMarker.Request)?
    /// The finished migration that this controller is about to restart for, and when the controller learned of it; nil
    /// if there is none.
    private var following: (move: MetadataMove, since: Instant)?
    private var isLeaving = false
    private var leaderlessSince: Instant?
    /// Whether this controller, which has no metadata, has logged that its settings name the old backend.
    private var hasWarned = false

    init(
        core: CoreDriver, election: Election, peers: ControllerPeers, audit: AuditLog,
        backup: MetadataBackupManager?, settings: ControllerServerSettings, errors: FatalErrors,
        log: ComponentLog, reexecute: @escaping (String) -> Void
    ) {
        self.core = core
        self.election = election
        self.peers = peers
        self.audit = audit
        self.backup = backup
        self.settings = settings
        self.errors = errors
        self.log = log
        self.reexecute = reexecute
        participant = MigrationParticipant(core: core, settings: settings)
    }

    func close() {
        runner?.close()
        participant.close()
    }

    func leadershipChanged() { runner?.leadershipChanged() }

    // MARK: Verbs

    func showBackend(_ call: APICall<API.ShowMetadataBackend>) throws(DatabaseError) {
        call.succeed(backendView())
    }

    func checkMove(_ call: APICall<API.CheckMigration>) throws(DatabaseError) {
        let arguments = call.request
        participant.checkTarget(
            try backendKind(arguments.to), arguments.endpoints ?? [], arguments.prefix ?? ""
        ) { [unowned self] in
            switch $0 {
            case .success: call.succeed(PeerCheck(name: core.name))
            case .failure(let error): call.fail(error)
            }
        }
    }

    func prepareMove(_ call: APICall<API.PrepareMigration>) throws(DatabaseError) {
        participant.prepare(call.request) { call.finish($0) }
    }

    private func backendKind(_ name: String) throws(DatabaseError) -> MetadataBackendKind {
        switch name {
        case "etcd": return .etcd
        case "embedded": return .embedded
        default:
            throw DatabaseError(
                .invalidRequest, "the migration target ('to') must be etcd or embedded")
        }
    }

    private func backendView() -> MetadataBackendView {
        let move = following?.move ?? settings.move
        return MetadataBackendView(
            name: core.name, form: "\(settings.backendKind)",
            configured: "\(settings.configured)", isActive: core.isActive,
            obstacle: core.obstacle,
            cluster: hex(core.backend.cluster),
            revision: core.backend.state?.revision.rawValue ?? 0, move: move.map { MoveView($0) },
            moveBytes: move.map { HexText.encode($0.encode()) }, migration: runner?.view,
            staleness: settings.staleness, marked: peers.metadataRaft?.marked)
    }

    /// Starts a migration, and responds once its checks are complete. A dry run ends there.
    func migrate(_ call: APICall<API.MigrateMetadata>) throws(DatabaseError) {
        let arguments = call.request
        let to = try backendKind(arguments.to)
        guard to != settings.backendKind else {
            throw DatabaseError(
                .refused,
                "nothing to migrate: the metadata backend is already "
                    + "\(to == .etcd ? "etcd" : "embedded")")
        }
        if let running = runner?.migration, running.failure == nil {
            throw DatabaseError(.refused, "a migration to \(running.target.backend) is in progress")
        }
        let endpoints =
            to == .etcd ? arguments.endpoints ?? [] : settings.etcd?.etcd.endpoints ?? []
        let prefix =
            to == .etcd ? arguments.prefix ?? "rangekeeper/" : settings.etcd?.etcd.prefix ?? ""
        guard !endpoints.isEmpty else {
            throw DatabaseError(.invalidRequest, "a migration to etcd requires its endpoints")
        }
        let known = audit.openRequest(call.token, of: call.caller.id)
        let started = try MigrationRunner(
            MetadataMigration.Target(to, endpoints: endpoints, prefix: prefix),
            request: known
                ?? MigrationMarker.Request(
                    number: 0, caller: "", address: "", verb: call.context.verb),
            core: core, peers: peers, participant: participant, backup: backup,
            etcd: try settings.etcdSettingsAt(endpoints, prefix).etcd, log: log, delegate: self)
        runner?.close()
        runner = started
        started.check { [unowned self] result in
            if case .failure(let error) = result {
                runner = nil
                started.close()
                audit.finish(error, call.token, of: call.caller.id)
                call.fail(error)
                return
            }
            let state = core.backend.state
            call.succeed(
                MigrationPlanView(
                    id: hex(started.migration.id), from: "\(settings.backendKind)", to: "\(to)",
                    endpoints: endpoints, prefix: prefix, records: state?.records.count ?? 0,
                    revision: state?.revision.rawValue ?? 0,
                    controllers: started.migration.participants.map(\.name),
                    absent: started.migration.absent.sorted(), dryRun: call.isDry))
            if call.isDry {
                runner = nil
                started.close()
            } else {
                started.begin()
            }
        }
    }

    // MARK: The migration that this controller runs

    func freeze(_ reason: DatabaseError) { election.freeze(reason) }

    /// Handles a failed migration. This controller may take over again, unless another migration has finished.
    func didFail(_ error: DatabaseError, _ request: MigrationMarker.Request) {
        log.warning("the metadata migration failed", [LogField("reason", error.message)])
        unaudited = (error, request)
        guard following == nil else { return }
        election.unfreeze()
        backup?.stop()
        election.leadershipChanged()
    }

    func auditFailure() {
        guard let failure = unaudited else { return }
        unaudited = nil
        audit.recordFailure(failure.error, of: failure.request)
    }

    func didFinish(_ move: MetadataMove) {
        log.notice(
            "the metadata migration finished",
            [LogField("to", "\(move.to)"), LogField("revision", move.revision)])
        follow(move)
    }

    // MARK: Following

    /// Looks in this controller's copy of the metadata for the marker of a finished migration to etcd, and calls
    /// `follow` if there is one. Returns true if the metadata is known to have moved, or if the marker cannot be read,
    /// which is a fatal error.
    @discardableResult
    func followMarker() -> Bool {
        guard following == nil else { return true }
        do throws(DatabaseError) {
            guard let move = try participant.follower.committedMove() else { return false }
            follow(move)
        } catch {
            errors.fail(error)
        }
        return true
    }

    /// Switches to the backend of a finished migration: keeps this controller a standby, so that the old backend is not
    /// changed any more, and records the new backend on disk. `restartIfMoved` then restarts the process.
    func follow(_ move: MetadataMove) {
        guard following == nil, !core.isStopping else { return }
        do throws(DatabaseError) {
            try participant.follower.validate(move)
            freeze(DatabaseError(.unavailable, "the metadata was moved to \(move.to)"))
            try settings.files.record(move)
        } catch {
            return errors.fail(error)
        }
        log.notice(
            "switching to the new metadata backend",
            [LogField("to", "\(move.to)"), LogField("revision", move.revision)])
        following = (move, core.loop.now)
    }

    /// Restarts the process on the new backend after a migration. Called with each tick. The leader of the embedded
    /// group first waits for its live followers to receive the migration marker.
    func restartIfMoved() {
        guard !core.isStopping, !isLeaving, followMarker(), let (move, since) = following
        else {
            return
        }
        if let metadataRaft = peers.metadataRaft, metadataRaft.leadership != nil {
            let others = metadataRaft.replica?.image.roster.members ?? []
            let isBehind = others.contains { member in
                guard
                    let seen = metadataRaft.replica?.progress(
                        of: member.replica, now: core.loop.now)
                else {
                    return false
                }
                return seen.isLive && seen.lag > 0
            }
            guard
                MigrationFollower.mayLeaderRestart(
                    waited: core.loop.now - since, hasLaggingFollower: isBehind)
            else { return }
        }
        isLeaving = true
        reexecute("the metadata was moved to \(move.to)")
    }

    /// Asks the other controllers whether the metadata was migrated, if the embedded group has had no leader for
    /// `leaderTimeout`. That happens to a controller that was down during a migration or has lost its disk.
    func pollPeers() {
        guard let metadataRaft = peers.metadataRaft, following == nil, core.backend.leader == nil,
            core.backend.leadership == nil
        else {
            leaderlessSince = nil
            return
        }
        let since = leaderlessSince ?? core.loop.now
        leaderlessSince = since
        guard core.loop.now - since >= Self.leaderTimeout else { return }
        leaderlessSince = core.loop.now
        let members = metadataRaft.replica?.image.roster.members.map { ($0.name, $0.address) }
        let others = members ?? settings.metadataRaft.peers.map { ($0.name, $0.address) }
        for (name, address) in others where name != core.name {
            peers.send(
                API.ShowMetadataBackend(), to: address, timeout: .seconds(2)
            ) { [weak self] result in
                guard case .success(let peer) = result, let text = peer.moveBytes,
                    let bytes = try? HexText.decode(text), let move = try? MetadataMove(bytes)
                else { return }
                self?.learn(move)
            }
        }
    }

    /// Handles another controller's report that the metadata was migrated, and switches to the new backend if this
    /// controller missed that migration.
    private func learn(_ move: MetadataMove) {
        guard core.backend.leader == nil, core.backend.leadership == nil,
            move.to != settings.backendKind
        else { return }
        if core.backend.metadata == nil, !hasWarned,
            let objection = MetadataStartAction.objection(to: settings.configured, after: move)
        {
            hasWarned = true
            log.warning(objection)
        }
        if participant.follower.hasMissed(move) { follow(move) }
    }
}

extension MoveView {
    fileprivate init(_ move: MetadataMove) {
        self.init(
            id: hex(move.id), to: "\(move.to)", revision: move.revision.rawValue, atMillis: move.at,
            caller: move.caller, endpoints: move.endpoints, prefix: move.prefix,
            members: move.members.map { "\($0.name)=\($0.address)" })
    }
}
