// `security`: the cluster's authentication mode.

import Glibc
import KVBase
import OperatorClient
import Threads

extension Command {
    static let securityCommands: [Command] = [
        Command(
            path: ["security", "status"],
            summary: "show the authentication (mTLS) mode and the next step",
            examples: ["security status --dir /tmp/rk", "security status --dir /tmp/rk -o json"],
            run: { (invocation) throws(Failure) in
                try show("security.status", [:], invocation, SecurityReport.lines)
            }),
        Command(
            path: ["security", "accept"],
            summary: "enable mTLS, but still accept unauthenticated connections",
            details: """
                The first step towards requiring authentication; also undoes security require.
                Trusts every daemon now in the cluster and issues it a certificate. Waits until
                all daemons connect over mutual TLS (mTLS).
                """,
            flags: [.toggle("no-wait", "do not wait until all daemons are ready")],
            examples: ["security accept --dir /tmp/rk"], run: acceptProof),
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
                .toggle("yes", "do not ask for confirmation"),
            ],
            examples: [
                "security require --dry-run --dir /tmp/rk", "security require --yes --dir /tmp/rk",
            ],
            run: requireProof),
        Command(
            path: ["security", "open"],
            summary: "disable authentication: every connection has full access",
            details: "Certificates are kept, and kvctl security accept reuses them.",
            flags: [.toggle("yes", "do not ask for confirmation")],
            examples: ["security open --yes --dir /tmp/rk"], run: openConnections),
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

    private static func acceptProof(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let cluster = try Cluster(invocation)
        _ = try cluster.call("security.accept")
        var status = try cluster.call("security.status")
        let patience = Deadline(seconds: 120)
        // Daemons that can get a certificate have it by then.
        var hintAt: Deadline? = Deadline(seconds: 5)
        let signals = SignalWatch()
        defer { if Terminal.errorIsTTY { Terminal.redrawMessage("") } }
        while status["dialsSecurely"].bool != true, !invocation.has("no-wait") {
            let waiting = status["obstacles"].elements
                .map { "\($0["name"].text) \($0["reason"].text)" }.joined(separator: ", ")
            if hintAt?.hasPassed == true, let hint = SecurityReport.lackOfDirectory(status).first {
                if Terminal.errorIsTTY { Terminal.redrawMessage("") }
                Terminal.say(hint)
                hintAt = nil
            }
            if Terminal.errorIsTTY { Terminal.redrawMessage("waiting: \(waiting)") }
            let isInterrupted = signals.waitForStop(milliseconds: 500)
            guard !isInterrupted, !patience.hasPassed else {
                throw Failure(
                    isInterrupted ? .interrupted : .timeout,
                    "not all daemons are ready" + (waiting.isEmpty ? "" : ": \(waiting)")
                        + "\nthe change continues in the background; see: kvctl security status")
            }
            status = try cluster.call("security.status")
        }
        if !invocation.has("no-wait") {
            status = try settled("security.status", [:], cluster)
        }
        print(status, invocation, SecurityReport.lines)
        return .ok
    }

    private static func requireProof(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let cluster = try Cluster(invocation)
        let names = (invocation.string("without") ?? "").split(separator: ",")
            .map { JSONValue.string(String($0)) }
        var plan = try settled("security.require", ["dryRun": true], cluster)
        let (clients, silent) = try unprovenClients(cluster)
        if case .object(var fields) = plan {
            fields["clients"] = .array(clients)
            fields["silentRouters"] = .array(silent)
            plan = .object(fields)
        }
        guard !invocation.has("dry-run") else {
            print(plan, invocation, SecurityReport.cutOff)
            return .ok
        }
        let count = plan["strangers"].elements.count + clients.count + names.count
        if count > 0 || !silent.isEmpty, !invocation.has("yes") {
            for line in SecurityReport.cutOff(plan, Palette(invocation)) { Terminal.say(line) }
            try confirm("these will be cut off", word: "require")
        }
        _ = try cluster.call("security.require", ["without": .array(names)])
        // Our own connection may have been cut off. A playground issues its owner a certificate once
        // a controller has stored the new mode.
        let patience = Deadline(seconds: invocation.has("dir") ? 5 : 0)
        var status = try? settled("security.status", [:], Cluster(invocation))
        while status == nil, !patience.hasPassed {
            usleep(50_000)
            status = try? settled("security.status", [:], Cluster(invocation))
        }
        let others: JSONValue = [
            "mode": "require", "summary": "to continue, run kvctl login or pass --identity DIR",
        ]
        print(status ?? others, invocation, SecurityReport.lines)
        return .ok
    }

    /// Waits up to 2 s for obstacles to clear: a recent change may not have reached every daemon.
    private static func settled(
        _ verb: String, _ arguments: JSONValue, _ cluster: Cluster
    ) throws(Failure) -> JSONValue {
        let patience = Deadline(seconds: 2)
        var answer = try cluster.call(verb, arguments)
        while answer["obstacles"] != [], !patience.hasPassed {
            usleep(200_000)
            answer = try cluster.call(verb, arguments)
        }
        return answer
    }

    /// Unauthenticated clients of the last 24 h, and the routers that did not report theirs.
    private static func unprovenClients(
        _ cluster: Cluster
    ) throws(Failure) -> (clients: [JSONValue], silent: [JSONValue]) {
        let routers = try cluster.call("status")["routers"].elements
        let (timeout, identity) = (cluster.timeout, cluster.controllers.identity)
        let answers = inParallel(routers, atOnce: 16) { router -> [JSONValue]? in
            let page = try? AdminPage.get(
                "/debug/unproven", from: router["admin"].text, identity: identity,
                deadline: Deadline(seconds: min(timeout, 2)))
            guard let page, page.status == 200, let body = JSONValue(parsing: Array(page.body.utf8))
            else { return nil }
            return body["clients"].elements.map { client in
                guard case .object(var fields) = client else { return client }
                fields["router"] = router["name"]
                return .object(fields)
            }
        }
        let silent = zip(routers, answers).filter { $0.1 == nil }.map { $0.0["name"] }
        return (answers.flatMap { $0 ?? [] }, silent)
    }

    private static func openConnections(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let cluster = try Cluster(invocation)
        if !invocation.has("yes") {
            try confirm("anyone who can reach a port will have full access", word: "open")
        }
        // A daemon that has not yet learned that plaintext is allowed would refuse the others.
        _ = try settled("security.status", [:], cluster)
        _ = try cluster.call("security.open")
        print(try cluster.call("security.status"), invocation, SecurityReport.lines)
        return .ok
    }

    private static func makeAdmin(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let name = invocation.positionals[0]
        let cluster = try Cluster(invocation)
        let users = try cluster.call("user.list")["users"].elements
        let password = try PasswordInput.read(invocation, of: name, isNew: true)
        let user = try change(
            name,
            [
                "isNew": .bool(!users.contains { $0["name"].string == name }), "enabled": true,
                "role": "admin", "password": "only", "secret": .string(verifier(of: password)),
            ], cluster)
        print(user, invocation) { _, _ in
            ["\(name) is an admin; to log in: " + Shell.kvctl("login", name)]
        }
        return .ok
    }
}

enum SecurityReport {
    static func lines(_ status: JSONValue, _ palette: Palette) -> [String] {
        var lines = [palette.state(status["mode"].text) + ": " + status["summary"].text]
        let obstacles = status["obstacles"].elements
        for obstacle in obstacles {
            lines.append(
                "  \(obstacle["kind"].text) \(obstacle["name"].text) "
                    + palette.warning(obstacle["reason"].text))
        }
        lines += lackOfDirectory(status)
        for authority in status["authorities"].elements {
            lines.append(
                "CA \(authority["number"].text) (\(authority["phase"].text)): "
                    + authority["fingerprint"].text)
        }
        if status["mode"].string != "open" { lines += lackOfAdmins(status) }
        if let next = status["next"].string, next != "kvctl security status" {
            lines.append("next: \(next)")
        }
        return lines
    }

    /// Only the router knows why, and tells its log. Nodes and controllers have their data directories.
    static func lackOfDirectory(_ status: JSONValue) -> [String] {
        let names = status["obstacles"].elements.filter {
            $0["kind"].text == "router" && $0["reason"].text.hasPrefix("has no certificate")
        }.map { TextTable.plain($0["name"].text) }
        guard !names.isEmpty else { return [] }
        return [
            "\(names.joined(separator: ", ")): a router needs a directory for its certificate; unless "
                + "it runs under the packaged systemd unit, set security.dir and restart it. See its log for the cause"
        ]
    }

    private static func lackOfAdmins(_ status: JSONValue) -> [String] {
        guard status["admins"] == [] else { return [] }
        return [
            "no admin has a password: run kvctl security admin NAME, or only root on a controller's machine has admin access"
        ]
    }

    /// Who would be cut off.
    static func cutOff(_ plan: JSONValue, _ palette: Palette) -> [String] {
        var table = TextTable([.text("WHO"), .text("WHERE"), .text("WHY")])
        for daemon in plan["obstacles"].elements {
            table.add([
                "\(daemon["kind"].text) \(daemon["name"].text)", "-", daemon["reason"].text,
            ])
        }
        for stranger in plan["strangers"].elements {
            table.add([
                stranger["name"].text, stranger["host"].text,
                "unauthenticated, last seen \(OperationReport.time(stranger["lastSeen"].int))",
            ])
        }
        for client in plan["clients"].elements {
            let user = client["user"].string.flatMap { $0.isEmpty ? nil : $0 }
            table.add([
                "client" + (user.map { " (\($0))" } ?? "") + " of \(client["router"].text)",
                client["address"].text,
                "unauthenticated, last seen \(OperationReport.time(client["lastSeen"].int))",
            ])
        }
        let silent = plan["silentRouters"].elements.map(\.text)
        return (table.rows.isEmpty ? ["nothing would be cut off"] : table.lines(palette))
            + silent.map { "\($0) does not report its clients" } + lackOfDirectory(plan)
            + lackOfAdmins(plan)
    }
}
