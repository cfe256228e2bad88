// `restore --data`: all tables, users and settings of a lost cluster into an empty one that runs.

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
        var arguments: [String: JSONValue] = ["dryRun": .bool(invocation.has("dry-run"))]
        if let id = invocation.string("cluster") ?? carried?.cluster {
            arguments["cluster"] = .string(id)
        }
        if invocation.has("at") { arguments["at"] = .string(try invocation.dataMoment()) }
        let job = try dataJob("cluster.restore.plan", .object(arguments), cluster)
        let plan = job["result"]
        let problems = plan["problems"].elements
        let mayGoOn = problems.isEmpty || invocation.has("incomplete")
        if invocation.has("dry-run") || !mayGoOn {
            print(plan, invocation, ClusterRestoreReport.plan)
            guard !mayGoOn else { return .ok }
            Terminal.say(
                "kvctl: nothing is restored: some tables cannot be restored; use --incomplete to skip them"
            )
            return .refused
        }
        if let carried { try take(carried, cluster) }
        var operations: [JSONValue] = []
        // An earlier attempt that was interrupted has restored some.
        var present: [JSONValue] = []
        for table in plan["tables"].elements {
            do throws(ClientError) {
                let started = try cluster.controllers.call(
                    "table.restore", ["job": job["job"], "table": table["table"]],
                    deadline: cluster.deadline)
                operations.append(started["operation"])
            } catch {
                guard error.kind == .answered(.tableExists) else { throw Failure(error) }
                present.append(table["table"])
            }
        }
        // They go on side by side: who waits for the first one waits for the others as well.
        var ended: [JSONValue] = []
        for operation in operations {
            guard let id = operation["id"].int else { continue }
            ended.append(try OperationWatch(cluster, id).run())
        }
        let failed = ended.filter { $0["step"].string != "done" }
        let document: JSONValue = [
            "cluster": plan["cluster"], "newest": plan["newest"], "tables": plan["tables"],
            "problems": plan["problems"], "present": .array(present), "operations": .array(ended),
            "users": .integer(Int64(carried?.users.count ?? 0)),
            "settings": .integer(Int64(carried?.settings.count ?? 0)),
        ]
        print(document, invocation, ClusterRestoreReport.lines)
        return !failed.isEmpty ? .failure : present.isEmpty ? .ok : .refused
    }

    /// Nil without a backup of the metadata.
    private static func carriedOver(_ invocation: Invocation) throws(Failure) -> CarriedOver? {
        guard let source = try BackupSource(invocation) else { return nil }
        let moment = try invocation.moment()
        return try failing { () throws(DatabaseError) in
            try CarriedOver(try source.archive.state(at: moment, now: Clock.now).records)
        }
    }

    private static func take(_ carried: CarriedOver, _ cluster: Cluster) throws(Failure) {
        for setting in carried.settings {
            _ = try cluster.call(
                "config.set", ["name": .string(setting.name), "value": .string(setting.value)])
        }
        for quota in carried.quotas {
            var arguments: [String: JSONValue] = [
                "kind": .string(quota.subject.kind.name), "name": .string(quota.subject.name),
            ]
            for resource in QuotaResource.allCases {
                let limit = quota.limits[resource]
                arguments[resource.rawValue] = .string(limit == 0 ? "none" : "\(limit)")
            }
            _ = try cluster.call("quota.set", .object(arguments))
        }
        guard !carried.users.isEmpty else { return }
        let present = try cluster.call("user.list")["users"].elements.map(\.["name"].text)
        for user in carried.users {
            var change: [String: JSONValue] = [
                "name": .string(user.name), "isNew": .bool(!present.contains(user.name)),
                "enabled": .bool(user.isEnabled), "role": .string(user.role?.name ?? "none"),
                "rules": .array(
                    user.rules.map { rule in
                        [
                            .string(String(decoding: rule.pattern.bytes, as: UTF8.self)),
                            .string(rule.rights.text),
                        ]
                    }), "password": user.passwords.isEmpty ? "none" : "only",
            ]
            if let first = user.passwords.first {
                change["secret"] = .string(HexText.encode(first))
            }
            _ = try cluster.call("user.change", .object(change))
            for further in user.passwords.dropFirst() {
                _ = try cluster.call(
                    "user.change",
                    [
                        "name": .string(user.name), "password": "beside",
                        "secret": .string(HexText.encode(further)),
                    ])
            }
        }
    }
}

enum ClusterRestoreReport {
    static func plan(_ plan: JSONValue, _ palette: Palette) -> [String] {
        var table = TextTable([
            .text("TABLE"), .text("AS OF"), .text("KIND"), .number("SHARDS"), .number("READS"),
        ])
        for entry in plan["tables"].elements {
            table.add([
                entry["table"].text, Clock.text(entry["at"].int),
                "\(entry["partitioning"].text) \(entry["engine"].text)", entry["shards"].text,
                Quantity.bytes(entry["bytes"].int),
            ])
        }
        let lacks = plan["tables"].elements.compactMap { entry in
            entry["mayLack"].string.map {
                palette.warning("table \(entry["table"].text) may lack \($0)")
            }
        }
        return [
            "cluster \(plan["cluster"].text), last backed up at "
                + Clock.text(plan["newest"].int)
        ] + table.lines(palette) + lacks
            + plan["problems"].elements.map { palette.bad($0["problem"].text) }
    }

    static func lines(_ document: JSONValue, _ palette: Palette) -> [String] {
        let operations = document["operations"].elements
        let failed = operations.filter { $0["step"].string != "done" }
        let present = document["present"].elements.map {
            palette.warning("table \($0.text) already exists and was not changed")
        }
        return plan(document, palette) + present
            + failed.map { palette.bad("operation \($0["id"].text): \($0["outcome"].text)") } + [
                "\(Quantity.of(operations.count - failed.count, "table")), "
                    + "\(Quantity.of(document["users"].int ?? 0, "user")) and "
                    + "\(Quantity.of(document["settings"].int ?? 0, "setting")) were restored"
            ]
    }
}
