import AdminAPI
import DeployCore
import Deployment
import Glibc

/// `kvctl cluster status` for the hosts of a topology file. It takes no lock, and needs no controller.
enum HostStatus {
    static let flags =
        [Flag.option("host", "NAME,...", "only these hosts of FILE")] + DeploymentFlags.ssh

    /// Returns whether `cluster status` should report on the hosts over SSH, which is the case if a topology file,
    /// `--host` or an SSH flag was given. A topology file in the working directory is not enough, because scripts rely
    /// on the default output.
    static func isRequested(by invocation: Invocation) -> Bool {
        !invocation.positionals.isEmpty || flags.contains { invocation.has($0.name) }
    }

    /// Returns `failure` with a hint to run `kvctl cluster status FILE` if the controllers were unreachable and a
    /// topology file is readable. Otherwise returns it unchanged.
    static func addingHint(to failure: Failure, _ invocation: Invocation) -> Failure {
        guard failure.code == .unreachable, access(invocation.topologyPath, R_OK) == 0 else {
            return failure
        }
        return Failure(
            failure.code,
            failure.message
                + "\nto ask the hosts over SSH: kvctl cluster status \(invocation.topologyPath)")
    }

    static func run(_ invocation: Invocation) throws(Failure) -> ExitCode {
        try invocation.reject(["context", "nodes"], DeploymentFlags.fileSelectsCluster)
        let topology = try Topology(invocation)
        let names = try invocation.names("host", among: topology.hosts.map(\.name))
        let needed = names + topology.controllerHosts.map(\.name)
        let fleet = try Fleet(
            invocation, topology.sshTargets.filter { names.isEmpty || needed.contains($0.name) })
        defer { fleet.close() }
        let survey = LifecycleSurvey(topology, fleet)
        let overview = survey.overview(hosts: names)
        if let warning = survey.omissions { invocation.warn(warning) }
        let errors = survey.failures.mapValues(\.message)
        invocation.output.print(document(topology.name, overview, errors)) { palette in
            let columns: [TextTable.Column] = ["HOST", "ZONE", "STATE", "VERSION", "SERVICES"]
            let table = palette.table(overview.hosts, columns) { host in
                [
                    host.name, host.zone ?? "-", host.state.rawValue, host.version ?? "-",
                    host.services.isEmpty
                        ? "-" : host.services.map(summary).joined(separator: ", "),
                ]
            }
            let problems = overview.hosts.compactMap { host in
                errors[host.name].map { "\(host.name): \($0)" }
            }
            let heading =
                ["\(topology.name): \(palette.state(overview.verdict))"]
                + overview.findings.map { "  " + $0 }
            return heading + [""] + table + problems + overview.notes.map { "note: \($0)" }
        }
        if overview.hosts.contains(where: { $0.state == .unreachable }) { return .unreachable }
        return overview.isHealthy ? .ok : .unhealthy
    }

    /// Returns the service's name, followed in parentheses by remarks if it is not running, is in maintenance, or does
    /// not start at boot.
    private static func summary(_ service: ClusterOverview.Service) -> String {
        var remarks = service.state == .running ? [] : [service.state.rawValue]
        if service.isInMaintenance { remarks.append("maintenance") }
        if service.state == .running, !service.startsAtBoot { remarks.append("not enabled") }
        return remarks.isEmpty
            ? service.name : "\(service.name) (\(remarks.joined(separator: ", ")))"
    }

    private static func document(
        _ name: String, _ overview: ClusterOverview, _ errors: [String: String]
    ) -> JSONValue {
        let hosts = overview.hosts.map { host in
            let services = host.services.map {
                JSONValue.object([
                    "name": .text($0.name), "unit": .text($0.unit),
                    "state": .text($0.state.rawValue),
                    "maintenance": .bool($0.isInMaintenance), "enabled": .bool($0.startsAtBoot),
                ])
            }
            return JSONValue.object([
                "name": .text(host.name), "zone": .text(host.zone),
                "state": .text(host.state.rawValue),
                "version": .text(host.version), "error": .text(errors[host.name]),
                "services": .array(services),
            ])
        }
        return .object([
            "name": .text(name), "verdict": .text(overview.verdict),
            "findings": .texts(overview.findings),
            "hosts": .array(hosts), "notes": .texts(overview.notes),
        ])
    }
}
