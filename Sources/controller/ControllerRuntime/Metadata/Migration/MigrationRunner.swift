import AdminAPI
import ControllerCore
import Cryptography
import EtcdMetadata
import EventLoop
import KVBase
import MetadataCore
import MetadataStore
import Synchronization
import SystemdSupport
import Threads

/// Receives a metadata migration's request that the controller stop writing, and the migration's outcome.
protocol MigrationRunnerDelegate: AnyObject {
    func freeze(_ reason: DatabaseError)
    func didFinish(_ move: MetadataMove)
    func didFail(_ error: DatabaseError, _ request: MigrationMarker.Request)
}

/// Performs the effects of a `MetadataMigration` on the active controller.
final class MigrationRunner {
    private typealias Participant = MetadataMigration.Participant

    /// The number of records written to etcd so far, which the copying thread updates.
    private final class Progress: Sendable { let count = Atomic<Int>(0) }

    private static let checkTimeout = Nanoseconds.seconds(15)
    private static let prepareTimeout = Nanoseconds.seconds(300)
    private static let unreadable = DatabaseError(
        .unavailable, "migration failed: the metadata cannot be read")

    private(set) var migration: MetadataMigration
    private let request: MigrationMarker.Request
    private let core: CoreDriver
    private let peers: ControllerPeers
    private let local: MigrationParticipant
    private let backup: MetadataBackupManager?
    private let log: ComponentLog
    private unowned let delegate: any MigrationRunnerDelegate
    private let jobs: BackgroundJobs
    private let transfer: EtcdTransfer
    private let progress = Progress()
    private var onChecked: ((Result<Void, DatabaseError>) -> Void)?

    /// Prepares a migration to `target` without starting it. Throws if the etcd settings are invalid.
    init(
        _ target: MetadataMigration.Target, request: MigrationMarker.Request,
        core: CoreDriver, peers: ControllerPeers, participant: MigrationParticipant,
        backup: MetadataBackupManager?, etcd: EtcdSettings, log: ComponentLog,
        delegate: any MigrationRunnerDelegate
    ) throws(DatabaseError) {
        self.request = request
        self.core = core
        self.peers = peers
        local = participant
        self.backup = backup
        self.log = log
        self.delegate = delegate
        migration = MetadataMigration(
            id: Host.randomSeed(), target: target, cluster: core.backend.cluster,
            own: Participant(name: core.name, address: core.address.text),
            caller: request.caller
        ) { (state, move) throws(DatabaseError) in
            try MigrationMarker.transaction(
                state.get, move: move.encode(), request: request,
                said: "moved to \(move.to) at revision \(move.revision)", at: move.at,
                hash: SHA256.digest)
        }
        jobs = BackgroundJobs(core.loop)
        var settings = etcd
        // Long timeouts are harmless, because the event loop does not wait for these calls.
        settings.attemptTimeout = .seconds(5)
        settings.totalTimeout = .seconds(15)
        transfer = try EtcdTransfer(settings)
    }

    var view: MigrationView {
        MigrationView(
            id: hex(migration.id), to: "\(migration.target.backend)",
            phase: migration.phase.rawValue,
            copied: progress.count.load(ordering: .relaxed) + migration.recordsPrepared,
            records: migration.records, failure: migration.failure?.message)
    }

    func close() {
        transfer.close()
        jobs.close()
    }

    /// Asks every controller whether it can use the target. Changes nothing.
    func check(_ completion: @escaping (Result<Void, DatabaseError>) -> Void) {
        onChecked = completion
        let others = peers.views().filter { $0.name != migration.own.name }.map {
            Participant(name: $0.name, address: $0.rpc, isReachable: $0.reachable)
        }
        step(.check(peers: others, backupProblem: backup?.problem))
    }

    func begin() { step(.begin(isActive: core.isActive, leadership: core.backend.leadership)) }

    func leadershipChanged() { step(.leadershipChanged(core.backend.leadership)) }

    private func step(_ event: MetadataMigration.Event) {
        for effect in migration.step(event, now: core.loop.now) { perform(effect) }
    }

    private func perform(_ effect: MetadataMigration.Effect) {
        switch effect {
        case .checkTarget(let participant): checkTarget(on: participant)
        case .reportCheck(let result): exchange(&onChecked, with: nil)?(result)
        case .freeze(let reason): delegate.freeze(reason)
        case .read(let leases): read(afterRevoking: leases)
        case .copyToEtcd(let state, let move):
            logStart(of: move)
            run("meta-move") { [transfer, progress] () throws(DatabaseError) in
                try transfer.stage(state, id: move.id, cluster: move.cluster) {
                    progress.count.store($0, ordering: .relaxed)
                }
                return .copiedToEtcd
            }
        case .digest(let state, let move):
            logStart(of: move)
            run("meta-digest") { .digested(MoveDigest.of(state)) }
        case .prepare(let participant, let move, let marker): prepare(move, marker, on: participant)
        case .pollBackup(let revision, .zero): pollBackup(before: revision)
        case .pollBackup(let revision, let delay):
            core.loop.schedule(after: delay) { [weak self] in self?.pollBackup(before: revision) }
        case .commitToEmbedded(let transaction, let move): commitToEmbedded(transaction, move)
        case .commitToEtcd(let records, let move): commitToEtcd(records, move)
        case .follow(let move): delegate.didFinish(move)
        case .abort(let error): delegate.didFail(error, request)
        }
    }

    private func run(
        _ thread: String,
        _ work: @escaping @Sendable () throws(DatabaseError) -> MetadataMigration.Event
    ) {
        jobs.run(thread, work) { [weak self] result in
            switch result {
            case .success(let event): self?.step(event)
            case .failure(let error): self?.step(.failed(error))
            }
        }
    }

    private func logStart(of move: MetadataMove) {
        log.notice(
            "migrating the metadata",
            [
                LogField("to", "\(move.to)"), LogField("revision", move.revision),
                LogField("records", migration.records), LogField("move", hex(move.id)),
            ])
    }

    private func checkTarget(on participant: Participant) {
        let target = migration.target
        guard participant != migration.own else {
            return local.checkTarget(target.backend, target.endpoints, target.prefix) {
                [weak self] result in
                self?.step(.checked(participant, result.map { participant.name }))
            }
        }
        let request = API.CheckMigration(
            to: "\(target.backend)", endpoints: target.endpoints, prefix: target.prefix)
        peers.send(request, to: participant.address, timeout: Self.checkTimeout) { [weak self] in
            self?.step(.checked(participant, $0.map(\.name)))
        }
    }

    private func read(afterRevoking leases: [LeaseID]) {
        guard let store = core.backend.metadata else { return step(.failed(Self.unreadable)) }
        for lease in leases { store.revoke(lease) { _ in } }
        // Only a barrier: it completes after everything that was submitted before.
        store.range(prefix: Bytes("controller/".utf8)) { [weak self] result in
            guard let self else { return }
            guard case .success = result, let state = core.backend.state else {
                return step(.failed(Self.unreadable))
            }
            step(.read(state, wallClock: EventLoop.wallClockNanoseconds() / 1_000_000))
        }
    }

    private func prepare(
        _ move: MetadataMove, _ marker: [MetadataChange], on participant: Participant
    ) {
        let changes: [[String]] = marker.map {
            guard case .put(let key, let value, _) = $0 else {
                preconditionFailure("internal error: a migration marker may only write records")
            }
            return [HexText.encode(key), HexText.encode(value)]
        }
        let request = API.PrepareMigration(move: HexText.encode(move.encode()), changes: changes)
        let completion: (Result<PreparedView, DatabaseError>) -> Void = { [weak self] result in
            self?.step(.prepared(participant, result.map { ($0.records, $0.digest) }))
        }
        if participant == migration.own {
            local.prepare(request, completion)
        } else {
            peers.send(request, to: participant.address, timeout: Self.prepareTimeout, completion)
        }
    }

    private func pollBackup(before revision: Revision) {
        step(.backupPolled(obstacle: backup?.obstacle(before: revision)))
    }

    private func commitToEmbedded(_ transaction: MetadataTransaction, _ move: MetadataMove) {
        guard let store = core.backend.metadata else { return step(.failed(Self.unreadable)) }
        store.commit(transaction) { [weak self] result in
            guard let self, migration.failure == nil else { return }
            switch result {
            case .success(let revision):
                precondition(
                    revision == move.revision,
                    "internal error: the metadata changed during the migration")
                step(.committed)
            case .failure(.failed(let error)): step(.failed(error))
            case .failure(let error): step(.failed(DatabaseError(.fenced, error.description)))
            }
        }
    }

    private func commitToEtcd(_ records: [MetadataRecord], _ move: MetadataMove) {
        guard let election = (core.backend as? EtcdNode)?.election, election != 0 else {
            let reason = "this controller is no longer the elected leader"
            return step(.failed(DatabaseError(.unavailable, reason)))
        }
        run("meta-mark") { [transfer] () throws(DatabaseError) in
            try transfer.close(with: records, move: move, election: election)
            return .committed
        }
    }
}

enum MoveDigest {
    /// Returns the SHA-256 digest of the whole encoded state, in hexadecimal.
    static func of(_ state: RevisionedState) -> String {
        var writer = ByteWriter(reserving: state.records.byteCount + state.records.count * 16 + 64)
        state.encode(into: &writer)
        return HexText.encode(SHA256.digest(writer.take()))
    }
}
