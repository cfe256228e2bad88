// `security`: the cluster's authentication mode.

import AdminAPI
import Glibc
import KVBase
import OperatorClient
import Threads

/// Shows and changes the authentication mode.
enum SecurityCommands {
    static let commands: [Command] = [
        Command(
            path: ["security", "status"],
            summary: "show the authentication (mTLS) mode and the next step",
            examples: ["security status --dir /tmp/rk", "security status --dir /tmp/rk -o json"],
            run: Command.showing(API.SecurityStatus(), SecurityReport.lines)),
        Command(
            path: ["security", "accept"],
            summary: "enable mTLS, but still accept unauthenticated connections",
            details: """
                The first step towards requiring authentication; also undoes security require.
                Trusts every daemon now in the cluster and issues it a certificate. Waits until
                all daemons connect over mutual TLS (mTLS).
                """,
            flags: [.toggle("no-wait", "do not wait until all daemons are ready")],
            examples: ["security accept --dir /tmp/rk"], run: acceptCertificates),
        Command(
            path: ["security", "require"],
            summary: "require authentication (mTLS or password) on all connections",
            details: """
                Lists the daemons, tools and clients that recently connected without authentication
                and would be cut off. If there are any, asks for confirmation; scripts need --yes.
                """,
            flags: [
                .toggle("dry-run", "only list what would be cut off"),
                .option("without", "NAME,...", "proceed even if these daemons have no certificate"),
                .yes,
            ],
            examples: [
                "security require --dry-run --dir /tmp/rk", "security require --yes --dir /tmp/rk",
            ],
            run: requireAuthentication),
        Command(
            path: ["security", "disable"],
            summary: "disable authentication: every connection has full access",
            details: "Certificates are kept, and kvctl security accept reuses them.",
            flags: [.yes],
            examples: ["security disable --yes --dir /tmp/rk"], run: openConnections),
        Command(
            path: ["security", "admin"],
            summary: "create an admin user, or reset an admin's password",
            details: """
                Gives the user the admin role and a new password. Root on a controller's machine
                can always run this, using the controller's own certificate.
                """,
            positionals: [Positional(name: "NAME", kind: .user)],
            flags: [PasswordInput.flag],
            examples: [
                "security admin anna --dir /tmp/rk",
                "security admin anna --controllers 10.0.0.1:7300 --identity "
                    + "/var/lib/rangekeeper/controller/security",
            ],
            run: makeAdmin),
    ]

    private static func acceptCertificates(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let cluster = try Cluster(invocation)
        try cluster.call(API.EnableAuthentication())
        var status = try cluster.call(API.SecurityStatus())
        let deadline = Deadline(seconds: 120)
        // Daemons that can get a certificate have it by then.
        var hintAt: Deadline? = Deadline(seconds: 5)
        let signals = SignalWatch()
        defer { ProgressLine.clear() }
        while !status.dialsSecurely, !invocation.has("no-wait") {
            let waiting = status.obstacles
                .map { "\($0.name) \($0.reason)" }.joined(separator: ", ")
            if hintAt?.hasPassed == true,
                let hint = SecurityReport.missingDirectoryHint(status.body).first
            {
                ProgressLine.clear()
                Terminal.say(hint)
                hintAt = nil
            }
            ProgressLine.show("waiting: \(waiting)")
            let isInterrupted = signals.waitForStop(milliseconds: 500)
            guard !isInterrupted, !deadline.hasPassed else {
                throw Failure(
                    isInterrupted ? .interrupted : .timeout,
                    "not all daemons are ready" + (waiting.isEmpty ? "" : ": \(waiting)")
                        + "\nthe change continues in the background; see: kvctl security status")
            }
            status = try cluster.call(API.SecurityStatus())
        }
        if !invocation.has("no-wait") {
            status = try settledStatus(cluster)
        }
        return invocation.output.print(status, SecurityReport.lines)
    }

    private static func requireAuthentication(_ invocation: Invocation) throws(Failure) -> ExitCode
    {
        let cluster = try Cluster(invocation)
        let names = invocation.list("without")
        let request = API.RequireAuthentication(without: names)
        let plan = try settledStatus(cluster, planning: request)
        let (clients, silent) = try unauthenticatedClients(cluster)
        let cutOff = SecurityReport.cutOff(plan.body, clients, silent: silent, Palette(invocation))
        guard !invocation.has("dry-run") else {
            var fields = plan.json.fields
            fields["clients"] = JSONValue(encoding: clients)
            fields["silentRouters"] = JSONValue(encoding: silent)
            return invocation.output.print(JSONValue.object(fields)) { _ in cutOff }
        }
        let count = plan.strangers.count + clients.count + names.count
        if count > 0 || !silent.isEmpty, !invocation.confirmation.isGiven {
            for line in cutOff { Terminal.say(line) }
            try invocation.confirmation.require("these will be cut off", word: "require")
        }
        try cluster.call(request)
        // Our own connection may have been cut off. A playground issues its owner a certificate once
        // a controller has stored the new mode.
        let deadline = Deadline(seconds: invocation.has("dir") ? 5 : 0)
        var status = try? settledStatus(Cluster(invocation))
        while status == nil, !deadline.hasPassed {
            usleep(50_000)
            status = try? settledStatus(Cluster(invocation))
        }
        if let status {
            invocation.output.print(status, SecurityReport.lines)
        } else {
            let summary = "to continue, run kvctl user login or pass --identity DIR"
            invocation.output.print(["mode": "require", "summary": .string(summary)]) { palette in
                [palette.state("require") + ": " + summary]
            }
        }
        return .ok
    }

    /// Returns the security status or, if `request` is given, the result of its dry run. Polls for up to 2 s while the
    /// result lists daemons that are not ready.
    private static func settledStatus(
        _ cluster: Cluster, planning request: API.RequireAuthentication? = nil
    ) throws(Failure) -> APIReply<SecurityView> {
        let deadline = Deadline(seconds: 2)
        while true {
            let status =
                if let request { try cluster.plan(request) } else {
                    try cluster.call(API.SecurityStatus())
                }
            if status.obstacles.isEmpty || deadline.hasPassed { return status }
            usleep(200_000)
        }
    }

    /// Returns the clients that used a router without authenticating in the last 24 h, and the names of the routers
    /// that did not report their clients.
    private static func unauthenticatedClients(
        _ cluster: Cluster
    ) throws(Failure) -> (clients: [UnauthenticatedClient], silent: [String]) {
        struct Page: Decodable { var clients: [UnauthenticatedClient] }
        let routers = try cluster.call(API.Status()).routers
        let (timeout, identity) = (cluster.timeout, cluster.controllers.identity)
        let responses = inParallel(routers, atOnce: 16) { router -> [UnauthenticatedClient]? in
            let page = try? AdminPage.get(
                "/debug/unproven", from: router.admin, identity: identity,
                deadline: Deadline(seconds: min(timeout, 2)))
            guard let page, page.status == 200, let body = JSONValue(parsing: Array(page.body.utf8))
            else { return nil }
            return try? body.decoded(as: Page.self).clients.map { client in
                var client = client
                client.router = router.name
                return client
            }
        }
        let silent = zip(routers, responses).filter { $0.1 == nil }.map { $0.0.name }
        return (responses.flatMap { $0 ?? [] }, silent)
    }

    private static func openConnections(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let cluster = try Cluster(invocation)
        try invocation.confirmation.require(
            "anyone who can reach a port will have full access", word: "open")
        // A daemon that has not yet learned that plaintext is allowed would refuse the others.
        _ = try settledStatus(cluster)
        try cluster.call(API.DisableAuthentication())
        return invocation.output.print(try cluster.call(API.SecurityStatus()), SecurityReport.lines)
    }

    private static func makeAdmin(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let name = invocation.positionals[0]
        let cluster = try Cluster(invocation)
        let users = try cluster.call(API.ListUsers()).users
        let password = try PasswordInput.read(invocation, of: name, isNew: true)
        let user = try UserChange.apply(
            API.ChangeUser(
                name: name, isNew: !users.contains { $0.name == name }, enabled: true,
                role: "admin", password: "only", secret: UserChange.verifier(of: password)), cluster
        )
        return invocation.output.print(
            user.json, line: "\(name) is an admin; to log in: " + Shell.kvctl("user login", name))
    }
}

/// A client that used `router` without authenticating, as that router's `/debug/unproven` page lists it.
struct UnauthenticatedClient: Codable, Sendable {
    var address: String
    var user: String
    /// The time of the client's last request, in Unix milliseconds.
    var lastSeen: Int
    var router: String
}

enum SecurityReport {
    static func lines(_ status: SecurityView, _ palette: Palette) -> [String] {
        var lines = [palette.state(status.mode) + ": " + status.summary]
        lines += status.obstacles.map { "  \($0.kind) \($0.name) " + palette.warning($0.reason) }
        lines += missingDirectoryHint(status)
        lines += status.authorities.map { "CA \($0.number) (\($0.phase)): \($0.fingerprint)" }
        if status.mode != "open" { lines += missingAdminHint(status) }
        if let next = status.next.value, next != "kvctl security status" {
            lines.append("next: \(next)")
        }
        return lines
    }

    /// Returns advice for routers without a certificate. Unlike other daemons, a router may have no
    /// directory to store one, and only its log says so.
    static func missingDirectoryHint(_ status: SecurityView) -> [String] {
        let names = status.obstacles.filter {
            $0.kind == "router" && FrozenText.isMissingCertificate($0.reason)
        }.map { TextTable.plain($0.name) }
        guard !names.isEmpty else { return [] }
        return [
            "\(names.joined(separator: ", ")): a router needs a directory for its certificate; unless "
                + "it runs under the packaged systemd unit, set security.dir and restart it. See its log for the cause"
        ]
    }

    private static func missingAdminHint(_ status: SecurityView) -> [String] {
        guard status.admins.isEmpty else { return [] }
        return [
            "no admin has a password: run kvctl security admin NAME, or only root on a controller's machine has admin access"
        ]
    }

    /// Lists the daemons and clients that requiring authentication would cut off.
    static func cutOff(
        _ plan: SecurityView, _ clients: [UnauthenticatedClient], silent: [String],
        _ palette: Palette
    ) -> [String] {
        var table = TextTable(["WHO", "WHERE", "WHY"])
        for daemon in plan.obstacles {
            table.add([
                "\(daemon.kind) \(daemon.name)", "-", daemon.reason,
            ])
        }
        for stranger in plan.strangers {
            table.add([
                stranger.name, stranger.host,
                "unauthenticated, last seen \(OperationReport.time(stranger.lastSeen))",
            ])
        }
        for client in clients {
            table.add([
                "client" + (client.user.isEmpty ? "" : " (\(client.user))")
                    + " of \(client.router)",
                client.address,
                "unauthenticated, last seen \(OperationReport.time(client.lastSeen))",
            ])
        }
        return (table.rows.isEmpty ? ["nothing would be cut off"] : table.lines(palette))
            + silent.map { "\($0) does not report its clients" } + missingDirectoryHint(plan)
            + missingAdminHint(plan)
    }
}
