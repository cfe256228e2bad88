// `metadata restore` and `metadata recover`: the data directory of a controller for a cluster that has
// lost all of its controllers. Nothing is changed on the nodes.

import AdminAPI
import BuildInfo
import Cryptography
import FoundationEssentials
import Glibc
import KVBase
import MetadataBackup
import MetadataRecovery
import OperatorClient
import Quantities
import SecurityCore
import ShardCore
import StoreUpgrade
import WireProtocol

/// Rebuilds the metadata of lost controllers from a backup and the nodes.
enum MetadataRestoreCommands {
    /// The saved metadata from which a recovery starts. It is empty if there is none.
    private struct Base {
        var records: [MetadataRecord] = []
        var cluster: UInt64?
        var term = Term.none
        var revision = Revision.none
        var origin: String
        var findings: [(kind: String, text: String)] = []

        /// Takes the nodes' newest copy instead, if that is newer.
        mutating func update(from copies: inout NodeCopies) {
            let (cluster, own) = (
                self.cluster, MetadataRecovery.recency(term: term, revision: revision)
            )
            guard
                let copy = copies.fetchNewest(where: {
                    $0.cluster == cluster ?? $0.cluster && $0.recency > own
                })
            else { return }
            records = copy.records
            origin =
                "revision \(copy.header.revision) of \(Clock.text(Int(copy.header.at))) on node \(copy.node)"
        }
    }

    private static let targetFlags: [Flag] =
        [
            .option(
                "into", "DIR",
                "the controller's data directory: its `data` setting; must hold no metadata"),
            .option("name", "NAME", "the controller's name"),
            .option(
                "peers", "NAME=HOST:PORT,...",
                "all controllers of the cluster, this one included; the others start with empty directories"
            ),
            .option(
                "nodes", "HOST:PORT,...",
                "RPC addresses of additional nodes to query"),
            .option(
                "metadata", "STORE", choices: ["embedded", "etcd"],
                "metadata backend: embedded (default), or etcd, which takes "
                    + "--etcd-endpoints instead of --into, --name and --peers"),
        ] + EtcdFlags.all + [
            .toggle("incomplete", "proceed even if the findings report missing data"),
            .toggle("dry-run", "show what would be restored without writing"),
        ]
    private static let targetDetails = """
        Stop all controllers and keep the nodes running. The members and shards that each group reports
        override older records. Then start the restored controller; never start an old controller with
        its old data. --dir targets the playground's first controller. --metadata etcd writes to etcd,
        under a prefix that holds no metadata.
        """
    private static let newerCopy = """

        Without --at, the nodes' copy of the metadata is used if it is newer than the backup.
        """
    private static let otherRestores = """

        If the nodes are lost too, use kvctl backup restore. For one table, use kvctl table restore.
        """

    static let commands: [Command] = [
        Command(
            path: ["metadata", "restore"],
            summary: "restore the metadata of lost controllers from a backup",
            details: targetDetails + newerCopy + otherRestores,
            flags: BackupSource.flags + [BackupSource.recoveryPointFlag] + targetFlags,
            examples: [
                "metadata restore --from /var/backups/rangekeeper --into /var/lib/rangekeeper/controller "
                    + "--name c1 --peers c1=10.0.0.1:7300 --dry-run",
                "metadata restore --from /backup --at 2026-03-01T12:00:00Z --dir /tmp/rk",
            ], run: restore),
        Command(
            path: ["metadata", "recover"],
            summary: "rebuild lost metadata from the nodes, without a backup",
            details: targetDetails + """

                It starts from the newest copy of the metadata that a node has, and needs the role admin.
                Below format version 8 there is none, and passwords, runtime settings, quotas, node weights,
                maintenance windows and history are lost.
                """,
            flags: targetFlags,
            examples: [
                "metadata recover --nodes 10.0.0.11:7400 --into /var/lib/rangekeeper/controller --name c1 "
                    + "--peers c1=10.0.0.1:7300 --dry-run"
            ], run: recover),
    ]

    private static func restore(_ invocation: Invocation) throws(Failure) -> ExitCode {
        guard let source = try BackupSource(invocation) else {
            throw invocation.usage(
                "--from is missing; if there is no backup, use kvctl metadata recover")
        }
        let recoveryPoint = try invocation.metadataRecoveryPoint()
        let target = try RestoreTarget(invocation)
        ProgressLine.show("reading \(source.location)")
        let state = try failing(
            library: source.archive.state(at: recoveryPoint, now: Clock.now) {
                ProgressLine.show("reading \(source.location): \($0) of \($1) objects")
            })
        let newest =
            try failing(library: source.archive.catalog()).objects.last?.to ?? state.revision
        let addresses = try failing(library: MetadataSummary.nodeAddresses(state.records))
        let base = Base(
            records: state.records, cluster: state.cluster,
            term: try failing(library: MetadataSummary.controllerTerm(state.records)),
            revision: state.revision,
            origin:
                "revision \(state.revision) of \(Clock.text(Int(state.at))) in \(source.location)",
            findings: state.findings.map {
                ("damaged", $0.text + "; this revision was rebuilt from other objects")
            } + [state.doubt].compactMap { $0.map { ("unsure", $0) } })
        return try rebuild(from: base, newest: newest, addresses: addresses, target, invocation)
    }

    private static func recover(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let target = try RestoreTarget(invocation)
        // This exceeds any revision in an unread backup, so the same destination can be used again.
        let newest = Revision(UInt64(Date.now.timeIntervalSince1970))
        let base = Base(origin: "the nodes' records alone")
        return try rebuild(from: base, newest: newest, addresses: [], target, invocation)
    }

    /// Returns the audit log entry for this restore, with the flags that affect its result.
    private static func request(
        _ invocation: Invocation, _ target: RestoreTarget
    ) -> MetadataRecovery.Request {
        var arguments: [String: JSONValue] = ["into": .string(target.directory)]
        for flag in ["from", "at", "nodes"] {
            if let value = invocation.string(flag) { arguments[flag] = .string(value) }
        }
        if invocation.has("incomplete") { arguments["incomplete"] = .bool(true) }
        return MetadataRecovery.Request(
            caller: ClientHandshake.caller, verb: invocation.command.verb,
            arguments: JSONValue.object(arguments).encoded(pretty: false),
            version: BuildInfo.version, hash: SHA256.digest)
    }

    private static let missingCertificate =
        "the nodes require a certificate from the current CA. Put the controller's "
        + "old files back in its security directory, or the CA root secret (file seal) "
        + "and a node's current state file; see Runbooks/restore.md"

    private static func rebuild(
        from saved: Base, newest: Revision, addresses: [String], _ target: RestoreTarget,
        _ invocation: Invocation
    ) throws(Failure) -> ExitCode {
        let queried = addresses + target.nodes
        try invocation.require(
            !queried.isEmpty, "no node addresses are known: pass some with --nodes")
        let isDry = invocation.has("dry-run")
        let refusal = try target.refusal()
        if let refusal, !isDry { throw refusal }
        let identity = try target.identity(invocation)
        let timeout = try invocation.requestTimeout()
        let census = NodeCensus.settled(queried, as: identity, timeout: timeout)
        if census.hasAuthenticationFailures, census.inventories.isEmpty, saved.records.isEmpty {
            throw Failure(.refused, "nothing is restored: \(missingCertificate)")
        }
        var copies = NodeCopies(census, as: identity, timeout: timeout)
        var base = saved
        if invocation.string("at") == nil { base.update(from: &copies) }
        let origin = base.origin
        let clock = Clock.now
        ProgressLine.show("rebuilding the metadata")
        var recovered = try failing(
            library: MetadataRecovery.recover(
                older: base.records, revision: max(newest, copies.revision), term: copies.term,
                inventories: census.inventories, clock: clock,
                origin: origin, request: request(invocation, target)))
        for (kind, text) in base.findings + copies.findings { recovered.record(kind, [text]) }
        recovered.record("refused", [refusal?.message].compactMap { $0 })
        let members = census.inventories.filter { $0.node.id != .none }
        if let warning = StoreUpgrade.warning(
            about: members.map { ($0.node.name, $0.formatVersion) })
        {
            recovered.record("unsure", [warning])
        }
        if let warning = target.missingRootSecret(of: recovered.security) {
            let isSecure = recovered.security?.mode == .require
            recovered.record(
                isSecure ? "incomplete" : "unsure",
                [
                    isSecure
                        ? warning
                            + "; until then the cluster would accept unauthenticated connections"
                        : warning
                ])
            recovered.takePlainText()
        }
        let isRefused = recovered.findings.contains { $0.kind == "refused" }
        let isIncomplete = recovered.findings.contains { $0.kind == "incomplete" }
        let mayWrite = !isRefused && (!isIncomplete || invocation.has("incomplete"))
        let writes = mayWrite && !isDry
        if writes {
            ProgressLine.show(
                "writing \(recovered.records.count) records to \(target.directory)")
            try target.write(recovered, clock: clock)
        }
        ProgressLine.clear()
        let document: JSONValue = [
            "origin": .string(origin), "nodes": census.json,
            "findings": .array(recovered.findings.map { JSONValue(encoding: $0) }),
            "cluster": .string(hex(recovered.cluster)),
            "revision": .unsigned(recovered.revision.rawValue),
            "controllerTerm": .unsigned(recovered.controllerTerm.rawValue),
            "groups": .count(recovered.groups),
            "unconfirmed": .array(
                recovered.unconfirmed.map { .count($0.rawValue) }),
            "tables": .count(recovered.tables),
            "shards": .count(recovered.shards),
            "moves": .count(recovered.moves), "written": .bool(writes),
            "into": .string(target.directory),
        ]
        invocation.output.print(document) { palette in
            RestoreReport.lines(
                recovered, census, origin: origin, into: target.directory, isWritten: writes,
                palette)
        }
        if mayWrite { return .ok }
        let reason =
            if census.hasAuthenticationFailures, census.inventories.isEmpty {
                missingCertificate
            } else if isRefused {
                "the problems listed above prevent a safe restore"
            } else if census.failures.isEmpty {
                "some data is missing, see above; fix it and retry, or use --incomplete"
            } else {
                "some data is missing, see above; start the unreachable nodes and retry, or use --incomplete"
            }
        Terminal.say("kvctl: nothing is restored: \(reason)")
        return .refused
    }
}

enum RestoreReport {
    static func lines(
        _ recovered: RecoveredMetadata, _ census: NodeCensus, origin: String,
        into directory: String, isWritten: Bool, _ palette: Palette
    ) -> [String] {
        let (reached, silent) = (census.inventories.count, census.failures)
        var lines = [
            "from \(origin)",
            Quantity.of(reached, "node") + (reached == 1 ? " answers" : " answer")
                + (silent.isEmpty
                    ? "" : ", \(silent.count) \(silent.count == 1 ? "does" : "do") not:"),
        ]
        lines += silent.map { "  \($0.address): \($0.reason)" }
        for finding in recovered.findings {
            let kind = finding.kind
            let word =
                switch kind {
                case "refused": palette.bad(kind)
                case "incomplete", "damaged", "unsure": palette.warning(kind)
                default: kind
                }
            lines.append("\(word): \(finding.text)")
        }
        let counts = [
            Quantity.of(recovered.groups, "group"), Quantity.of(recovered.tables, "table"),
            Quantity.of(recovered.shards, "shard"), Quantity.of(recovered.moves, "move"),
        ].joined(separator: ", ")
        lines.append(
            "cluster \(hex(recovered.cluster)): \(counts) under way; controller term \(recovered.controllerTerm.rawValue)"
        )
        lines.append(
            isWritten
                ? palette.good("written to \(directory): start the controller there")
                : "nothing was written to \(directory)")
        return lines
    }
}
