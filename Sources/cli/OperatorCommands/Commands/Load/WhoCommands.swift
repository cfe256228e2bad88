// `load who|slow`, which query routers and nodes directly.

import AdminAPI
import OperatorClient
import Quantities

/// Shows the load of each client, and slow requests.
enum WhoCommands {
    static let commands: [Command] = [
        Command(
            path: ["load", "who"],
            summary: "show the busiest tables, clients and commands, and large keys",
            details: """
                Covers the last one to two minutes. TIME is the share of all request processing time
                on routers, where it is estimated, or on nodes, where it is measured. The first
                errors count cluster failures, not invalid commands. The commands listed are those
                that nodes evaluate: scripts, collection commands and scans. The largest and the
                fastest-growing keys and tables follow, from 64 KiB on. A final line sums up the last
                day's slow requests and errors, if there were any.
                """,
            flags: [
                .option(
                    "limit", "N", "tables, clients, commands and keys shown; default: 10 of each")
            ],
            examples: ["load who --dir /tmp/rk", "load who --limit 50 --dir /tmp/rk -o json"],
            run: who),
        Command(
            path: ["load", "slow"], summary: "show the slow request log, with a latency breakdown",
            details: """
                Each router keeps its last 128 requests that exceeded slow.request; the newest is
                shown last. A retried request lists each node tried and the reason for each wait.
                A request that executed for long is expensive; one that only waited is a victim.
                """,
            flags: [
                .option("limit", "N", "maximum number of requests; default: 20"),
                QueryWindow.sinceFlag,
                .option("table", "NAME", "only requests to this table"),
            ],
            examples: [
                "load slow --dir /tmp/rk", "load slow --table orders --since 10m --dir /tmp/rk",
            ],
            run: slow),
    ]

    private static func who(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let limit = try invocation.int("limit", in: 1...50) ?? 10
        let cluster = try Cluster(invocation)
        let status = try cluster.call(API.Status())
        let tables = try cluster.call(API.ListTables()).tables
        let routers = try pages(
            "/debug/who", "routers", status.routers.map { ($0.name, $0.admin) }, cluster)
        let nodes = try pages(
            "/debug/who", "nodes", status.nodes.map { ($0.name, $0.admin) }, cluster)
        let report = WhoReport(routers: routers, nodes: nodes, tables: tables, limit: limit)
        return invocation.output.print(local: report.view) { report.lines($1) }
    }

    private static func slow(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let limit = try invocation.int("limit", in: 1...10_000) ?? 20
        let since = try invocation.pastTime("since") ?? 0
        let table = invocation.string("table")
        let cluster = try Cluster(invocation)
        let addresses = try cluster.call(API.Status()).routers.map { ($0.name, $0.admin) }
        let routers = try pages("/debug/slow", "routers", addresses, cluster)
        let requests = SlowRequests.list(routers, since: since, table: table, limit: limit)
        // A mistyped table name must not look like a table without slow requests.
        if requests.isEmpty, let table {
            let names = try cluster.call(API.ListTables()).tables.map { $0.name }
            guard names.contains(table) else {
                throw Failure(.refused, "there is no table named \(table)")
            }
        }
        let json = JSONValue(encoding: SlowRequestsView(requests: requests))
        return invocation.output.print(json) { _ in SlowReport.lines(requests) }
    }

    /// Fetches the admin page `path` from each daemon, and warns about each that does not respond. Throws if all fail;
    /// `kind` names the daemons in that error, such as `routers`.
    private static func pages(
        _ path: String, _ kind: String, _ daemons: [(name: String, admin: String)],
        _ cluster: Cluster
    ) throws(Failure) -> [DaemonPage] {
        let (pages, silent) = DaemonPage.read(
            path, of: daemons, identity: cluster.controllers.identity,
            timeout: min(cluster.timeout, 2))
        for daemon in silent { Terminal.say("skipped \(daemon.name): \(daemon.reason)") }
        guard daemons.isEmpty || !pages.isEmpty else {
            throw Failure(.unreachable, "none of the \(kind) responds")
        }
        return pages
    }
}

extension WhoReport {
    func lines(_ palette: Palette) -> [String] {
        guard !tables.isEmpty || responses?.errors ?? 0 > 0 else {
            return ["no requests in the last minute"] + keyLines(palette) + incidentLines
        }
        let figures: [TextTable.Column] = [
            .number("ROUTER TIME"), .number("NODE TIME"),
            .number("OPS/S"), .number("RECORDS/S"), .number("IN/S"), .number("OUT/S"),
        ]
        let tableLines = palette.table(tables.prefix(limit), ["TABLE"] + figures) {
            $0.name + Self.figures($0)
        }
        let clientColumns: [TextTable.Column] = ["CLIENT", "USER", "ADDRESS"]
        let clientLines = palette.table(clients.prefix(limit), clientColumns + figures) { line in
            line.name.map { $0.isEmpty ? "-" : $0 } + Self.figures(line)
        }
        return ["over the last \(Quantity.duration(seconds: seconds))", summaryLine]
            + tableLines
            + [""] + clientLines + commandLines(palette) + keyLines(palette)
            + incidentLines
    }

    private func commandLines(_ palette: Palette) -> [String] {
        guard !commands.isEmpty else { return [] }
        let columns: [TextTable.Column] = [
            "COMMAND", .number("NODE TIME"), .number("CALLS/S"), .number("ERRORS/S"),
            .number("ABORTS/S"), .number("P99"),
        ]
        let table = palette.table(commands.prefix(limit), columns) { command in
            [
                command.name, Self.percent(command.nodesPercent), Quantity.rate(command.calls),
                Quantity.rate(command.errors), Quantity.rate(command.aborts),
                Self.duration(command.p99Ms),
            ]
        }
        return [""] + table
    }

    private func keyLines(_ palette: Palette) -> [String] {
        func lines(_ title: String, _ keys: [WhoView.Key]) -> [String] {
            guard !keys.isEmpty else { return [] }
            let columns: [TextTable.Column] = [
                .text(title), .number("DB"), "TYPE", .number("SIZE"), .number("GROWTH/S"),
            ]
            let table = palette.table(keys, columns) { key in
                let growth = key.growthBytes.value.map {
                    ($0 < 0 ? "-" : "") + Quantity.bytes(Int(clamping: $0.magnitude))
                }
                return [
                    TextTable.shortened(key.key), "\(key.database)", key.type,
                    Quantity.bytes(key.bytes), growth ?? "-",
                ]
            }
            return [""] + table
        }
        return lines("LARGEST KEY", largestKeys) + lines("FASTEST-GROWING KEY", growingKeys)
    }

    private static func duration(_ milliseconds: Double) -> String {
        milliseconds < 10
            ? "\(Quantity.decimal(milliseconds)) ms" : Quantity.milliseconds(Int(milliseconds))
    }

    private var summaryLine: String {
        var parts = ["\(Quantity.rate(operations)) requests/s"]
        guard let responses else { return parts[0] }
        if let time = responses.p99Milliseconds {
            parts.append("p99 about \(Self.duration(time))")
        }
        let commands = Quantity.of(Int(responses.commands), "command")
        parts.append(
            responses.errors > 0
                ? "\(Quantity.of(Int(responses.errors), "error")) in \(commands)" : "no errors")
        let without = responses.routersWithoutStatistics.joined(separator: ", ")
        return parts.joined(separator: ", ")
            + (without.isEmpty ? "" : " (latency and errors exclude \(without): older version)")
    }

    private var incidentLines: [String] {
        guard let responses, let last = responses.troubles.last else { return [] }
        let slow = Int(responses.troubles.reduce(0) { $0 + $1.slow })
        let errors = Int(responses.troubles.reduce(0) { $0 + $1.errors })
        let latest = LocalTime(milliseconds: last.at).clock.prefix(5)
        return [
            "",
            "in the last \(Quantity.duration(seconds: responses.troubleSeconds)): \(Quantity.of(slow, "slow request")), "
                + "\(Quantity.of(errors, "error")); the latest in the 5 minutes from \(latest) on",
        ]
    }

    private static func percent(_ share: Double) -> String { "\(Quantity.fine(share)) %" }

    private static func figures(_ line: Line) -> [String] {
        [
            percent(line.routers), percent(line.nodes), Quantity.rate(line.operations),
            Quantity.rate(line.records),
            Quantity.bytes(Int(line.receivedBytes)), Quantity.bytes(Int(line.sentBytes)),
        ]
    }
}

/// Formats the slow request log.
enum SlowReport {
    static func lines(_ requests: [SlowRequestView]) -> [String] {
        guard !requests.isEmpty else { return ["no slow requests"] }
        var lines: [String] = []
        var day = ""
        for request in requests {
            let time = LocalTime(milliseconds: request.at)
            if time.day != day {
                day = time.day
                lines.append(day)
            }
            let what = [request.command, request.table, request.key].filter { !$0.isEmpty }
                .map(TextTable.shortened).joined(separator: " ")
            let script = request.script.map { " (script \($0))" } ?? ""
            let who = [request.client, request.user, request.address]
                .filter { !$0.isEmpty }.joined(separator: " ")
            lines.append(
                "\(time.clock)  \(Quantity.milliseconds(request.tookMillis))  \(what)\(script): "
                    + "\(request.result), \(Quantity.bytes(request.bytes)), for \(who)"
                    + " by \(request.router)" + stages(request) + execution(request))
        }
        return lines
    }

    private static func execution(_ request: SlowRequestView) -> String {
        guard let executed = request.executedMillis else { return "" }
        return "\n          executed for \(Quantity.milliseconds(executed)), "
            + "waited for \(Quantity.milliseconds(request.waitedMillis))"
    }

    /// Formats the time that a request spent in the router and at each node.
    private static func stages(_ request: SlowRequestView) -> String {
        let tried = request.tried
        guard tried.count > 1 || tried.first?.node.value == nil && !tried.isEmpty else {
            guard let node = request.node.value else { return "" }
            return "\n          \(Quantity.milliseconds(request.queueMillis.value)) in the router, "
                + "\(Quantity.milliseconds(request.upstreamMillis.value)) at \(node)"
        }
        let attempts = tried.map { attempt in
            "\(Quantity.milliseconds(attempt.tookMillis)) "
                + (attempt.node.value.map { "at \($0)" } ?? "waiting for an available node")
                + (attempt.reason.value.map { " (\($0))" } ?? "")
        }
        return "\n          " + attempts.joined(separator: ", then ")
    }
}
