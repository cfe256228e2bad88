import AdminAPI
import DeployCore
import KVBase
import Quantities

/// Prints the plan and outcome of `cluster apply`. With `-o json` the text goes to standard error,
/// and one document follows at the end.
struct ApplyReport {
    var hasStarted = false
    /// The command that logs the operator in, if that is still necessary.
    var loginCommand: String?
    private let topology: Topology
    private let wantsJSON: Bool
    private let palette: Palette
    private let table: HostTable
    private var hasShownTable = false
    private var steps: [ApplyStep.Description] = []
    private var planNotes: [ApplyRemark] = []
    private var fields: [String: JSONValue] = [
        "refusals": [], "notes": [], "checks": [], "complete": false, "verdict": .null,
        "context": .null, "removals": [],
    ]

    init(_ invocation: Invocation, _ topology: Topology) {
        (self.topology, wantsJSON, palette) = (topology, invocation.wantsJSON, Palette(invocation))
        table = HostTable(topology)
    }

    mutating func show(_ plan: ApplyPlan) {
        steps += plan.steps.compactMap(\.description)
        fields["refusals"] = .array(plan.refusals.map(Self.json))
        planNotes = plan.notes
        fields["notes"] = .array(plan.notes.map(Self.json))
        fields["removals"] = .array(plan.removals.map(Self.json))
        for line in Self.lines(plan.refusals, palette.bad("refused"), palette) {
            Terminal.say(line)
        }
        guard plan.refusals.isEmpty else { return }
        let rows = plan.rows
        if rows.isEmpty {
            write(["no changes"])
        } else {
            if !hasShownTable { write(table.lines(palette) + [""]) }
            hasShownTable = true
            let goal =
                plan.createsCluster
                ? "create" : plan.isPartial ? "start the controllers of" : "change"
            write([palette.strong("plan: \(goal) the cluster \(topology.name)")])
        }
        var heading: [String]?
        for row in rows {
            if row.hosts != heading {
                write([
                    "  " + (row.hosts.isEmpty ? "cluster" : row.hosts.joined(separator: ", ")) + ":"
                ])
            }
            heading = row.hosts
            write(["    " + row.text] + row.details.map { "      " + Self.paint($0, palette) })
        }
        if plan.isPartial { write(["no controller is active; the rest is planned once one is"]) }
        write(Self.lines(plan.notes, palette.warning("note"), palette))
        write(plan.removals.map { "\(palette.bad("removes")) [\($0.kind.rawValue)] \($0.text)" })
    }

    mutating func show(_ checks: CheckReport) {
        fields["checks"] = CheckOutput.json(checks)
        write(CheckOutput.lines(checks, palette))
        // The plan has already reported some of the notes, such as those about zone names.
        let shown = planNotes
        let notes = checks.notes.filter { !shown.contains($0) }
        fields["notes"] = .array((shown + notes).map(Self.json))
        write(Self.lines(notes, palette.warning("note"), palette))
    }

    mutating func finish(_ plan: ApplyPlan, _ cluster: ClusterFacts, context: String?) {
        fields["complete"] = .bool(plan.unreachable.isEmpty)
        fields["verdict"] = .string(cluster.verdict)
        fields["context"] = .text(context)
        let counts = [
            Quantity.of(cluster.controllers.count, "controller"),
            Quantity.of(cluster.nodes.count, "node"),
            Quantity.of(cluster.routers.count, "router"),
        ]
        write([
            "\(topology.name) is \(palette.state(cluster.verdict)): \(counts.joined(separator: ", "))"
        ])
        write(cluster.findings.map { "  " + $0 })
        if plan.completesCreation { write(endpoints() + nextSteps()) }
        if let loginCommand { write(["to log in: \(loginCommand)"]) }
    }

    func printDocument() {
        guard wantsJSON else { return }
        var document = fields
        document["name"] = .string(topology.name)
        document["hosts"] = .array(table.hosts.map { .object(HostTable.fields($0)) })
        document["changed"] = .bool(hasStarted && !steps.isEmpty)
        document["steps"] = .array(
            steps.map { Self.json("action", $0.action, $0.host, $0.text, $0.details) })
        Terminal.data(JSONValue.object(document).encoded(pretty: true))
    }

    private func endpoints() -> [String] {
        func address(_ host: String, _ port: UInt16) -> SocketAddress {
            SocketAddress(host: topology.host(named: host)?.address ?? host, port: port)
        }
        let clients =
            topology.haproxy.map { [address($0.host, $0.port)] }
            ?? topology.daemons(.router).map { $0.address(of: $1) }
        var lines = ["  clients     " + clients.map(\.description).joined(separator: ", ")]
        if let (host, daemon) = topology.daemons(.controller).first {
            let scheme =
                topology.settings(of: daemon, on: host)["admin.tls"] == "true" ? "https" : "http"
            lines.append("  console     \(scheme)://\(host.address(of: daemon, .admin))/console")
        }
        return lines
            + (topology.prometheus.map { ["  Prometheus  http://\(address($0.host, $0.port))"] }
                ?? [])
    }

    private func nextSteps() -> [String] {
        var lines: [String] = []
        if topology.isSecure, let host = topology.controllerHosts.first {
            lines += [
                "clients and browsers need the CA certificate: kvctl certs ca > rangekeeper.pem",
                "keep a safe copy of the CA root secret, which no backup contains: \(ApplyPlanner.rootSecretPath) on \(host.name)",
            ]
        }
        if topology.backup?.key != nil {
            lines.append("keep the backup key off-site: backups are unreadable without it")
        }
        return lines
    }

    private func write(_ lines: [String]) {
        for line in lines { if wantsJSON { Terminal.say(line) } else { Terminal.data(line) } }
    }

    /// Formats refusals or notes as lines that start with `label`. Identical remarks from several hosts are
    /// merged into one that lists the hosts.
    static func lines(_ remarks: [ApplyRemark], _ label: String, _ palette: Palette) -> [String] {
        remarks.flatMap { remark -> [String] in
            let same = remarks.filter { ($0.text, $0.details) == (remark.text, remark.details) }
            guard same.first == remark else { return [] }
            let hosts = same.map { $0.host ?? "cluster" }.joined(separator: ", ")
            return ["\(label) [\(remark.code.rawValue)] \(hosts): \(remark.text)"]
                + remark.details.map { "  " + paint($0, palette) }
        }
    }

    private static func paint(_ line: String, _ palette: Palette) -> String {
        line.first == "+" ? palette.good(line) : palette.bad(line)
    }

    private static func json(_ removal: Removal) -> JSONValue {
        [
            "kind": .string(removal.kind.rawValue), "host": .text(removal.host),
            "message": .string(removal.text),
        ]
    }

    static func json(_ remark: ApplyRemark) -> JSONValue {
        json("code", remark.code.rawValue, remark.host, remark.text, remark.details)
    }

    private static func json(
        _ key: String, _ kind: String, _ host: String?, _ text: String, _ details: [String]
    ) -> JSONValue {
        [
            key: .string(kind), "host": .text(host), "message": .string(text),
            "diff": .texts(details),
        ]
    }
}
