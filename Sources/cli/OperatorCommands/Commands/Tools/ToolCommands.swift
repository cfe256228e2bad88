import BuildInfo
import OperatorClient
import Threads

/// Prints versions and completion scripts.
enum ToolCommands {
    static let commands: [Command] = [
        Command(
            path: ["version"], summary: "show the version of kvctl and of the daemons",
            flags: [.toggle("all", "also ask every daemon of the cluster for its version")],
            examples: ["version", "version -o json", "version --all --dir /tmp/rk"],
            run: version),
        Command(
            path: ["completion"], summary: "print a shell completion script",
            positionals: [Positional(name: "bash|zsh|fish", kind: .shell)],
            examples: [
                "completion bash > ~/.local/share/bash-completion/completions/kvctl",
                "completion zsh > \"${fpath[1]}/_kvctl\"",
                "completion fish > ~/.config/fish/completions/kvctl.fish",
            ],
            run: { (invocation) throws(Failure) in
                let shell = invocation.positionals[0]
                guard let script = Completion.script(for: shell) else {
                    throw invocation.usage("the shell must be bash, zsh or fish, not '\(shell)'")
                }
                Terminal.data(script)
                return .ok
            }),
    ]

    private static func version(_ invocation: Invocation) throws(Failure) -> ExitCode {
        var json: [String: JSONValue] = [
            "kvctl": .string(BuildInfo.version), "revision": .string(BuildInfo.revision),
        ]
        let daemons = invocation.has("all") ? try daemonVersions(invocation) : []
        if invocation.has("all") {
            json["daemons"] = .array(
                daemons.map {
                    ["name": .string($0.name), "version": .text($0.version)]
                })
        }
        return invocation.output.print(JSONValue.object(json)) { palette in
            let table = palette.table(daemons, ["DAEMON", "VERSION"]) {
                [$0.name, $0.version ?? "no answer"]
            }
            return ["kvctl \(BuildInfo.text)"] + (daemons.isEmpty ? [] : [""] + table)
        }
    }

    /// Asks each daemon for its version, which is nil if the daemon does not respond.
    private static func daemonVersions(
        _ invocation: Invocation
    ) throws(Failure) -> [(name: String, version: String?)] {
        let cluster = try Cluster(invocation)
        let status = try cluster.call(API.Status()).body
        let (timeout, identity) = (cluster.timeout, cluster.controllers.identity)
        return inParallel(Cluster.daemons(in: status), atOnce: 16) { daemon in
            let page = try? AdminPage.get(
                "/", from: daemon.admin, identity: identity,
                deadline: Deadline(seconds: min(timeout, 2)))
            // `kvnode 0.1.0 (revision)`
            guard let page, page.status == 200,
                let line = page.body.split(separator: "\n").first,
                let space = line.firstIndex(of: " ")
            else { return (daemon.name, nil) }
            return (daemon.name, String(line[line.index(after: space)...]))
        }
    }
}
