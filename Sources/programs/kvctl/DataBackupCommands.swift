// `data-backup status|now|list|verify|drill|keep|kit` and `restore-table`: the backup of the data.

import DataBackup
import FoundationEssentials
import KVBase
import MetadataBackup
import OperatorClient

extension Command {
    static let dataBackupCommands: [Command] = [
        Command(
            path: ["data-backup", "status"],
            summary: "show the lag (current RPO) and errors of the data backup",
            details:
                "The data backup is continuous and provides point-in-time recovery (kvctl restore-table).¶The line 'at risk' is the current RPO: the writes that would be lost with all nodes.¶Exits 5 if more than 10 s of writes are at risk, or the backup is failing.",
            examples: ["data-backup status --dir /tmp/rk"], run: dataBackupStatus),
        Command(
            path: ["data-backup", "now"],
            summary: "wait until all earlier writes are in the data backup",
            flags: [.toggle("no-wait", "return once the operation has started")],
            examples: ["data-backup now --dir /tmp/rk"],
            run: { invocation throws(Failure) in
                try start("data-backup.now", [:], invocation, waitsUnlessTold: true)
            }),
        Command(
            path: ["data-backup", "list"],
            summary: "list the recovery window of each table, including dropped tables",
            examples: ["data-backup list --dir /tmp/rk", "data-backup list --dir /tmp/rk -o json"],
            run: listDataBackup),
        Command(
            path: ["data-backup", "verify"],
            summary: "check the data backup for damaged or missing objects",
            details: "Reads every object. Exits 5 if one is damaged or missing.",
            flags: [.toggle("no-wait", "return once the operation has started")],
            examples: ["data-backup verify --dir /tmp/rk"], run: verifyDataBackup),
        Command(
            path: ["data-backup", "drill"],
            summary: "test the backup: restore a table, compare it, and drop the copy",
            details: """
                Without TABLE, tests the least recently tested table. The restored copy is hidden from clients.
                To run a drill every night: kvctl config set data-backup.drill on
                """,
            positionals: [Positional(name: "TABLE", isRequired: false, kind: .table)],
            flags: waitFlags,
            examples: [
                "data-backup drill --dir /tmp/rk", "data-backup drill stocks --dir /tmp/rk",
            ],
            run: { invocation throws(Failure) in
                var arguments: [String: JSONValue] = [:]
                if let table = invocation.positionals.first { arguments["table"] = .string(table) }
                return try start("data-backup.drill", arguments, invocation)
            }),
        Command(
            path: ["data-backup", "keep"],
            summary: "keep a recovery point beyond the retention period",
            flags: [
                momentFlag, .option("note", "TEXT", "a reason, shown by kvctl data-backup list"),
                .toggle(
                    "end",
                    "release the recovery point; pass --at as kvctl data-backup list shows it"),
            ],
            examples: [
                "data-backup keep --at 10m --note 'before the release' --dir /tmp/rk",
                "data-backup keep --at 189d8a3c5e1f0000-ffffffff-ffffffff --end --dir /tmp/rk",
            ], run: keepMoment),
        Command(
            path: ["data-backup", "kit"],
            summary: "list what to keep off-site for disaster recovery",
            examples: ["data-backup kit --dir /tmp/rk"], run: showKit),
        Command(
            path: ["data-backup", "key"], summary: "generate an encryption key for the data backup",
            details: """
                Put the key in the data-backup.key file of every node and controller. The last line is used to encrypt.
                To rotate keys, add the new line above the old ones everywhere and restart each daemon;
                then make it the last line, and restart again.
                """,
            examples: ["data-backup key > backup.key"],
            run: { _ in
                Terminal.data(ArchiveKeys.draw())
                return .ok
            }),
        Command(
            path: ["restore-table"],
            summary: "point-in-time recovery: restore a table under a new name",
            details: """
                The restored table appears once it is complete. The original table, if it exists, is not changed.
                Cancel with kvctl ops cancel. --dry-run estimates the bytes to read and the duration.
                kvctl data-backup list shows the recovery window, and kvctl data-backup status the RPO.
                """,
            positionals: [Positional(name: "TABLE")],
            flags: [
                momentFlag, .option("as", "NAME", "name of the restored table"),
                .option("from", "KEY", "first key to restore (inclusive)"),
                .option("to", "KEY", "end of the key range (exclusive)"),
                .toggle("dry-run", "show the plan without restoring"),
            ] + waitFlags,
            examples: [
                "restore-table stocks --at 10m --as stocks-before --dir /tmp/rk",
                "restore-table stocks --at 2026-03-01T12:00:00Z --as old --dry-run --dir /tmp/rk",
                "restore-table logs --at 1h --as march --from 2026-03 --to 2026-04 --dir /tmp/rk",
            ], run: restoreTable),
    ]

    private static let momentFlag = Flag.option(
        "at", "TIME|SEQUENCER",
        "a time with its zone (2026-03-01T12:00:00Z), how long ago (10m, 1h30m, 7d), or the sequencer of a record"
    )

    // MARK: Looking at it

    private static func dataBackupStatus(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let status = try Cluster(invocation).call("data-backup.status")
        print(status, invocation, DataBackupReport.status)
        let isBehind = (status["lagMillis"].int ?? 0) >= 10_000
        let fails =
            status["problem"].string?.isEmpty == false
            || status["nodes"].elements.contains { $0["problem"].string?.isEmpty == false }
        return isBehind || fails ? .unhealthy : .ok
    }

    private static func listDataBackup(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let list = try dataJob("data-backup.list", [:], Cluster(invocation))["result"]
        print(list, invocation, DataBackupReport.list)
        return .ok
    }

    private static func verifyDataBackup(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let cluster = try Cluster(invocation)
        let operation = try cluster.call("data-backup.verify")["operation"]
        guard let id = operation["id"].int, !invocation.has("no-wait") else {
            return finish(operation, invocation, succeeds: true)
        }
        let end = try OperationWatch(cluster, id).run()
        let result: JSONValue
        do throws(Failure) {
            result = try cluster.call("data-backup.verified", ["operation": operation["id"]])
        } catch {
            throw end["step"].string == "done"
                ? error : Failure(.failure, "operation \(id): \(end["outcome"].text)")
        }
        print(result, invocation, DataBackupReport.verification)
        return result["findings"].elements.isEmpty ? .ok : .unhealthy
    }

    private static func showKit(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let status = try Cluster(invocation).call("data-backup.status")
        print(status, invocation, DataBackupReport.kit)
        return .ok
    }

    // MARK: Moments

    private static func keepMoment(_ invocation: Invocation) throws(Failure) -> ExitCode {
        var arguments: [String: JSONValue] = [
            "at": .string(try invocation.dataMoment()), "enabled": .bool(!invocation.has("end")),
        ]
        if let note = invocation.string("note") { arguments["value"] = .string(note) }
        _ = try dataJob("data-backup.keep", .object(arguments), Cluster(invocation))
        let done =
            invocation.has("end")
            ? "recovery point released; the retention period (data-backup.keep) applies again"
            : "recovery point kept until released with --end; see kvctl data-backup list"
        Terminal.data(invocation.wantsJSON ? "{}" : done)
        return .ok
    }

    private static func restoreTable(_ invocation: Invocation) throws(Failure) -> ExitCode {
        guard let name = invocation.string("as") else {
            throw invocation.usage("--as is required: the name of the restored table")
        }
        if invocation.has("dry-run"), invocation.has("wait") {
            throw invocation.usage("--wait cannot be used with --dry-run")
        }
        var arguments: [String: JSONValue] = [
            "table": .string(invocation.positionals[0]), "name": .string(name),
            "at": .string(try invocation.dataMoment()), "dryRun": .bool(invocation.has("dry-run")),
        ]
        for bound in ["from", "to"] {
            if let key = invocation.string(bound) { arguments[bound] = .string(key) }
        }
        let plan = try dataJob("table.restore.plan", .object(arguments), Cluster(invocation))
        guard !invocation.has("dry-run") else {
            print(plan["result"], invocation, DataBackupReport.plan)
            return .ok
        }
        if let lack = plan["result"]["mayLack"].string {
            Terminal.say("kvctl: '\(name)' may lack \(lack)")
        }
        return try start("table.restore", ["job": plan["job"]], invocation)
    }

    /// A job that was done: its result, and its number.
    static func dataJob(
        _ verb: String, _ arguments: JSONValue, _ cluster: Cluster
    ) throws(Failure) -> JSONValue {
        let job = try job(verb, arguments, cluster, asking: "data-backup.job")
        if job["state"].string == "done" { return job }
        let message = job["message"].string ?? "the backup job failed"
        guard let code = ErrorCode.allCases.first(where: { "\($0)" == job["code"].string }) else {
            throw Failure(.failure, message)
        }
        throw Failure(ClientError(.answered(code), message))
    }
}

extension Invocation {
    /// What `--at` names, as controllers read it.
    func dataMoment() throws(Failure) -> String {
        guard let text = string("at") else {
            throw usage("--at is required: a time, how long ago, or a sequencer")
        }
        if let sequencer = Sequencer(text) { return "\(sequencer)" }
        // By the cluster's clock: the one here may be wrong.
        if text.last?.isLetter == true, let ago = Quantity.seconds(text) {
            return "ago:\(UInt64(ago * 1_000))"
        }
        // As the controllers write times.
        if text.contains("."), let date = Clock.date(text) {
            return "time:\(UInt64(date.timeIntervalSince1970 * 1_000 + 0.5))"
        }
        guard case .time(let time) = try? moment() else {
            throw usage(
                "--at takes a time with its zone (2026-03-01T12:00:00Z, 2026-03-01T13:00:00+01:00), how long ago "
                    + "(10m), or a sequencer, not '\(text)'")
        }
        return "time:\(time)"
    }
}

enum DataBackupReport {
    static func status(_ status: JSONValue, _ palette: Palette) -> [String] {
        let lag = status["lagMillis"].int ?? 0
        // Of no group anything was ever told.
        let lacksAll =
            status["groups"].elements.isEmpty && status["problem"].string?.isEmpty == false
        let risk =
            lacksAll
            ? "all"
            : lag < 1_000
                ? "less than a second"
                : "the last \(Quantity.duration(seconds: Double(lag) / 1_000))"
        let oldest = status["oldest"].int ?? 0
        let reach = oldest > 0 ? "to \(Clock.text(oldest))" : "not known yet"
        var lines = [
            "destination  \(status["destination"].text)"
                + (status["isEncrypted"].bool == true ? ", encrypted" : ", not encrypted"),
            "at risk      " + (lacksAll || lag > 2_000 ? palette.warning(risk) : palette.good(risk))
                + " of writes, if all nodes were lost now",
            "goes back    \(reach); "
                + "\(Quantity.duration(seconds: Double(status["keepSeconds"].int ?? 0))) are kept",
            "holds        \(Quantity.of(status["objects"].int ?? 0, "object")), "
                + "\(Quantity.bytes(status["bytes"].int)); catalogue of "
                + Clock.text(status["catalogueAt"].int),
            "verified     " + trial(status["lastVerify"], palette),
            "drill        " + trial(status["lastDrill"], palette),
        ]
        if let problem = status["retentionProblem"].string, !problem.isEmpty {
            lines.append("retention    " + palette.warning(problem))
        }
        let gap = status["gap"]
        if !gap["tables"].elements.isEmpty {
            let since = gap["since"].int ?? 0
            lines.append(
                "gap          "
                    + palette.warning(
                        (since == 0
                            ? "first full copy pending: "
                            : "no recovery point since \(Clock.text(since)) for: ")
                            + gap["tables"].elements.map(\.text).joined(separator: ", "))
                    + "; new copies should finish by \(Clock.text(gap["until"].int))")
        }
        if let problem = status["problem"].string, !problem.isEmpty {
            lines.append("problem      " + palette.bad(problem))
        }
        for node in status["nodes"].elements {
            guard let problem = node["problem"].string, !problem.isEmpty else { continue }
            lines.append("problem      " + palette.bad("\(node["node"].text): \(problem)"))
        }
        let without = status["nodesWithout"].elements.map(\.text)
        if !without.isEmpty {
            lines.append(
                palette.warning(
                    "without data-backup.to: \(without.joined(separator: ", "))"))
        }
        var table = TextTable([
            .number("GROUP"), .text("SENT BY"), .number("AT RISK"), .number("RANGES LACKING"),
        ])
        for group in status["groups"].elements {
            let lag = Double(group["lagMillis"].int ?? 0) / 1_000
            table.add([
                group["group"].text, group["node"].string ?? "nobody",
                lag < 1 ? "< 1 s" : Quantity.duration(seconds: lag), group["pagesDue"].text,
            ])
        }
        return lines + [""] + table.lines(palette)
    }

    private static func trial(_ trial: JSONValue, _ palette: Palette) -> String {
        guard trial["operation"].int != nil else { return "not yet" }
        let outcome = trial["outcome"].text
        return Clock.text(trial["endedAt"].int) + ": "
            + (trial["succeeded"].bool == true ? palette.good(outcome) : palette.bad(outcome))
    }

    static func list(_ list: JSONValue, _ palette: Palette) -> [String] {
        var table = TextTable([
            .text("TABLE"), .number("ID"), .text("KIND"), .text("DROPPED"), .text("FROM"),
            .text("TO"),
        ])
        for entry in list["tables"].elements {
            let until = entry["until"].int ?? 0
            let oldest = entry["oldest"].int ?? 0
            table.add([
                entry["name"].text, entry["id"].text,
                "\(entry["partitioning"].text) \(entry["engine"].text)",
                until == 0 ? "-" : Clock.text(until),
                oldest == 0 ? palette.bad("nothing") : Clock.text(oldest),
                oldest == 0 ? "-" : Clock.text(entry["newest"].int),
            ])
        }
        var lines = table.lines(palette)
        for kept in list["kept"].elements {
            lines.append(
                "kept: \(Clock.text(kept["at"].int)) \(kept["moment"].text) \(kept["note"].text)")
        }
        for name in list["unusable"].elements {
            lines.append(palette.warning("\(name.text) is damaged or missing"))
        }
        return lines
    }

    static func verification(_ result: JSONValue, _ palette: Palette) -> [String] {
        let findings = result["findings"].elements
        return findings.map { palette.bad("\($0["name"].text) \($0["problem"].text)") } + [
            "\(Quantity.of(result["objects"].int ?? 0, "object")), "
                + "\(Quantity.bytes(result["bytes"].int)) read: "
                + (findings.isEmpty
                    ? palette.good("all intact")
                    : palette.bad(Quantity.of(findings.count, "finding")))
        ]
    }

    static func plan(_ plan: JSONValue, _ palette: Palette) -> [String] {
        let time = plan["seconds"].int.map {
            "about \(Quantity.duration(seconds: Double($0))), at the rate of the last copy"
        }
        return [
            palette.strong("plan")
                + ": table \(plan["table"].text) of \(Clock.text(plan["at"].int)) as "
                + plan["name"].text,
            "  moment   \(plan["moment"].text)",
            "  makes    \(plan["partitioning"].text) \(plan["engine"].text), "
                + "\(Quantity.of(plan["shards"].int ?? 0, "shard")), "
                + "\(plan["replicas"].text) replicas"
                + (plan["isLeaderless"].bool == true ? ", quorum table" : ""),
            "  reads    \(Quantity.bytes(plan["bytes"].int))",
            "  takes    " + (time ?? "unknown: no copy has been timed yet"),
        ] + (plan["mayLack"].string.map { ["  may lack " + palette.warning($0)] } ?? [])
    }

    static func kit(_ status: JSONValue, _ palette: Palette) -> [String] {
        var lines = [
            "To restore this cluster after losing all its machines, keep these off-site:",
            "  destination      \(status["destination"].text)",
        ]
        // A bucket is shown by its endpoint.
        if ["http://", "https://"].contains(where: status["destination"].text.hasPrefix) {
            lines += [
                "  S3 URL           the value of data-backup.to",
                "  S3 credentials   those of the daemons, or any with read access",
            ]
        }
        if status["isEncrypted"].bool == true {
            lines.append(
                "  encryption key   the data-backup.key file: "
                    + palette.bad("the backup is unreadable without it"))
        }
        lines += [
            "  metadata backup  backup.to of the controllers, for users and settings (kvctl backup status)",
            "  CA root secret   DATA/security/seal of a controller, to keep certificates valid (kvctl security status)",
        ]
        return lines
    }
}
