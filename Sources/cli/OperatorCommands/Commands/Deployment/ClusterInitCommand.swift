import AdminAPI
import DeployCore
import Deployment
import Glibc
import KVBase
import Quantities
import TopologyFile

/// Declares `cluster init`, which writes a topology file: either a template or a description of a running cluster.
enum ClusterInitCommand {
    static let command = Command(
        path: ["cluster", "init"],
        summary: "write a topology file: a template, or that of a running cluster",
        details: """
            With --from, it reads a cluster that was installed by hand, so that `kvctl cluster apply` can
            take it over without restarts. Name a controller's host; the other hosts are contacted at
            their addresses, as the same user, unless they have a --from too.
            FILE defaults to cluster.yaml and is never overwritten; - is standard output.
            """,
        positionals: [DeploymentFlags.file],
        flags: [
            .option(
                "from", "[USER@]HOST", "the SSH destination of a host of the cluster; repeatable")
        ]
            + DeploymentFlags.ssh,
        examples: ["cluster init", "cluster init shop.yaml --from root@10.0.1.1"],
        run: { (invocation) throws(Failure) in try ClusterInit(invocation: invocation).run() })
}

private struct ClusterInit {
    let invocation: Invocation

    private var path: String { invocation.topologyPath }

    func run() throws(Failure) -> ExitCode {
        try invocation.reject(
            ["dir", "controllers"], "does not apply: name a controller's host with --from")
        guard path == "-" || access(path, F_OK) != 0 else {
            throw Failure(.refused, "\(path) exists; remove it, or name another file")
        }
        let adoption = invocation.has("from") ? try survey() : nil
        let text = adoption.map(TopologyText.text) ?? TopologyText.template
        var warnings = adoption?.warnings ?? []
        // Daemons accept some names and paths that a topology file does not.
        do { _ = try TopologyFile.parse(text, path: path) } catch {
            warnings.append(error.description)
        }
        if path != "-" { try create(text) }
        for warning in warnings { Terminal.say("warning: \(warning)") }
        let document = JSONValue.object([
            "file": .string(path), "text": .string(text),
            "warnings": .texts(warnings),
        ])
        return invocation.output.print(document) { _ in
            guard path != "-" else {
                return text.dropLast().split(separator: "\n", omittingEmptySubsequences: false).map(
                    String.init)
            }
            let step =
                adoption.map { "review its \(Quantity.of($0.topology.hosts.count, "host"))" }
                ?? "enter your hosts"
            return ["wrote \(path); \(step), then run: \(Shell.kvctl("cluster apply", path))"]
        }
    }

    private func survey() throws(Failure) -> Adoption {
        let destinations = Set(invocation.strings("from")).sorted()
        try invocation.require(
            destinations.allSatisfy(TopologyFile.isSSHDestination),
            "each --from takes one HOST, USER@HOST or ssh://USER@HOST:PORT")
        let fleet = try Fleet(invocation, destinations.map { SSHTarget(name: $0, destination: $0) })
        defer { fleet.close() }
        return try deploying(ClusterSurvey(fleet).run(from: destinations))
    }

    private func create(_ text: String) throws(Failure) {
        guard let file = fopen(path, "wxe") else { throw Failure.system("cannot write \(path)") }
        let isWritten = fputs(text, file) >= 0
        guard fclose(file) == 0, isWritten else {
            defer { unlink(path) }
            throw Failure.system("cannot write \(path)")
        }
    }
}
