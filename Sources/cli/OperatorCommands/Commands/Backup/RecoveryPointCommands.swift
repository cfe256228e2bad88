// `backup points|drill|keep` and `table restore`: the recovery points of the data.

import AdminAPI
import BackupCore
import FoundationEssentials
import KVBase
import OperatorClient
import Quantities

/// Lists, pins, tests and restores the recovery points of tables.
enum RecoveryPointCommands {
    static let commands: [Command] = [
        Command(
            path: ["backup", "points"],
            summary: "list the recovery window of each table, and the flushes and drops",
            examples: ["backup points --dir /tmp/rk", "backup points --dir /tmp/rk -o json"],
            run: { (invocation) throws(Failure) in
                let list = try BackupJob.onData(API.ListDataBackup(), Cluster(invocation)).result
                return invocation.output.print(list, DataBackupReport.list)
            }),
        Command(
            path: ["backup", "drill"],
            summary: "test the backup: restore a table, compare it, and drop the copy",
            details: """
                Without TABLE, tests the least recently tested table. The restored copy is hidden from clients.
                To run a drill every night: kvctl config set data-backup.drill on
                """,
            positionals: [Positional(name: "TABLE", isRequired: false, kind: .table)],
            flags: OperationLauncher.waitFlags,
            examples: [
                "backup drill --dir /tmp/rk", "backup drill stocks --dir /tmp/rk",
            ],
            run: { invocation throws(Failure) in
                try OperationLauncher(invocation).start(
                    API.StartDrill(table: invocation.positionals.first))
            }),
        Command(
            path: ["backup", "keep"],
            summary: "keep a recovery point beyond the retention period",
            flags: [
                recoveryPointFlag,
                .option("note", "TEXT", "a reason, shown by kvctl backup points"),
                .toggle(
                    "end",
                    "release the recovery point; pass --at as kvctl backup points shows it"),
            ],
            examples: [
                "backup keep --at 10m --note 'before the release' --dir /tmp/rk",
                "backup keep --at 189d8a3c5e1f0000-ffffffff-ffffffff --end --dir /tmp/rk",
            ], run: pinRecoveryPoint),
        Command(
            path: ["table", "restore"],
            summary: "point-in-time recovery: restore a table under a new name",
            details: """
                The restored table appears once it is complete. The original table, if it exists, is not changed.
                Cancel with kvctl ops cancel. --dry-run estimates the bytes to read and the duration.
                kvctl backup points shows the recovery window, and kvctl backup status the RPO.
                """,
            positionals: [Positional(name: "TABLE")],
            flags: [
                recoveryPointFlag, .option("as", "NAME", "name of the restored table"),
                .option("from", "KEY", "first key to restore (inclusive)"),
                .option("to", "KEY", "end of the key range (exclusive)"),
                .toggle("dry-run", "show the plan without restoring"),
            ] + Flag.beforeDeletion + OperationLauncher.waitFlags,
            examples: [
                "table restore stocks --at 10m --as stocks-before --dir /tmp/rk",
                "table restore stocks --before-drop --as stocks --dir /tmp/rk",
                "table restore stocks --at 2026-03-01T12:00:00Z --as old --dry-run --dir /tmp/rk",
                "table restore logs --at 1h --as march --from 2026-03 --to 2026-04 --dir /tmp/rk",
            ], run: restoreTable),
    ]

    private static let recoveryPointFlag = Flag.option(
        "at", "TIME|SEQUENCER",
        "a time with its zone (2026-03-01T12:00:00Z), how long ago (10m, 1h30m, 7d), or the sequencer of a record"
    )

    // MARK: Recovery points

    private static func pinRecoveryPoint(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let request = API.KeepRecoveryPoint(
            at: try invocation.dataRecoveryPoint(), enabled: !invocation.has("end"),
            value: invocation.string("note"))
        _ = try BackupJob.onData(request, Cluster(invocation))
        let done =
            invocation.has("end")
            ? "recovery point released; the retention period (data-backup.keep) applies again"
            : "recovery point kept until released with --end; see kvctl backup points"
        Terminal.data(invocation.wantsJSON ? "{}" : done)
        return .ok
    }

    private static func restoreTable(_ invocation: Invocation) throws(Failure) -> ExitCode {
        guard let name = invocation.string("as") else {
            throw invocation.usage("--as is required: the name of the restored table")
        }
        if invocation.has("dry-run") {
            try invocation.reject(["wait"], "cannot be used with --dry-run")
        }
        let request = API.PlanTableRestore(
            table: invocation.positionals[0], name: name, at: try invocation.recoveryPoint(),
            from: invocation.string("from"), to: invocation.string("to"),
            dryRun: invocation.has("dry-run"))
        let cluster = try Cluster(invocation)
        let (job, plan) = try BackupJob.onData(request, cluster)
        if try invocation.selectsDeletion() {
            EarlierFlush.warn(of: plan.table, before: plan.moment, cluster)
        }
        guard !invocation.has("dry-run") else {
            return invocation.output.print(plan, DataBackupReport.plan)
        }
        if Deletion.Kind.allCases.contains(where: { invocation.has($0.pointName) }) {
            Terminal.say("recovery point: \(Clock.text(plan.at))")
        }
        if let lack = plan.mayLack.value {
            Terminal.say("kvctl: '\(name)' may lack \(lack)")
        }
        return try OperationLauncher(invocation).start(API.RestoreTable(job: job))
    }
}

enum DataBackupReport {
    static func status(_ status: DataBackupStatusView, _ palette: Palette) -> [String] {
        let lag = status.lagMillis
        // No group has reported yet.
        let lacksAll =
            status.groups.isEmpty && !status.problem.isEmpty
        let risk =
            lacksAll
            ? "all"
            : lag < 1_000
                ? "less than a second"
                : "the last \(Quantity.duration(seconds: Double(lag) / 1_000))"
        let reach = status.oldest > 0 ? "to \(Clock.text(status.oldest))" : "not known yet"
        var lines = [
            "destination  \(status.destination)"
                + (status.isEncrypted ? ", encrypted" : ", not encrypted"),
            "at risk      "
                + (lacksAll || status.overdueMillis > 1_000
                    ? palette.warning(risk) : palette.good(risk))
                + " of writes, if all nodes were lost now",
            "goes back    \(reach); "
                + "\(Quantity.duration(seconds: Double(status.keepSeconds))) are kept",
            "holds        \(Quantity.of(status.objects, "object")), "
                + "\(Quantity.bytes(status.bytes)); catalogue of "
                + Clock.text(status.catalogueAt),
            "verified     " + trial(status.lastVerify.value, palette),
            "drill        " + trial(status.lastDrill.value, palette),
        ]
        if !status.retentionProblem.isEmpty {
            lines.append("retention    " + palette.warning(status.retentionProblem))
        }
        if let gap = status.gap.value {
            lines.append(
                "gap          "
                    + palette.warning(
                        (gap.since == 0
                            ? "first full copy pending: "
                            : "no recovery point since \(Clock.text(gap.since)) for: ")
                            + gap.tables.joined(separator: ", "))
                    + "; a new full backup should finish by \(Clock.text(gap.until))")
        }
        if !status.problem.isEmpty {
            lines.append("problem      " + palette.bad(status.problem))
        }
        for node in status.nodes where !node.problem.isEmpty {
            lines.append("problem      " + palette.bad("\(node.node): \(node.problem)"))
        }
        let without = status.nodesWithout
        if !without.isEmpty {
            lines.append(
                palette.warning(
                    "without backup.destination or data-backup.to: \(without.joined(separator: ", "))"
                ))
        }
        let columns: [TextTable.Column] = [
            .number("GROUP"), "SENT BY", .number("AT RISK"), .number("RANGES LACKING"),
        ]
        let table = palette.table(status.groups, columns) { group in
            let lag = Double(group.lagMillis) / 1_000
            return [
                "\(group.group)", group.node.value ?? "none",
                lag < 1 ? "< 1 s" : Quantity.duration(seconds: lag), "\(group.pagesDue)",
            ]
        }
        return lines + [""] + table
    }

    private static func trial(_ trial: TrialView?, _ palette: Palette) -> String {
        guard let trial else { return "not yet" }
        return Clock.text(trial.endedAt) + ": "
            + (trial.succeeded ? palette.good(trial.outcome) : palette.bad(trial.outcome))
    }

    static func list(_ list: DataBackupListView, _ palette: Palette) -> [String] {
        let columns: [TextTable.Column] = ["TABLE", .number("ID"), "KIND", "DROPPED", "FROM", "TO"]
        let table = palette.table(list.tables, columns) { entry in
            let oldest = entry.oldest
            return [
                entry.name, "\(entry.id)",
                "\(entry.partitioning) \(entry.engine)",
                entry.until == 0 ? "-" : Clock.text(entry.until),
                oldest == 0 ? palette.bad("nothing") : Clock.text(oldest),
                oldest == 0 ? "-" : Clock.text(entry.newest),
            ]
        }
        let kept = list.kept.map { "kept: \(Clock.text($0.at)) \($0.moment) \($0.note)" }
        let unusable = list.unusable.map { palette.warning("\($0) is damaged or missing") }
        return table + kept + unusable + deletions(list.deletions ?? [], palette)
    }

    private static func deletions(
        _ all: [DataBackupListView.DeletionLine], _ palette: Palette
    ) -> [String] {
        guard !all.isEmpty else { return [] }
        let shown = all.prefix(20)
        let table = palette.table(shown, ["EVENT", "OF", "TIME", "UNDO WITH --at"]) { line in
            [line.kind, line.table, Clock.text(line.at), line.point]
        }
        return [""] + table
            + (all.count > shown.count ? ["-o json lists earlier ones"] : [])
    }

    /// Formats a recovery point such as `before-flush:SEQUENCER` together with its time.
    static func describe(_ point: String) -> String {
        guard let sequencer = EarlierFlush.sequencer(in: point) else {
            return point
        }
        return "\(Clock.text(sequencer.time / 1_000_000)) (\(point))"
    }

    static func plan(_ plan: RestorePlanView, _ palette: Palette) -> [String] {
        [
            palette.strong("plan")
                + ": table \(plan.table) of \(Clock.text(plan.at)) as "
                + plan.name,
            "  point    \(plan.moment)",
            "  makes    \(plan.partitioning) \(plan.engine), "
                + "\(Quantity.of(plan.shards, "shard")), "
                + "\(plan.replicas) replicas"
                + (plan.isLeaderless ? ", quorum table" : ""),
            "  reads    \(Quantity.bytes(plan.bytes))",
            PlanReport.durationLine(seconds: plan.seconds.value),
        ] + (plan.mayLack.value.map { ["  may lack " + palette.warning($0)] } ?? [])
    }
}
