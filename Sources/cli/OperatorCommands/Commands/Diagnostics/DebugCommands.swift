import AdminAPI
import BuildInfo
import DeployCore
import Deployment
import FoundationEssentials
import Glibc
import OperatorClient
import Quantities

/// Declares `debug bundle` and `debug page`, which fetch diagnostics from the daemons.
enum DebugCommands {
    static let commands: [Command] = [
        Command(
            path: ["debug", "bundle"], summary: "collect diagnostics into a support bundle",
            details: """
                Contains the active controller's state and each daemon's metrics, health and /debug
                pages; for a playground, recent logs too. With a topology file, it adds the journals and
                facts of the hosts over SSH. The bundle has no keys, values or secrets, but includes
                names and addresses. Unreachable daemons and hosts are listed.
                """,
            flags: [
                .option("to", "FILE", "the archive; default: rangekeeper-debug-TIME.tar.gz"),
                .toggle(
                    "with-keys",
                    "include hot keys, shard boundaries and messages that may quote them"),
                .toggle(
                    "redact-keys", "also omit the logs, in which releases before 0.6 quote keys"),
                KnownTopology.flag, .toggle("no-ssh", "omit the journals and facts of the hosts"),
            ] + DeploymentFlags.ssh,
            examples: [
                "debug bundle --dir /tmp/rk", "debug bundle --dir /tmp/rk --to case-17.tar.gz",
            ],
            run: debugBundle),
        Command(
            path: ["debug", "page"], summary: "fetch a page from a daemon's admin HTTP server",
            details: """
                PATH is /debug for the list of pages, or /metrics, /readyz and the like. DAEMON
                is a name, or the address of an admin server. If authentication is required,
                /debug needs the viewer role.
                --header prints an Authorization header for that page, valid for one minute:
                curl -H "$(kvctl debug page node-1 /debug/log --header)" http://HOST:7301/debug/log
                """,
            positionals: [
                Positional(name: "DAEMON", kind: .daemon), Positional(name: "PATH"),
            ],
            flags: [
                .toggle("header", "print an Authorization header for curl"),
                .toggle("post", "with --header: for a POST, which needs the operator role"),
            ],
            examples: [
                "debug page node-1 /debug --dir /tmp/rk",
                "debug page node-1 /debug/log --header --post --dir /tmp/rk",
            ],
            run: debugPage),
    ]

    private static func debugPage(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let (name, path) = (invocation.positionals[0], invocation.positionals[1])
        guard path.hasPrefix("/") else { throw invocation.usage("PATH must begin with /") }
        let cluster = try Cluster(invocation)
        let identity = cluster.controllers.identity
        if invocation.has("header") {
            guard let identity else {
                throw Failure(
                    .refused,
                    "no client certificate is in use for this cluster: no header is needed to "
                        + "authenticate HTTP requests")
            }
            let page = String(path.prefix { $0 != "?" })
            let header = identity.authorization(for: invocation.has("post") ? "POST" : "GET", page)
            Terminal.data("Authorization: \(header)")
            return .ok
        }
        var address = name
        if !name.contains(":") {
            let status =
                invocation.string("dir") == nil ? try cluster.call(API.Status()).body : nil
            let daemons = DebugBundle.daemons(status, directory: invocation.string("dir"))
            guard let daemon = daemons.first(where: { $0.name == name }) else {
                throw Failure(.refused, "no daemon is called '\(name)'")
            }
            address = daemon.admin
        }
        let page = try failing(
            AdminPage.get(path, from: address, identity: identity, deadline: cluster.deadline))
        Terminal.data(page.body, end: page.body.hasSuffix("\n") ? "" : "\n")
        return page.status == 200 ? .ok : .failure
    }

    private static func collect(_ invocation: Invocation) throws(Failure) -> DebugBundle {
        let file = invocation.has("no-ssh") ? nil : try KnownTopology.find(invocation)
        _ = try invocation.requestTimeout()
        // A wrong flag is reported even if this run has no use for it.
        if file == nil { _ = try SSHOptions(invocation) }
        var bundle = DebugBundle()
        do throws(Failure) {
            bundle.addDaemons(of: try Cluster(invocation), playground: invocation.string("dir")) {
                ProgressLine.show($0)
            }
        } catch {
            // SSH needs neither a context nor a valid login.
            guard file != nil else { throw error }
            bundle.addGap("cluster", reason: error.message)
        }
        ProgressLine.clear()
        if let file {
            Terminal.say("reading the journals of the hosts in \(file.path)")
            let fleet = try Fleet(invocation, file.topology.sshTargets)
            defer { fleet.close() }
            for item in HostDiagnostics().collect(file.topology, fleet) {
                switch item.content {
                case .success(let text): bundle.add(item.name, text)
                case .failure(let error): bundle.addGap(item.name, reason: error.message)
                }
            }
        } else if !invocation.has("no-ssh"), !invocation.has("dir"), !bundle.files.isEmpty {
            Terminal.say("note: pass --topology FILE to include the hosts' journals")
        }
        return bundle
    }

    private static func debugBundle(_ invocation: Invocation) throws(Failure) -> ExitCode {
        try invocation.require(
            !invocation.has("with-keys") || !invocation.has("redact-keys"),
            "--with-keys and --redact-keys exclude each other")
        let time = Date().formatted(.iso8601)
        let name = "rangekeeper-debug-" + time.filter { $0 != "-" && $0 != ":" }
        let path = invocation.string("to") ?? "\(name).tar.gz"
        guard access(path, F_OK) != 0 else {
            throw Failure(.refused, "\(path) exists; choose another name with --to")
        }
        let folder = path.lastIndex(of: "/").map { String(path[...$0]) } ?? "."
        guard access(folder, W_OK) == 0 else {
            throw .system("cannot write to \(folder)", .refused)
        }
        var bundle = try collect(invocation)
        guard !bundle.files.isEmpty else {
            ProgressLine.clear()
            throw Failure(
                .unreachable,
                "no daemon responded: \(bundle.gaps.first?.reason ?? "no daemon is known")")
        }
        if !invocation.has("with-keys") {
            bundle.redactKeys(keepsLogs: !invocation.has("redact-keys"))
        }
        ProgressLine.show("packing \(Quantity.of(bundle.files.count, "file"))")
        let summary = bundle.summary(madeAt: time, by: "kvctl \(BuildInfo.text)")
        bundle.add("summary.json", summary.encoded(pretty: true) + "\n")
        try bundle.pack(into: path, name: name)
        ProgressLine.clear()
        return invocation.output.print(["archive": .string(path), "summary": summary]) { _ in
            for gap in bundle.gaps { Terminal.say("missing: \(gap.name): \(gap.reason)") }
            return ["\(path): \(Quantity.of(bundle.files.count, "file"))"]
        }
    }
}
