import AdminAPI
import DeployCore
import Deployment
import KVBase
import Quantities

/// Checks the hosts of a topology file, and prints the findings.
enum ClusterCheckCommand {
    static let command = Command(
        path: ["cluster", "check"],
        summary: "check over SSH that the hosts of a topology file are ready",
        details: """
            Checks SSH and sudo, the distribution, ports, clocks, mounts, free space, fsync latency, the
            backup destination, and whether the layout survives the loss of a host or zone.
            FILE defaults to cluster.yaml. It is safe on a running cluster. Exits with 7 if a check fails.
            """,
        positionals: [DeploymentFlags.file],
        flags: [.toggle("strict", "exit with 7 for warnings too")] + DeploymentFlags.ssh,
        examples: ["cluster check", "cluster check shop.yaml --strict -o json"],
        run: { (invocation) throws(Failure) in
            let topology = try Topology(invocation)
            let fleet = try Fleet(invocation, topology.sshTargets)
            let report = Preflight.run(topology, fleet, reader: BackupInspection())
            fleet.close()
            let notes: [ApplyRemark] = report.notes + [topology.alertingNote].compactMap(\.self)
            let passed = invocation.has("strict") ? report.findings.isEmpty : !report.hasFailures
            let hosts = topology.hosts.map { HostSummary($0, report) }
            let table = HostTable(topology)
            let document = JSONValue.object([
                "passed": .bool(passed),
                "hosts": .array(zip(hosts, table.hosts).map { $0.json($1) }),
                "findings": CheckOutput.json(report), "notes": .array(notes.map(ApplyReport.json)),
            ])
            invocation.output.print(document) { palette in
                let failures = report.findings.count { $0.severity == .failure }
                let verdict = passed ? palette.good("ready") : palette.bad("not ready")
                let counts = [
                    Quantity.of(hosts.count, "host"), Quantity.of(failures, "failure"),
                    Quantity.of(report.findings.count - failures, "warning"),
                ]
                let tables = table.lines(palette) + [""] + HostSummary.table(hosts, palette) + [""]
                return tables + CheckOutput.lines(report, palette)
                    + ApplyReport.lines(notes, palette.warning("note"), palette)
                    + ["\(verdict): \(counts.joined(separator: ", "))"]
            }
            return passed ? .ok : .refused
        })
}

enum CheckOutput {
    /// Formats the findings of `report` and their remedies. Identical findings from several hosts are merged into one
    /// that lists the hosts.
    static func lines(_ report: CheckReport, _ palette: Palette) -> [String] {
        report.findings.flatMap { finding -> [String] in
            let same = report.findings.filter {
                ($0.severity, $0.message, $0.remedy) == (
                    finding.severity, finding.message, finding.remedy
                )
            }
            guard same.first == finding else { return [] }
            let label =
                finding.severity == .failure ? palette.bad("failure") : palette.warning("warning")
            let hosts = same.map { $0.host ?? "cluster" }.joined(separator: ", ")
            return [
                "\(label) [\(finding.code.rawValue)] \(hosts): \(finding.message)",
                "  remedy: \(finding.remedy)",
            ]
        }
    }

    static func json(_ report: CheckReport) -> JSONValue {
        .array(
            report.findings.map {
                .object([
                    "severity": .string($0.severity.rawValue), "code": .string($0.code.rawValue),
                    "host": .text($0.host), "message": .string($0.message),
                    "remedy": .string($0.remedy),
                ])
            })
    }
}

/// One host in the output of `cluster check`. The disk figures are those of its worst disk.
private struct HostSummary {
    let name: String
    let result: String
    let system: String?
    let version: String?
    let freeBytes: UInt64?
    let fsyncMicroseconds: UInt64?

    init(_ host: Topology.Host, _ report: CheckReport) {
        let facts = report.observations.facts[host.name]
        name = host.name
        result = report.findings.first { $0.host == host.name }?.severity.rawValue ?? "ok"
        system = (facts?.system).map { "\($0.distribution) \($0.release) \($0.architecture)" }
        version = facts?.packages["rangekeeper-common"]
        freeBytes = host.daemons.flatMap(\.disks).compactMap { facts?.directories[$0]?.freeBytes }
            .min()
        fsyncMicroseconds = report.observations.syncs[host.name]?.values.compactMap {
            probe -> UInt64? in
            if case .latency(let time) = probe { time.count / 1_000 } else { nil }
        }.max()
    }

    func json(_ overview: HostOverview) -> JSONValue {
        let fields: [String: JSONValue] = [
            "result": .string(result), "system": .text(system),
            "version": .text(version), "freeBytes": freeBytes.map(JSONValue.unsigned) ?? .null,
            "fsyncMicroseconds": fsyncMicroseconds.map(JSONValue.unsigned) ?? .null,
        ]
        return .object(fields.merging(HostTable.fields(overview)) { $1 })
    }

    static func table(_ hosts: [HostSummary], _ palette: Palette) -> [String] {
        let columns: [TextTable.Column] = [
            "HOST", "SYSTEM", "INSTALLED", .number("DISK FREE"), .number("FSYNC"), "RESULT",
        ]
        return palette.table(hosts, columns) { host in
            let fsync = host.fsyncMicroseconds.map { Quantity.decimal(Double($0) / 1_000) + " ms" }
            return [
                host.name, host.system ?? "-", host.version ?? "-", Quantity.bytes(host.freeBytes),
                fsync ?? "-", host.result,
            ]
        }
    }
}
