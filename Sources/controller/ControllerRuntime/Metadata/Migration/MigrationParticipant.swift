import AdminAPI
import EtcdMetadata
import EventLoop
import Glibc
import KVBase
import MetadataCore
import MetadataStore

/// Performs the steps that every controller has in a metadata migration, whichever controller leads it: checking that
/// the target backend is usable from here, and staging a copy of the metadata on this controller's disk.
final class MigrationParticipant {

    private let core: CoreDriver
    private let settings: ControllerServerSettings
    private let jobs: BackgroundJobs

    init(core: CoreDriver, settings: ControllerServerSettings) {
        self.core = core
        self.settings = settings
        jobs = BackgroundJobs(core.loop)
    }

    func close() { jobs.close() }

    var follower: MigrationFollower {
        MigrationFollower(
            backend: settings.backendKind, cluster: core.backend.cluster, state: core.backend.state,
            lastMove: settings.move)
    }

    /// Checks that this controller can use the migration's target backend: its data directory for the embedded backend,
    /// or etcd at `endpoints` and `prefix`.
    func checkTarget(
        _ to: MetadataBackendKind, _ endpoints: [String], _ prefix: String,
        _ completion: @escaping (Result<Void, DatabaseError>) -> Void
    ) {
        let (name, cluster, data) = (core.name, core.backend.cluster, settings.files.data)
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
            var etcd = try settings.etcdSettingsAt(endpoints, prefix).etcd
            etcd.totalTimeout = .seconds(4)
            let transfer = try EtcdTransfer(etcd)
            jobs.run("etcd-check") { () throws(DatabaseError) in
                do throws(DatabaseError) {
                    try transfer.check(cluster: cluster, name: name)
                } catch {
                    // `unavailable` would tell the caller that this controller is down, when only etcd is.
                    throw DatabaseError(.refused, error.message)
                }
            } _: {
                completion($0)
            }
        } catch {
            completion(.failure(DatabaseError(.refused, error.message)))
        }
    }

    /// Writes this controller's replica of the new embedded metadata group to disk, once its copy of the metadata has
    /// reached the migration's revision. `since` is when the wait for that revision began.
    func prepare(
        _ arguments: API.PrepareMigration, since: Instant? = nil,
        _ completion: @escaping (Result<PreparedView, DatabaseError>) -> Void
    ) {
        let began = since ?? core.loop.now
        do throws(DatabaseError) {
            let move = try MetadataMove(try HexText.decode(arguments.move))
            guard let state = try follower.stateToStage(for: move, waited: core.loop.now - began)
            else {
                core.loop.schedule(after: .milliseconds(20)) { [weak self] in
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
            let (files, name, now) = (settings.files, core.name, core.loop.now)
            jobs.run("meta-prepare") { [changes] () throws(DatabaseError) in
                var final = state
                final.apply(.changes(changes), now: now)
                let written = try files.prepare(move, name: name, state: final)
                return PreparedView(records: written.records.count, digest: MoveDigest.of(written))
            } _: {
                completion($0)
            }
        } catch {
            completion(.failure(error))
        }
    }
}
