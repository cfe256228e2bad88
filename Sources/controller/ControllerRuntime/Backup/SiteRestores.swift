import AdminAPI
import BackupCore
import ClusterReports
import ControllerCore
import DataBackup
import EventLoop
import KVBase
import RPC
import RestoreCore
import SecurityCore
import ShardCore
import Trust

/// Plans restores of lost clusters, and holds the plans until they expire. It works even if this cluster has no backup
/// destination of its own. Confined to the event loop thread.
final class SiteRestores {
    private struct Planned {
        var requests: [RestoreRequest]
        var needsAdmin: Bool
        var usedAt: Instant
    }

    private static let planLifetime = Nanoseconds.seconds(600)
    private static let probeTimeout = Nanoseconds.seconds(60)
    private static let sourceBytesMax = 64 << 10
    /// The most bytes of keys of incomplete collections that a plan lists. Its problem report still counts all keys.
    private static let listedKeyBytesMax = 512 << 10

    private let core: CoreDriver
    private let keyring: Keyring
    /// This cluster's own data backup, if it has one.
    private let destination: DataBackupDestination?
    /// The jobs that clients poll with `data-backup.job`, shared with the `DataBackupManager` if there is one.
    private let jobs: BackupJobs
    private var threads: BackgroundJobs?
    /// The running planning jobs by job ID, which is also the key of `plans`.
    private var reading: [UInt64: (location: String, source: SourceBackup, job: JobProgress)] = [:]
    private var plans: [UInt64: Planned] = [:]

    init(core: CoreDriver, keyring: Keyring, dataBackup: DataBackupManager?) {
        self.core = core
        self.keyring = keyring
        destination = dataBackup?.destination
        jobs = dataBackup?.jobs ?? BackupJobs()
    }

    func close() {
        stopReading()
        threads?.close()
    }

    /// Discards plans that were unused for `planLifetime`, because they hold secrets. On a standby it discards all
    /// plans and stops the planning jobs. Called twice a second.
    func expire() {
        let (now, isActive) = (core.loop.now, core.controller?.isActive == true)
        plans = plans.filter { isActive && now - $0.value.usedAt < Self.planLifetime }
        if !isActive { stopReading() }
    }

    private func stopReading() {
        for entry in reading.values {
            entry.job.stop()
            entry.source.abort()
        }
    }

    // MARK: Calls

    func plan(_ call: APICall<API.PlanClusterRestore>) throws(DatabaseError) {
        let controller = try core.requireController()
        let arguments = call.request
        if arguments.from != nil {
            try requireAdmin(call.caller.principal, to: "choose the source of a restore")
        } else if destination == nil {
            throw DatabaseError(
                .refused,
                "the location of the data backup is unknown: name it with --data-from, or set data-backup.to"
            )
        }
        var located = try Self.source(arguments.from ?? "", arguments.secret)
        located.skipsGaps = arguments.skipGaps == true
        let (source, options) = (located, try options(arguments, controller))
        let opened = try SourceBackup(source, own: destination)
        let (id, progress) = try jobs.add(call.context.verb)
        reading[id] = (source.location, opened, progress)
        threads = threads ?? BackgroundJobs(core.loop)
        threads?.run("plan-restore") { () throws(DatabaseError) in
            try SitePlan(opened.backup, source, options, progress)
        } _: { [unowned self] result in
            reading[id] = nil
            switch result {
            case .failure(let error): jobs.end(id, .failure(error))
            case .success(let plan):
                if let sample = plan.sample {
                    var source = plan.source
                    source.secrets.credentials = opened.currentCredentials
                    core.step(.restoreSource(.probe(id, source, object: sample)))
                }
                awaitProbe(id, plan, arguments, until: core.loop.now + Self.probeTimeout)
            }
        }
        call.succeed(startedJob: id)
    }

    func supply(_ call: APICall<API.SupplyRestoreSecrets>) throws(DatabaseError) {
        let source = try Self.source(call.request.from, call.request.secret)
        for entry in reading.values where entry.location == source.location {
            entry.source.renew(source.secrets.credentials)
        }
        core.step(.restoreSource(.supply(source.secrets, location: source.location)))
        call.succeed(NothingView())
    }

    /// Responds with a job's state. Any viewer can poll any job, but the keys of incomplete collections in a cluster
    /// restore plan are shown only to admins.
    func showJob(_ call: APICall<API.ShowDataBackupJob>) throws(DatabaseError) {
        var view = try jobs.view(call.request.job)
        if !isAdmin(call.caller.principal), var fields = view.result?.fields,
            fields.removeValue(forKey: ClusterRestoreView.incompleteKeysField) != nil
        {
            view.result = .object(fields)
        }
        call.succeed(view)
    }

    /// Returns the restore requests that `job` planned, and extends the plan's lifetime. Nil if there is no cluster
    /// restore plan for that job. Throws if the plan requires an admin and `caller` is not one.
    func requests(of job: UInt64, for caller: Principal) throws(DatabaseError) -> [RestoreRequest]?
    {
        guard let plan = plans[job] else { return nil }
        if plan.needsAdmin { try requireAdmin(caller, to: "start this restore") }
        plans[job]?.usedAt = core.loop.now
        return plan.requests
    }

    // MARK: Arguments

    private func isAdmin(_ caller: Principal) -> Bool {
        switch caller {
        case .peer(let peer): keyring.state.role(ofPeer: peer) == .admin
        case .token(let token): token.role == .admin
        }
    }

    private func requireAdmin(_ caller: Principal, to action: String) throws(DatabaseError) {
        guard isAdmin(caller) else {
            throw DatabaseError(.refused, "permission denied: only an admin may \(action)")
        }
    }

    private static func source(
        _ location: String, _ given: RestoreSecrets?
    ) throws(DatabaseError) -> RestoreSource {
        var source = RestoreSource(cluster: 0, location: location)
        if let given, !location.isEmpty {
            source.secrets.keys = given.encryptionKeys ?? ""
            source.secrets.credentials = RestoreSource.Credentials(
                access: given.accessKeyId ?? "", secret: given.secretAccessKey ?? "",
                token: given.sessionToken ?? "")
        }
        guard source.encodedBytes <= sourceBytesMax else {
            throw DatabaseError(
                .tooLarge, "the location, credentials and keys exceed \(sourceBytesMax) bytes")
        }
        return source
    }

    private func options(
        _ arguments: API.PlanClusterRestore, _ controller: Controller
    ) throws(DatabaseError) -> SitePlan.Options {
        var options = SitePlan.Options(
            ownCluster: controller.cluster, groups: controller.groups.count)
        if let text = arguments.at {
            options.recoveryPoint = try RecoveryPointParser(now: core.clock.time).sequencer(text)
        }
        if let text = arguments.cluster {
            guard let cluster = UInt64(hex: text) else {
                throw DatabaseError(
                    .invalidRequest, "the cluster ID must be 16 hexadecimal digits, not '\(text)'")
            }
            options.cluster = cluster
        }
        if let replicas = arguments.replicas {
            guard [1, 3, 5].contains(replicas) else {
                throw DatabaseError(.invalidRequest, "replicas must be 1, 3 or 5, not \(replicas)")
            }
            options.replicasMax = UInt8(replicas)
        }
        guard let text = arguments.tables else { return options }
        do throws(DatabaseError) {
            options.metadata = try ByteReader.decode(try HexText.decode(text)) {
                (reader) throws(DatabaseError) in try MetadataTables(from: &reader)
            }
        } catch {
            throw DatabaseError(.invalidRequest, "invalid argument 'tables': \(error.message)")
        }
        return options
    }

    // MARK: Checks of this cluster

    private func awaitProbe(
        _ job: UInt64, _ plan: SitePlan, _ arguments: API.PlanClusterRestore, until end: Instant
    ) {
        let probes = core.controller?.restoreSources.probe(job) ?? []
        if core.loop.now < end, probes.contains(where: { $0.result == nil }) {
            core.loop.schedule(after: .milliseconds(20)) { [unowned self] in
                awaitProbe(job, plan, arguments, until: end)
            }
            return
        }
        core.step(.restoreSource(.endProbe(job)))
        guard let controller = core.controller, controller.isActive else {
            return jobs.end(job, .failure(core.notActiveError))
        }
        let needsAdmin =
            arguments.from != nil || arguments.replaceKeys == true || plan.usesCallersNames
        // Thousands of tables take too long for the event loop.
        threads?.run("plan-restore") { [now = core.loop.now] () throws(DatabaseError) in
            for probe in probes { try Self.check(probe) }
            return Self.rehearse(plan, arguments, on: controller, now: now)
        } _: { [unowned self] result in
            if case .success(let found) = result {
                plans[job] = Planned(
                    requests: found.requests, needsAdmin: needsAdmin, usedAt: core.loop.now)
            }
            jobs.end(job, result.map { $0.view })
        }
    }

    private static func check(_ probe: RestoreSources.Probe) throws(DatabaseError) {
        let cause: String
        switch probe.result {
        case .success?: return
        case .failure(let error)?: cause = error.message
        case nil: cause = "the attempt timed out"
        }
        throw DatabaseError(
            .refused,
            "every node must be able to read the backup, but \(probe.node) cannot: \(cause)"
        )
    }

    private static func listedKeys(of plan: SitePlan) -> [ClusterRestoreView.IncompleteKey]? {
        var keys: [ClusterRestoreView.IncompleteKey] = []
        var bytes = 0
        for (table, collection) in plan.incompleteCollections where bytes < listedKeyBytesMax {
            let key = KeyText.text(collection.key)
            keys.append(.init(table: table, key: key, state: collection.state.rawValue))
            // The 48 bytes allow for the entry's other JSON fields.
            bytes += key.utf8.count + 48
        }
        return keys.isEmpty ? nil : keys
    }

    private static func rehearse(
        _ plan: SitePlan, _ arguments: API.PlanClusterRestore, on controller: Controller,
        now: Instant
    ) -> (requests: [RestoreRequest], view: JSONValue) {
        var view = ClusterRestoreView(
            cluster: hex(plan.source.cluster), newest: plan.newest.time / 1_000_000, tables: [],
            problems: plan.problems.map { BackupFindingView(name: $0.table, problem: $0.problem) })
        (view.source, view.notes) = (plan.source.location, plan.notes)
        view.incompleteKeys = listedKeys(of: plan)
        var requests = plan.requests
        if arguments.replaceKeys == true,
            let index = requests.firstIndex(where: { $0.name == Table.keyspace })
        {
            // The keyspace is restored first, so that little time passes after the caller has found it empty.
            requests.insert(requests.remove(at: index), at: 0)
            let active = controller.tables.elements.filter { $0.state == .active }
            requests[0].replaces = active.first { $0.name == Table.keyspace }?.id
        }
        let settings = (arguments.settings ?? []).map { (name: $0.name, value: $0.value) }
        var rehearsal = RestoreRehearsal(controller, settings: settings, now: now)
        for request in requests {
            let name = request.source.name
            switch rehearsal.start(request) {
            case .starts: break
            case .restored: view.present.append(name)
            case .running(let id): view.running.append(.init(table: name, operation: id.rawValue))
            case .refused(let error):
                guard error.code == .tableExists else {
                    view.problems.append(BackupFindingView(name: name, problem: error.message))
                    continue
                }
                view.present.append(name)
                view.problems.append(BackupFindingView(name: name, problem: error.message))
            }
            view.tables.append(RestorePlanView(request, seconds: nil))
        }
        return (requests, JSONValue(encoding: view))
    }
}
