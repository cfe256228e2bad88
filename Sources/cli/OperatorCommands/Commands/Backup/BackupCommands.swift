// `backup status|now|verify|key|kit` for both backups, and `backup list|show` for the metadata.

import AdminAPI
import DataBackup
import MetadataBackup
import OperatorClient
import Quantities

/// Shows, starts and verifies the backups of metadata and data.
enum BackupCommands {
    static let commands: [Command] = [
        Command(
            path: ["backup", "status"], summary: "show the recovery point and errors of the backup",
            details: """
                Shows the backups of data and metadata. Exits 5 if one within --scope is failing, is about
                10 s behind, or has no current recovery point; with --scope data, only for the first two.
                The line 'at risk' is the current RPO: the writes that would be lost with all nodes.
                """,
            flags: [BackupScope.flag],
            examples: ["backup status --dir /tmp/rk"], run: backupStatus),
        Command(
            path: ["backup", "now"],
            summary: "snapshot the metadata, and back up all earlier writes",
            details: "Returns once both are stored. Track the operations with kvctl ops list.",
            flags: [
                BackupScope.flag, .toggle("no-wait", "return once the operations have started"),
            ],
            examples: ["backup now --dir /tmp/rk"], run: backUpNow),
        Command(
            path: ["backup", "key"], summary: "generate an encryption key for the backup",
            details: """
                Put the key in the backup.key file of every node and controller, and keep a copy off-site.
                The last line of the file encrypts, and all lines decrypt. To rotate keys, add the new line
                above the old ones everywhere and restart each daemon; then make it the last line, and restart again.
                """,
            examples: ["backup key > backup.key"],
            run: { _ in
                Terminal.data(ArchiveKeys.generate())
                return .ok
            }),
        Command(
            path: ["backup", "kit"], summary: "list what to keep off-site for disaster recovery",
            flags: [
                .option(
                    "scope", "all|data", choices: ["all", "data"],
                    "the backups that -o json describes; default: all")
            ],
            examples: ["backup kit --dir /tmp/rk"],
            run: showKit),
        Command(
            path: ["backup", "list"], summary: "list metadata snapshots and restorable revisions",
            details: "For the recovery windows of tables, see kvctl backup points.",
            flags: BackupSource.flags,
            examples: [
                "backup list --dir /tmp/rk", "backup list --from /var/backups/rangekeeper",
                "backup list --from 's3://backups/prod?endpoint=https://s3.example.com' -o json",
            ], run: listBackup),
        Command(
            path: ["backup", "show"],
            summary: "show the backed-up metadata at a revision or point in time",
            flags: BackupSource.flags + [BackupSource.recoveryPointFlag],
            examples: [
                "backup show --from /var/backups/rangekeeper",
                "backup show --from /var/backups/rangekeeper --at 2026-03-01T12:00:00Z",
                "backup show --dir /tmp/rk --at 4711",
            ], run: showBackup),
        Command(
            path: ["backup", "verify"],
            summary: "check the backup for damaged or missing objects",
            details: """
                Without --from, the active controller reads every object as an operation (kvctl ops list),
                which restarts after a failover. Exits 5 if an object is damaged or missing,
                and 1 if no metadata can be restored. With --from, it needs no cluster and only read access.
                """,
            flags: BackupSource.flags + [
                BackupSource.dataFlag, BackupScope.flag,
                .option(
                    "cluster", "ID",
                    "with --from: the cluster's ID, if the data backup holds several"),
                .toggle("no-wait", "without --from: return once the operation has started"),
            ],
            examples: [
                "backup verify --dir /tmp/rk", "backup verify --from /var/backups/rangekeeper",
                "backup verify --scope data --from /var/backups/rangekeeper",
            ], run: verifyBackup),
    ]

    private static func backupStatus(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let cluster = try Cluster(invocation)
        guard BackupScope.requested(invocation) != .data else {
            let status = try cluster.call(API.DataBackupStatus())
            invocation.output.print(status, DataBackupReport.status)
            return status.body.isHealthy ? .ok : .unhealthy
        }
        let overview = try BackupOverview(BackupScope(invocation, cluster), cluster)
        invocation.output.print(overview.json) { palette in overview.status(palette) }
        return overview.isHealthy ? .ok : .unhealthy
    }

    private static func showKit(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let cluster = try Cluster(invocation)
        let isDataOnly = BackupScope.requested(invocation) == .data
        let data = isDataOnly ? try cluster.call(API.DataBackupStatus()) : nil
        let overview = try BackupOverview(BackupScope(.all, cluster), cluster)
        return invocation.output.print(data?.json ?? overview.json) { palette in
            overview.kit(palette)
        }
    }

    private static func backUpNow(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let cluster = try Cluster(invocation)
        func part<Request: APIRequest>(_ request: Request) throws(Failure) -> BackupScope.Part
        where Request.Response == StartedView {
            let started = try cluster.callOutlastingElection(request).started
            guard let id = started?.id, !invocation.has("no-wait") else {
                return operationPart(started, invocation, code: .ok)
            }
            let end = try OperationWatch(cluster, id).run()
            return operationPart(end, invocation, code: end.knownStep == .done ? .ok : .failure)
        }
        return try BackupScope(invocation, cluster).run(invocation) { () throws(Failure) in
            try part(API.BackUpMetadata())
        } data: { () throws(Failure) in
            try part(API.BackUpData())
        }
    }

    private static func listBackup(_ invocation: Invocation) throws(Failure) -> ExitCode {
        if let source = try BackupSource(invocation) {
            return invocation.output.print(local: try source.list(), BackupReport.list)
        }
        let list = try BackupJob.onMetadata(API.ListBackup(), Cluster(invocation))
        return invocation.output.print(list, BackupReport.list)
    }

    private static func showBackup(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let recoveryPoint = try invocation.metadataRecoveryPoint()
        if let source = try BackupSource(invocation) {
            let contents = try source.show(recoveryPoint, BackupJob.showProgress)
            ProgressLine.clear()
            return invocation.output.print(local: contents, BackupReport.contents)
        }
        let contents = try BackupJob.onMetadata(
            API.ShowBackup(at: recoveryPoint.text), Cluster(invocation))
        return invocation.output.print(contents, BackupReport.contents)
    }

    private static func verifyBackup(_ invocation: Invocation) throws(Failure) -> ExitCode {
        if let source = try BackupSource(invocation) { return try verifyBackup(source, invocation) }
        // Only --scope data rejects --credentials and --key without --from; released versions ignore them in other
        // scopes.
        let isDataOnly = BackupScope.requested(invocation) == .data
        let sourceFlags = (isDataOnly ? ["credentials", "key"] : []) + ["cluster"]
        try invocation.reject(sourceFlags, "requires --from")
        return try BackupScope(invocation, Cluster(invocation)).run(invocation) {
            () throws(Failure) in
            try verify(
                API.VerifyBackup(), result: API.ShowBackupVerification.init(operation:), invocation,
                BackupReport.verification, exitCode: \.exitCode)
        } data: { () throws(Failure) in
            try verify(
                API.VerifyDataBackup(), result: API.ShowDataVerification.init(operation:),
                invocation,
                DataBackupReport.verification, exitCode: \.exitCode)
        }
    }

    private static func verifyBackup(_ source: BackupSource, _ invocation: Invocation)
        throws(Failure) -> ExitCode
    {
        try invocation.reject(["no-wait"], "cannot be used with --from")
        let palette = Palette(invocation)
        return try BackupScope(invocation, source).run(invocation) { () throws(Failure) in
            guard source.hasMetadata else {
                throw Failure(
                    .failure,
                    "\(source.location) holds only a data backup; to check that alone, use kvctl backup verify --scope data"
                )
            }
            let result = try source.verify(BackupJob.showProgress)
            ProgressLine.clear()
            return BackupScope.Part(
                json: JSONValue(encoding: result),
                lines: BackupReport.verification(result, palette),
                code: result.exitCode)
        } data: { () throws(Failure) in
            let result = try OfflineDataVerification.run(
                source, cluster: invocation.string("cluster"))
            return BackupScope.Part(
                json: JSONValue(encoding: result),
                lines: DataBackupReport.verification(result, palette),
                code: result.exitCode)
        }
    }

    // MARK: Helpers

    /// Starts the verification of a backup on the controller, and waits for its result.
    private static func verify<Start: APIRequest, Fetch: APIRequest>(
        _ request: Start, result fetch: (UInt32) -> Fetch, _ invocation: Invocation,
        _ render: (Fetch.Response, Palette) -> [String], exitCode: (Fetch.Response) -> ExitCode
    ) throws(Failure) -> BackupScope.Part where Start.Response == StartedView {
        let cluster = try Cluster(invocation)
        let started = try cluster.call(request).started
        guard let id = started?.id, !invocation.has("no-wait") else {
            return operationPart(started, invocation, code: .ok)
        }
        let end = try OperationWatch(cluster, id).run()
        let result: APIReply<Fetch.Response>
        do throws(Failure) {
            result = try cluster.call(fetch(id))
        } catch {
            throw end.knownStep == .done
                ? error : Failure(.failure, "operation \(id): \(end.outcome)")
        }
        return BackupScope.Part(
            json: result.json, lines: render(result.body, Palette(invocation)),
            code: exitCode(result.body))
    }

    private static func operationPart(
        _ operation: APIReply<OperationView>?, _ invocation: Invocation, code: ExitCode
    ) -> BackupScope.Part {
        BackupScope.Part(
            json: operation?.json ?? .null,
            lines: operation.map { OperationReport.details($0.body, Palette(invocation)) } ?? [],
            code: code)
    }
}

extension BackupVerificationView {
    var exitCode: ExitCode { spans.isEmpty ? .failure : findings.isEmpty ? .ok : .unhealthy }
}

extension DataVerificationView {
    var exitCode: ExitCode { findings.isEmpty ? .ok : .unhealthy }
}

enum BackupReport {
    static func status(_ status: BackupStatusView, _ palette: Palette) -> [String] {
        let lag = status.lagSeconds
        let problem = status.problem
        var lines = [
            "destination  \(status.destination)"
                + (status.isEncrypted == true ? ", encrypted" : ""),
            "holds        revision \(status.revision), "
                + (lag > 0
                    ? palette.warning("\(lag) s behind")
                    : problem.isEmpty
                        ? palette.good("everything") : palette.warning("perhaps not everything")),
            "snapshot     revision \(status.snapshot) of "
                + Clock.text(status.snapshotAt),
            "written      \(Quantity.of(Int(clamping: status.objects), "object")), "
                + "\(Quantity.bytes(status.bytes)), \(Quantity.of(Int(clamping: status.failures), "failure"))",
        ]
        if !problem.isEmpty { lines.append("problem      " + palette.bad(problem)) }
        return lines
    }

    static func list(_ list: BackupListView, _ palette: Palette) -> [String] {
        let columns: [TextTable.Column] = [
            .number("REVISION"), "SNAPSHOT OF", .number("LOGS"), .number("THROUGH"), "OF",
        ]
        let table = palette.table(list.snapshots, columns) { snapshot in
            [
                "\(snapshot.revision)", Clock.text(snapshot.at), "\(snapshot.logs)",
                "\(snapshot.through)", Clock.text(snapshot.throughAt),
            ]
        }
        return table + [spans(list.spans)]
            + list.strangers.map { palette.warning("\($0) is not a backup object") }
    }

    static func contents(_ contents: BackupContentsView, _ palette: Palette) -> [String] {
        let summary = contents.summary
        let nodes = summary.nodes.joined(separator: ", ")
        var lines = [
            "revision \(contents.revision) of \(Clock.text(contents.at)) in "
                + contents.destination,
            "cluster \(summary.cluster), controller term \(summary.controllerTerm), "
                + "\(Quantity.of(summary.records, "record")), \(Quantity.of(summary.groups, "group")), "
                + "\(Quantity.of(summary.openOperations, "operation")) under way",
            "nodes: \(nodes)",
        ]
        lines += contents.damaged.map {
            palette.warning("\($0); this revision was rebuilt from other objects")
        }
        if let doubt = contents.doubt { lines.append(palette.warning(doubt)) }
        let columns: [TextTable.Column] = ["TABLE", .number("ID"), "STATE", .number("SHARDS")]
        return lines
            + palette.table(summary.tables, columns) {
                [$0.name, "\($0.id)", $0.state, "\($0.shards)"]
            }
    }

    static func verification(_ result: BackupVerificationView, _ palette: Palette) -> [String] {
        let findings = result.findings
        var lines = findings.map {
            palette.bad("\($0.name) \($0.problem)")
        }
        let isEmpty = result.spans.isEmpty
        lines.append(
            "\(Quantity.of(result.objects, "object")), \(Quantity.bytes(result.bytes)) read"
                + (!findings.isEmpty
                    ? ": " + palette.bad(Quantity.of(findings.count, "finding"))
                    : isEmpty ? "" : ": " + palette.good("all intact")))
        if !result.gaps.isEmpty {
            lines.append(
                palette.warning("revisions that were never stored: \(ranges(result.gaps))"))
        }
        lines.append(isEmpty ? palette.bad(spans(result.spans)) : spans(result.spans))
        return lines
    }

    /// Formats ranges of revisions, such as `1 to 5, 8`.
    private static func ranges(_ spans: [BackupSpanView]) -> String {
        spans.map {
            $0.from == $0.to ? "\($0.from)" : "\($0.from) to \($0.to)"
        }.joined(separator: ", ")
    }

    private static func spans(_ spans: [BackupSpanView]) -> String {
        spans.isEmpty
            ? "nothing can be restored" : "revisions that can be restored: " + ranges(spans)
    }
}
