// The controller's part in moves of the metadata: the verbs, freezing, and following a mark.

import AdminAPI
import ControllerCore
import Cryptography
import EtcdMetadata
import EventLoop
import Glibc
import KVBase
import MetadataCore
import MetadataStore
import SystemdSupport
import WireProtocol

/// What a controller knows of moves that are not behind it.
struct MoveState {
    /// Acts no more, though it may: a move is under way, or done.
    var isFrozen = false
    /// The one that this controller does, or the last that came to nothing.
    var migration: MigrationRunner?
    /// What is to be told in the audit log when this controller acts again.
    var untold: (error: DatabaseError, request: MigrationMarker.Request)?
    /// The one that this controller follows, and since when.
    var following: (move: MetadataMove, since: Instant)?
    var isLeaving = false
    var leaderlessSince: Instant?
    /// An empty controller has said that the metadata is not here.
    var isTold = false
    /// For what others ask.
    var jobs: BackgroundJobs?
}

extension ControllerServer {
    /// Without a leader for so long, a controller asks the others whether the metadata has left.
    private static let leaderPatience = Nanoseconds.seconds(2)

    private var follower: MigrationFollower {
        MigrationFollower(
            backend: settings.form, cluster: home.cluster, state: home.state,
            lastMove: settings.move)
    }

    // MARK: Verbs

    func showHome(_ call: APICall<API.ShowMetadataBackend>) throws(DatabaseError) {
        call.succeed(homeView())
    }

    func checkMove(_ call: APICall<API.CheckMigration>) throws(DatabaseError) {
        let arguments = call.request
        checkTarget(
            try form(arguments.to), arguments.endpoints ?? [], arguments.prefix ?? ""
        ) { [unowned self] in
            switch $0 {
            case .success: call.succeed(PeerCheck(name: settings.core.name))
            case .failure(let error): call.fail(error)
            }
        }
    }

    func prepareMove(_ call: APICall<API.PrepareMigration>) throws(DatabaseError) {
        prepare(call.request) {
            switch $0 {
            case .success(let prepared): call.succeed(prepared)
            case .failure(let error): call.fail(error)
            }
        }
    }

    private func form(_ name: String) throws(DatabaseError) -> MetadataBackendKind {
        switch name {
        case "etcd": return .etcd
        case "embedded": return .embedded
        default:
            throw DatabaseError(
                .invalidRequest, "the migration target ('to') must be etcd or embedded")
        }
    }

    private func homeView() -> HomeView {
        let move = moves.following?.move ?? settings.move
        return HomeView(
            name: settings.core.name, form: "\(settings.form)",
            configured: "\(settings.configured)", acting: isActing, obstacle: home.obstacle,
            cluster: hex(home.cluster),
            revision: home.state?.revision.rawValue ?? 0, move: move.map { MoveView($0) },
            moveBytes: move.map { HexText.encode($0.encode()) }, migration: moves.migration?.view,
            staleness: settings.staleness, marked: quorum?.marked)
    }

    /// `metadata.migrate`: answered when the checks are over, and with `dryRun` nothing else happens.
    func migrate(_ call: APICall<API.MigrateMetadata>) throws(DatabaseError) {
        let arguments = call.request
        let to = try form(arguments.to)
        guard to != settings.form else {
            throw DatabaseError(
                .refused,
                "nothing to migrate: the metadata backend is already "
                    + "\(to == .etcd ? "etcd" : "embedded")")
        }
        if let running = moves.migration?.core, running.failure == nil {
            throw DatabaseError(.refused, "a migration to \(running.target.backend) is in progress")
        }
        let endpoints =
            to == .etcd ? arguments.endpoints ?? [] : settings.etcd?.etcd.endpoints ?? []
        let prefix =
            to == .etcd ? arguments.prefix ?? "rangekeeper/" : settings.etcd?.etcd.prefix ?? ""
        guard !endpoints.isEmpty else {
            throw DatabaseError(.invalidRequest, "a migration to etcd requires its endpoints")
        }
        let known = auditRequest(call.token, of: call.caller.id)
        let migration = try MigrationRunner(
            MetadataMigration.Target(to, endpoints: endpoints, prefix: prefix),
            request: known
                ?? MigrationMarker.Request(
                    number: 0, caller: "", address: "", verb: call.context.verb),
            server: self)
        moves.migration?.close()
        moves.migration = migration
        migration.check { [unowned self] result in
            if case .failure(let error) = result {
                moves.migration = nil
                migration.close()
                auditAnswer(error, call.token, of: call.caller.id)
                call.fail(error)
                return
            }
            let state = home.state
            call.succeed(
                MigrationPlanView(
                    id: hex(migration.core.id), from: "\(settings.form)", to: "\(to)",
                    endpoints: endpoints, prefix: prefix, records: state?.records.count ?? 0,
                    revision: state?.revision.rawValue ?? 0,
                    controllers: migration.core.participants.map(\.name),
                    absent: migration.core.absent.sorted(), dryRun: call.isDry))
            if call.isDry {
                moves.migration = nil
                migration.close()
            } else {
                migration.begin()
            }
        }
    }

    /// Sends `request` to the controller at `address`.
    func ask<Request: APIRequest>(
        _ address: String, _ request: Request, timeout: Nanoseconds,
        _ completion: @escaping (Result<Request.Response, DatabaseError>) -> Void
    ) {
        PeerRequest.send(
            request, to: address, transport: transport,
            hello: Hello(role: .operatorTool, cluster: home.cluster, name: settings.core.name),
            timeout: timeout, completion)
    }

    private var moveJobs: BackgroundJobs {
        if let jobs = moves.jobs { return jobs }
        let jobs = BackgroundJobs(loop)
        moves.jobs = jobs
        return jobs
    }

    /// Whether this controller could use the target.
    func checkTarget(
        _ to: MetadataBackendKind, _ endpoints: [String], _ prefix: String,
        _ completion: @escaping (Result<Void, DatabaseError>) -> Void
    ) {
        let (name, cluster, data) = (settings.core.name, home.cluster, settings.files.data)
        guard to == .etcd else {
            let isWritable = access(data, W_OK) == 0
            return completion(
                isWritable
                    ? .success(())
                    : .failure(
                        DatabaseError(.refused, "the data directory \(data) is not writable")))
        }
        if let objection = MetadataStartAction.objection(
            toMoveTo: endpoints, prefix, configured: settings.configured,
            endpoints: settings.configuredEtcd.endpoints, prefix: settings.configuredEtcd.prefix)
        {
            return completion(.failure(DatabaseError(.refused, objection)))
        }
        do throws(DatabaseError) {
            var etcd = try settings.etcdAt(endpoints, prefix).etcd
            etcd.patience = .seconds(4)
            let transfer = try EtcdTransfer(etcd)
            moveJobs.run("etcd-check") { () throws(DatabaseError) in
                do throws(DatabaseError) {
                    try transfer.check(cluster: cluster, name: name)
                } catch {
                    // To whoever asked this controller answers, though etcd does not.
                    throw DatabaseError(.refused, error.message)
                }
            } _: {
                completion($0)
            }
        } catch {
            completion(.failure(DatabaseError(.refused, error.message)))
        }
    }

    /// Makes this controller's copy of a group, once its copy of the state is as far as it must be.
    func prepare(
        _ arguments: API.PrepareMigration, since: Instant? = nil,
        _ completion: @escaping (Result<PreparedView, DatabaseError>) -> Void
    ) {
        let began = since ?? loop.now
        do throws(DatabaseError) {
            let move = try MetadataMove(try HexText.decode(arguments.move))
            guard let state = try follower.stateToStage(for: move, waited: loop.now - began) else {
                loop.schedule(after: .milliseconds(20)) { [weak self] in
                    self?.prepare(arguments, since: began, completion)
                }
                return
            }
            var changes: [MetadataChange] = []
            for pair in arguments.changes where pair.count == 2 {
                changes.append(
                    .put(
                        key: try HexText.decode(pair[0]), value: try HexText.decode(pair[1]),
                        lease: .none))
            }
            let (files, name, now) = (settings.files, settings.core.name, loop.now)
            moveJobs.run("meta-prepare") { [changes] () throws(DatabaseError) in
                var final = state
                final.apply(.changes(changes), now: now)
                let written = try files.prepare(move, name: name, state: final)
                return PreparedView(
                    records: written.records.count, digest: MoveDigest.of(written))
            } _: {
                completion($0)
            }
        } catch {
            completion(.failure(error))
        }
    }

    // MARK: The move that this controller does

    func freeze(_ reason: DatabaseError) {
        moves.isFrozen = true
        standDown(reason)
    }

    /// Acts again, if it may.
    func notMoved(_ error: DatabaseError, _ request: MigrationMarker.Request) {
        log.warning("the metadata migration failed", [LogField("reason", error.message)])
        moves.untold = (error, request)
        guard moves.following == nil else { return }
        moves.isFrozen = false
        stopBackup()
        leadershipChanged()
    }

    func sayNotMoved() {
        guard let untold = moves.untold else { return }
        moves.untold = nil
        auditFailure(untold.error, of: untold.request)
    }

    func moved(_ move: MetadataMove) {
        log.notice(
            "the metadata migration finished",
            [LogField("to", "\(move.to)"), LogField("revision", move.revision)])
        follow(move)
    }

    // MARK: Following

    /// Looks for the mark of a move in this controller's own copy. True when there is one to follow.
    @discardableResult
    func followMark() -> Bool {
        guard moves.following == nil else { return true }
        do throws(DatabaseError) {
            guard let move = try follower.committedMove() else { return false }
            follow(move)
        } catch {
            fail(error)
        }
        return true
    }

    /// Goes where the metadata went: notes it, and starts over. Nothing happens in the store that
    /// it left.
    func follow(_ move: MetadataMove) {
        guard moves.following == nil, !isStopping else { return }
        do throws(DatabaseError) {
            try follower.validate(move)
            freeze(DatabaseError(.unavailable, "the metadata was moved to \(move.to)"))
            try settings.files.record(move)
        } catch {
            return fail(error)
        }
        log.notice(
            "switching to the new metadata backend",
            [LogField("to", "\(move.to)"), LogField("revision", move.revision)])
        moves.following = (move, loop.now)
    }

    /// Every tick: follows a mark, and leaves when the others have it too.
    func lookForMove() {
        guard !isStopping, !moves.isLeaving, followMark(), let (move, since) = moves.following
        else {
            return
        }
        if let quorum, quorum.leadership != nil {
            let others = quorum.replica?.image.roster.members ?? []
            let isBehind = others.contains { member in
                guard let seen = quorum.replica?.progress(of: member.replica, now: loop.now) else {
                    return false
                }
                return seen.isLive && seen.lag > 0
            }
            guard
                MigrationFollower.mayLeaderRestart(
                    waited: loop.now - since, hasLaggingFollower: isBehind)
            else { return }
        }
        moves.isLeaving = true
        reexecute("the metadata was moved to \(move.to)")
    }

    /// A controller of the group that was away when the metadata left finds no leader, and one that has lost its
    /// disk no group: the others know.
    func askForMove() {
        guard let quorum, moves.following == nil, home.leader == nil, home.leadership == nil else {
            moves.leaderlessSince = nil
            return
        }
        let since = moves.leaderlessSince ?? loop.now
        moves.leaderlessSince = since
        guard loop.now - since >= Self.leaderPatience else { return }
        moves.leaderlessSince = loop.now
        let members = quorum.replica?.image.roster.members.map { ($0.name, $0.address) }
        let others = members ?? settings.quorum.peers.map { ($0.name, $0.address) }
        for (name, address) in others where name != settings.core.name {
            ask(
                address, API.ShowMetadataBackend(), timeout: .seconds(2)
            ) { [weak self] result in
                guard case .success(let peer) = result, let text = peer.moveBytes,
                    let bytes = try? HexText.decode(text), let move = try? MetadataMove(bytes)
                else { return }
                self?.learn(move)
            }
        }
    }

    /// Another controller says that the metadata has left.
    private func learn(_ move: MetadataMove) {
        guard home.leader == nil, home.leadership == nil, move.to != settings.form else { return }
        if home.metadata == nil, !moves.isTold,
            let objection = MetadataStartAction.objection(to: settings.configured, after: move)
        {
            moves.isTold = true
            log.warning(objection)
        }
        if follower.hasMissed(move) { follow(move) }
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
