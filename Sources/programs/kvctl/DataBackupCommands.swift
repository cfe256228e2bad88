// `data-backup status|now|list|verify|drill|keep|kit` and `restore-table`: the backup of the data.

import DataBackup
import FoundationEssentials
import KVBase
import MetadataBackup
import OperatorClient

extension Command {
    static let dataBackupCommands: [Command] = [
        Command(
            path: ["data-backup", "status"], summary: "how current the backup of the data is",
            details: "Exits 5 when more than 10 s of writes are at risk, or something fails.",
            examples: ["data-backup status --dir /tmp/rk"], run: dataBackupStatus),
        Command(
            path: ["data-backup", "now"],
            summary: "return when everything that was written before is stored",
            flags: [.toggle("no-wait", "return when it is under way")],
            examples: ["data-backup now --dir /tmp/rk"],
            run: { invocation throws(Failure) in
                try start("data-backup.now", [:], invocation, waitsUnlessTold: true)
            }),
        Command(
            path: ["data-backup", "list"],
            summary: "tables, dropped ones too, and to which moments each can be restored",
            examples: ["data-backup list --dir /tmp/rk", "data-backup list --dir /tmp/rk -o json"],
            run: listDataBackup),
        Command(
            path: ["data-backup", "verify"],
            summary: "read every object and name what is damaged",
            details: "Exits 5 when something is damaged or missing.",
            flags: [.toggle("no-wait", "return when it is under way")],
            examples: ["data-backup verify --dir /tmp/rk"], run: verifyDataBackup),
        Command(
            path: ["data-backup", "drill"],
            summary: "restore a table, compare it with the live one, and drop it",
            details: """
                Without a name it is the turn of the table that was tried longest ago. Clients notice nothing: the \
                restored table is hidden.
                To have one tried each night: kvctl config set data-backup.drill on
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
            summary: "keep a moment restorable whatever its age",
            flags: [
                momentFlag, .option("note", "TEXT", "why; shown by: kvctl data-backup list"),
                .toggle("end", "keep it no longer: with --at as the list has it"),
            ],
            examples: [
                "data-backup keep --at 10m --note 'before the release' --dir /tmp/rk",
                "data-backup keep --at 189d8a3c5e1f0000-ffffffff-ffffffff --end --dir /tmp/rk",
            ], run: keepMoment),
        Command(
            path: ["data-backup", "kit"],
            summary: "what must be kept outside of the cluster to restore all of it",
            examples: ["data-backup kit --dir /tmp/rk"], run: showKit),
        Command(
            path: ["data-backup", "key"], summary: "draw a key that the backup is encrypted with",
            details: """
                Goes into the file of data-backup.key, the same on all nodes and controllers. The last line encrypts. \
                To exchange it, put the new line above the old ones everywhere and restart each daemon; \
                then make it the last line, and restart again.
                """,
            examples: ["data-backup key > backup.key"],
            run: { _ in
                Terminal.data(ArchiveKeys.draw())
                return .ok
            }),
        Command(
            path: ["restore-table"], summary: "a table as it was at any moment, beside the others",
            details: """
                The table appears under the new name once all of it is there; the one of the old name, if there is one, \
                stays as it is.
                Stop it with: kvctl ops cancel. With --dry-run: how much is read, and about how long it takes.
                """,
            positionals: [Positional(name: "TABLE")],
            flags: [
                momentFlag, .option("as", "NAME", "what the restored table is called"),
                .option("from", "KEY", "only keys from this one on"),
                .option("to", "KEY", "only keys below this one"),
                .toggle("dry-run", "show what would be done, and do nothing"),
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
            ? "this moment is no longer kept beyond data-backup.keep"
            : "this moment is kept until you say --end; kvctl data-backup list shows it"
        Terminal.data(invocation.wantsJSON ? "{}" : done)
        return .ok
    }

    private static func restoreTable(_ invocation: Invocation) throws(Failure) -> ExitCode {
        guard let name = invocation.string("as") else {
            throw invocation.usage("--as says what the restored table is called")
        }
        if invocation.has("dry-run"), invocation.has("wait") {
            throw invocation.usage("--dry-run starts nothing that could be waited for")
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
        let message = job["message"].string ?? "the job on the backup failed"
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
            throw usage("--at says which moment: a time, how long ago, or a sequencer")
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
            lines.append("keeps more   " + palette.warning(problem))
        }
        let gap = status["gap"]
        if !gap["tables"].elements.isEmpty {
            let since = gap["since"].int ?? 0
            lines.append(
                "gap          "
                    + palette.warning(
                        (since == 0
                            ? "not whole yet: " : "no moment since \(Clock.text(since)) of: ")
                            + gap["tables"].elements.map(\.text).joined(separator: ", "))
                    + "; copies are taken until about \(Clock.text(gap["until"].int))")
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
                    ? palette.good("all sound")
                    : palette.bad(Quantity.of(findings.count, "finding")))
        ]
    }

    static func plan(_ plan: JSONValue, _ palette: Palette) -> [String] {
        let time = plan["seconds"].int.map {
            "about \(Quantity.duration(seconds: Double($0))), at the pace of the last copy"
        }
        return [
            palette.strong("plan")
                + ": table \(plan["table"].text) of \(Clock.text(plan["at"].int)) as "
                + plan["name"].text,
            "  moment   \(plan["moment"].text)",
            "  makes    \(plan["partitioning"].text) \(plan["engine"].text), "
                + "\(Quantity.of(plan["shards"].int ?? 0, "shard")), "
                + "\(plan["replicas"].text) replicas"
                + (plan["isLeaderless"].bool == true ? " without a leader" : ""),
            "  reads    \(Quantity.bytes(plan["bytes"].int))",
            "  takes    " + (time ?? "not known: no copy was timed yet"),
        ] + (plan["mayLack"].string.map { ["  may lack " + palette.warning($0)] } ?? [])
    }

    static func kit(_ status: JSONValue, _ palette: Palette) -> [String] {
        var lines = [
            "To restore this cluster when all its machines are gone, keep outside of it:",
            "  the place      \(status["destination"].text)",
        ]
        // A bucket is shown by its endpoint.
        if ["http://", "https://"].contains(where: status["destination"].text.hasPrefix) {
            lines += [
                "  its URL        s3://..., as data-backup.to has it",
                "  its keys       those that the daemons have for S3, or others that may read there",
            ]
        }
        if status["isEncrypted"].bool == true {
            lines.append(
                "  the data's key the file of data-backup.key: "
                    + palette.bad("without it nothing can be read"))
        }
        lines += [
            "  the metadata   backup.to of the controllers, for users and settings (kvctl backup status)",
            "  the seal       DATA/security/seal of a controller, so that certificates go on (kvctl security status)",
        ]
        return lines
    }
}
