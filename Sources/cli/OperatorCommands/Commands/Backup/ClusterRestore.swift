import AdminAPI
import BackupCore
import KVBase
import MetadataBackup
import MetadataRecovery
import OperatorClient
import Quantities
import RESP
import ShardCore

/// Plans the restore of a lost cluster, applies its metadata, and waits for the restores of its tables.
struct ClusterRestore {
    static let flags: [Flag] = [
        BackupSource.dataFlag,
        .option("cluster", "ID", "the lost cluster's ID, if the data backup holds several"),
        .option("replicas", "N", "give restored tables at most N replicas: 1, 3 or 5"),
        .toggle("skip-gaps", "also restore the writes after a gap; implies --incomplete"),
    ]

    private let invocation: Invocation
    private let cluster: Cluster
    /// The location and credentials of the data backup named on the command line. Nil if there is none, in which case
    /// the new cluster reads its own backup destination.
    private let access: RestoreAccess?
    private var request: API.PlanClusterRestore
    private var inherited: InheritedMetadata?
    /// When the metadata that is being restored was last changed, in Unix milliseconds.
    private var metadataTime: UInt64 = 0
    private var metadataProblem: String?

    private var acceptsLoss: Bool { invocation.has("incomplete") || invocation.has("skip-gaps") }

    init(_ invocation: Invocation) throws(Failure) {
        self.invocation = invocation
        cluster = try Cluster(invocation)
        request = API.PlanClusterRestore(
            cluster: invocation.string("cluster"),
            at: invocation.has("at") ? try invocation.dataRecoveryPoint() : nil,
            dryRun: invocation.has("dry-run"))
        if let text = invocation.string("replicas") {
            guard let count = Int(text), [1, 3, 5].contains(count) else {
                throw invocation.usage("--replicas takes 1, 3 or 5, not '\(text)'")
            }
            request.replicas = count
        }
        let source = try BackupSource(invocation)
        access = source.flatMap { RestoreAccess($0) }
        (request.from, request.secret) = (access?.location, try access?.secrets())
        request.skipGaps = invocation.has("skip-gaps")
        if let source, source.hasMetadata {
            try readMetadata(source.archive)
        } else if let source, invocation.has("from") {
            metadataProblem =
                "\(source.location) holds no metadata backup, so users, revocations and settings would be "
                + "missing; pass the whole destination, or use --data-from for the records alone"
        }
        request.replaceKeys = try hasEmptyKeyspace()
    }

    private mutating func readMetadata(_ archive: BackupArchive) throws(Failure) {
        let time = request.at.flatMap { UInt64($0.trimmingPrefix("time:")) }
        let point =
            if let time { BackupPoint.time(time) } else { try invocation.metadataRecoveryPoint() }
        let state: BackupState
        let metadata: InheritedMetadata
        do throws(Failure) {
            state = try failing(library: archive.state(at: point, now: Clock.now))
            metadata = try failing(library: InheritedMetadata(state.records))
        } catch {
            let problem =
                "cannot read the metadata backup (users, revocations, settings): \(error.message)"
            guard acceptsLoss else { throw Failure(error.code, problem) }
            metadataProblem = problem
            return
        }
        let objects = try failing(library: archive.catalog().objects)
        // Unless a log continues the state, the missing revisions may precede the requested time.
        let later = objects.filter {
            $0.to > state.revision && ($0.kind == .log || request.at != nil)
        }
        if let resumed = later.map({ $0.kind == .log ? $0.from : $0.to }).min(),
            !later.contains(where: { $0.kind == .log && $0.from <= state.revision.next() })
        {
            metadataProblem =
                "the metadata backup lacks the revisions between \(state.revision) and \(resumed): "
                + "users, revocations and settings are as of \(Clock.text(state.at))"
        }
        (inherited, metadataTime) = (metadata, state.at)
        if request.at != nil {
            // Going back to before an intrusion must not let the intruder in again.
            do throws(DatabaseError) {
                let newest = try archive.state(at: BackupPoint.newest, now: Clock.now)
                inherited?.revocations += try InheritedMetadata(newest.records).revocations
                    .filter { !metadata.revocations.contains($0) }
            } catch {
                metadataProblem = "later revocations cannot be restored: \(error.message)"
            }
        }
        request.settings = metadata.settings.map { .init(name: $0.name, value: $0.value) }
        request.cluster = request.cluster ?? metadata.cluster
        // Table IDs mean nothing in another cluster's data.
        guard request.cluster == metadata.cluster else { return }
        var writer = ByteWriter()
        metadata.tables(asOf: state.at).encode(into: &writer)
        request.tables = HexText.encode(writer.take())
    }

    /// Returns true if `_keys`, the table of Redis keys, exists and is verified to be empty, as after a health check.
    /// Returns false if that cannot be verified.
    private func hasEmptyKeyspace() throws(Failure) -> Bool {
        guard
            try cluster.call(API.ListTables()).tables.contains(where: {
                $0.name == Table.keyspace && $0.state == "active"
            }),
            let router = try? cluster.router()
        else { return false }
        return cluster.mayReadAllKeys(of: .zero, at: router) == true
            && (try? router.call(redis("DBSIZE"), deadline: cluster.deadline)) == .integer(0)
    }

    func run() throws(Failure) -> ExitCode {
        let isDry = invocation.has("dry-run")
        let renewal = isDry ? nil : try access?.startRenewal(invocation)
        defer { renewal?.stop() }
        let job: UInt64
        var plan: ClusterRestoreView
        do throws(Failure) {
            let (id, reply) = try BackupJob.onData(request, cluster)
            (job, plan) = (id, reply.body)
        } catch {
            throw Failure(
                error.code, "\(error.message)\nnothing was changed; the command can be repeated")
        }
        if let metadataProblem {
            plan.problems.append(BackupFindingView(name: "metadata", problem: metadataProblem))
        } else if inherited == nil {
            plan.notes.append("users, revocations and settings need the metadata backup (--from)")
        }
        plan.notes += metadataNotes(plan)
        let mayProceed = plan.problems.isEmpty || acceptsLoss
        guard isDry || !mayProceed else { return try restore(plan, job: job) }
        invocation.output.print(JSONValue(encoding: plan)) { ClusterRestoreReport.plan(plan, $0) }
        guard !mayProceed else {
            Terminal.say("dry run: the restore can start; nothing was changed")
            return exitCode(plan)
        }
        Terminal.say(
            "kvctl: nothing is restored, because the result would be incomplete; --incomplete restores "
                + "the tables as listed, and --skip-gaps adds the writes after a gap")
        return .refused
    }

    /// Returns whether to leave users, quotas and settings unchanged because an earlier attempt restored them (it does
    /// so before any table). Restoring them again would undo later changes, such as the removal of a user. Always false
    /// with `--reapply-metadata`.
    private func keepsMetadata(_ plan: ClusterRestoreView) -> Bool {
        guard !invocation.has("reapply-metadata") else { return false }
        return !plan.running.isEmpty || !Set(plan.present).isSubset(of: plan.problems.map(\.name))
    }

    private func metadataNotes(_ plan: ClusterRestoreView) -> [String] {
        guard let inherited else { return [] }
        guard !keepsMetadata(plan) else {
            return [
                "this continues an earlier restore, so users, quotas and settings are left as they are; "
                    + "--reapply-metadata resets them to the backup"
            ]
        }
        var notes = ["users, quotas and settings are as of \(Clock.text(metadataTime))"]
        if let newer = Set(plan.tables.map(\.table)).subtracting(inherited.tables.map(\.name)).min()
        {
            notes.append(
                "the metadata backup ends before table \(newer) was created: later changes to them are missing"
            )
        }
        return notes
    }

    private func restore(_ planned: ClusterRestoreView, job: UInt64) throws(Failure) -> ExitCode {
        var plan = planned
        if request.replaceKeys == true, try !hasEmptyKeyspace() {
            throw Failure(
                .refused, "nothing is restored: clients are writing to the cluster; stop them first"
            )
        }
        var metadata = inherited
        if keepsMetadata(plan) {
            metadata?.users = []
            metadata?.quotas = []
            metadata?.settings = []
        }
        if let metadata { try MetadataInheritance.apply(metadata, to: cluster) }
        var operations = plan.running.map { (table: $0.table, id: $0.operation) }
        let skipped = Set(plan.present + plan.running.map(\.table))
        var isRefused = false
        for table in plan.tables.map(\.table) where !skipped.contains(table) {
            do throws(ClientError) {
                let started = try cluster.controllers.call(
                    API.RestoreTable(job: job, table: table), deadline: cluster.deadline)
                if let operation = started.body.operation {
                    operations.append((table, operation.id))
                }
            } catch {
                guard error.kind == .answered(.tableExists) else {
                    throw Failure(
                        Failure(error).code,
                        "the restore stopped at table \(table): \(error.message); repeat the command to continue"
                    )
                }
                plan.present.append(table)
                isRefused = true
            }
        }
        // The restores run concurrently, so waiting for them in turn takes no longer.
        var ended: [JSONValue] = []
        var restored = 0
        var damage: [String] = []
        for (table, id) in operations {
            let operation = try OperationWatch(cluster, id).run()
            ended.append(operation.json)
            if operation.body.knownStep == .done || operation.body.hasFoundDefects { restored += 1 }
            damage += operation.body.findings.map(DataFindingsReport.lines) ?? []
            if operation.body.knownStep != .done {
                let problem = "table \(table), operation \(id): \(operation.body.outcome)"
                plan.problems.append(BackupFindingView(name: table, problem: problem))
            }
        }
        plan.running = []
        report(plan, ended, restored: restored, damage: damage, metadata)
        guard restored == ended.count else { return .failure }
        return isRefused ? .refused : damage.isEmpty ? exitCode(plan) : .unhealthy
    }

    private func exitCode(_ plan: ClusterRestoreView) -> ExitCode {
        plan.problems.isEmpty ? .ok : .unhealthy
    }

    private func report(
        _ plan: ClusterRestoreView, _ operations: [JSONValue], restored: Int, damage: [String],
        _ inherited: InheritedMetadata?
    ) {
        let (users, settings) = (inherited?.users.count ?? 0, inherited?.settings.count ?? 0)
        var fields = JSONValue(encoding: plan).fields
        fields["operations"] = .array(operations)
        fields["users"] = .count(users)
        fields["settings"] = .count(settings)
        fields["revocations"] = .count(inherited?.revocations.count ?? 0)
        let summary =
            "\(Quantity.of(restored, "table")), \(Quantity.of(users, "user")) and "
            + "\(Quantity.of(settings, "setting")) were restored"
            + (plan.problems.isEmpty ? "" : "; the restore is incomplete")
        invocation.output.print(JSONValue.object(fields)) {
            ClusterRestoreReport.plan(plan, $0) + damage + [summary]
        }
    }
}

enum ClusterRestoreReport {
    static func plan(_ plan: ClusterRestoreView, _ palette: Palette) -> [String] {
        let columns: [TextTable.Column] = [
            "TABLE", "AS OF", "KIND", .number("SHARDS"), .number("READS"),
        ]
        let table = palette.table(plan.tables, columns) { entry in
            [
                entry.table, Clock.text(entry.at),
                "\(entry.partitioning) \(entry.engine)", "\(entry.shards)",
                Quantity.bytes(entry.bytes),
            ]
        }
        let lacks = plan.tables.compactMap { entry in
            entry.mayLack.value.map {
                palette.warning("table \(entry.table) may lack \($0)")
            }
        }
        let notes =
            plan.notes + plan.present.map { "table \($0) already exists and was not changed" }
        let warnings = lacks + notes.map { palette.warning($0) }
        return [
            "cluster \(plan.cluster), last backed up at "
                + Clock.text(plan.newest)
        ] + table + warnings
            + plan.problems.map { palette.bad($0.problem) }
            + incompleteKeys(plan.incompleteKeys ?? [], palette)
    }

    private static func incompleteKeys(
        _ keys: [ClusterRestoreView.IncompleteKey], _ palette: Palette
    ) -> [String] {
        guard !keys.isEmpty else { return [] }
        let shown = keys.prefix(100)
        let table = palette.table(shown, ["TABLE", "STATE", "KEY"]) { entry in
            [entry.table, entry.state, entry.key]
        }
        return table + (keys.count > shown.count ? ["-o json lists more keys"] : [])
    }
}
