// `restore --data`: all tables, users and settings of a lost cluster into an empty one that runs.

import AdminAPI
import ControllerCore
import KVBase
import MetadataBackup
import OperatorClient
import SecurityCore
import ShardCore

extension Command {
    static let dataFlags: [Flag] = [
        .toggle(
            "data",
            "restore all tables of a lost cluster into a running, empty one; --from is its metadata backup"
        ),
        .option(
            "cluster", "ID",
            "with --data: the lost cluster's ID (from `kvctl status`), if the backup holds several"),
    ]

    static func restoreCluster(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let cluster = try Cluster(invocation)
        let carried = try carriedOver(invocation)
        let request = API.PlanClusterRestore(
            cluster: invocation.string("cluster") ?? carried?.cluster,
            at: invocation.has("at") ? try invocation.dataMoment() : nil,
            dryRun: invocation.has("dry-run"))
        let (job, plan) = try BackupJob.onData(request, cluster)
        let mayGoOn = plan.problems.isEmpty || invocation.has("incomplete")
        if invocation.has("dry-run") || !mayGoOn {
            print(plan, invocation, ClusterRestoreReport.plan)
            guard !mayGoOn else { return .ok }
            Terminal.say(
                "kvctl: nothing is restored: some tables cannot be restored; use --incomplete to skip them"
            )
            return .refused
        }
        if let carried { try take(carried, cluster) }
        var operations: [UInt32] = []
        // An earlier attempt that was interrupted has restored some.
        var present: [String] = []
        for table in plan.tables {
            do throws(ClientError) {
                let started = try cluster.controllers.call(
                    API.RestoreTable(job: job, table: table.table),
                    deadline: cluster.deadline)
                if let operation = started.body.operation { operations.append(operation.id) }
            } catch {
                guard error.kind == .answered(.tableExists) else { throw Failure(error) }
                present.append(table.table)
            }
        }
        // The restores run concurrently, so waiting for them in turn takes no longer.
        var ended: [APIReply<OperationView>] = []
        for id in operations {
            ended.append(try OperationWatch(cluster, id).run())
        }
        let failed = ended.map(\.body).filter { $0.step != "done" }
        let (users, settings) = (carried?.users.count ?? 0, carried?.settings.count ?? 0)
        let outcome: [String: JSONValue] = [
            "present": .array(present.map(JSONValue.string)),
            "operations": .array(ended.map(\.json)),
            "users": .integer(Int64(users)), "settings": .integer(Int64(settings)),
        ]
        print(JSONValue.object(plan.json.fields.merging(outcome) { $1 }), invocation) {
            _, palette in
            var lines = ClusterRestoreReport.plan(plan.body, palette)
            lines += present.map {
                palette.warning("table \($0) already exists and was not changed")
            }
            lines += failed.map { palette.bad("operation \($0.id): \($0.outcome)") }
            lines.append(
                "\(Quantity.of(ended.count - failed.count, "table")), \(Quantity.of(users, "user")) and "
                    + "\(Quantity.of(settings, "setting")) were restored")
            return lines
        }
        return !failed.isEmpty ? .failure : present.isEmpty ? .ok : .refused
    }

    /// Nil without a backup of the metadata.
    private static func carriedOver(_ invocation: Invocation) throws(Failure) -> InheritedMetadata?
    {
        guard let source = try BackupSource(invocation) else { return nil }
        let moment = try invocation.moment()
        return try failing { () throws(DatabaseError) in
            try InheritedMetadata(try source.archive.state(at: moment, now: Clock.now).records)
        }
    }

    private static func take(_ carried: InheritedMetadata, _ cluster: Cluster) throws(Failure) {
        for setting in carried.settings {
            try cluster.call(API.SetSetting(name: setting.name, value: setting.value))
        }
        for quota in carried.quotas {
            func limit(_ resource: QuotaResource) -> String {
                quota.limits[resource] == 0 ? "none" : "\(quota.limits[resource])"
            }
            try cluster.call(
                API.SetQuota(
                    kind: quota.subject.kind.name, name: quota.subject.name,
                    requests: limit(.requests), bytes: limit(.bytes)))
        }
        guard !carried.users.isEmpty else { return }
        let present = try cluster.call(API.ListUsers()).users.map(\.name)
        for user in carried.users {
            let rules = user.rules.map {
                [String(decoding: $0.pattern.bytes, as: UTF8.self), $0.rights.text]
            }
            let secrets = user.passwords.map { HexText.encode($0) }
            try cluster.call(
                API.ChangeUser(
                    name: user.name, isNew: !present.contains(user.name), enabled: user.isEnabled,
                    role: user.role?.name ?? "none", rules: rules,
                    password: secrets.isEmpty ? "none" : "only", secret: secrets.first))
            for secret in secrets.dropFirst() {
                try cluster.call(
                    API.ChangeUser(name: user.name, password: "beside", secret: secret))
            }
        }
    }
}

enum ClusterRestoreReport {
    static func plan(_ plan: ClusterRestoreView, _ palette: Palette) -> [String] {
        var table = TextTable([
            .text("TABLE"), .text("AS OF"), .text("KIND"), .number("SHARDS"), .number("READS"),
        ])
        for entry in plan.tables {
            table.add([
                entry.table, Clock.text(entry.at),
                "\(entry.partitioning) \(entry.engine)", "\(entry.shards)",
                Quantity.bytes(entry.bytes),
            ])
        }
        let lacks = plan.tables.compactMap { entry in
            entry.mayLack.value.map {
                palette.warning("table \(entry.table) may lack \($0)")
            }
        }
        return [
            "cluster \(plan.cluster), last backed up at "
                + Clock.text(plan.newest)
        ] + table.lines(palette) + lacks
            + plan.problems.map { palette.bad($0.problem) }
    }

}
