// `kvctl cluster upgrade`, `restart`, `reboot` and `rollback`.

import DeployCore
import Deployment
import KVBase

/// Declares the rolling upgrade, restart, reboot and rollback, which `RolloutCommand` carries out.
enum RolloutCommands {
    static let commands: [Command] = [
        Command(
            path: ["cluster", "upgrade"],
            summary: "upgrade a cluster over SSH, one failure domain at a time",
            details: """
                Installs the packages that FILE (default: cluster.yaml) names. Leaders are moved before each
                restart, and the next one waits for catch-up. If health, errors or p99 get worse after the
                first host, it stops and offers the rollback. Run it again to continue after an interruption.
                A cluster that release 0.5 has not finalized needs --offline, which cannot be rolled back.
                """,
            positionals: [DeploymentFlags.file],
            flags: packageFlags + [
                .toggle("offline", "stop the whole cluster, install, and start it again")
            ] + watchFlags + rolloutFlags,
            examples: [
                "cluster upgrade", "cluster upgrade shop.yaml --packages ./new --watch 5m --yes",
                "cluster upgrade --offline --dry-run",
            ],
            run: { (invocation) throws(Failure) in try RolloutCommand(.upgrade, invocation).run() }),
        Command(
            path: ["cluster", "restart"],
            summary: "restart daemons over SSH, one failure domain at a time",
            details: """
                Takes the same precautions as cluster upgrade, and starts stopped daemons first. After an
                interruption, the same command skips the daemons that are done. FILE defaults to cluster.yaml.
                """,
            positionals: [DeploymentFlags.file],
            flags: [
                DeploymentFlags.hosts,
                .option("role", "ROLE,...", "only these of controller, node and router"),
            ] + watchFlags + rolloutFlags,
            examples: ["cluster restart", "cluster restart --role node --host db1,db2 --watch 0"],
            run: { (invocation) throws(Failure) in try RolloutCommand(.restart, invocation).run() }),
        Command(
            path: ["cluster", "reboot"],
            summary: "reboot hosts over SSH, one failure domain at a time",
            details: """
                Takes the same precautions as cluster restart, so no replica is copied. After an interruption,
                the same command skips the hosts that have rebooted. FILE defaults to cluster.yaml.
                """,
            positionals: [DeploymentFlags.file],
            flags: [DeploymentFlags.hosts] + watchFlags + rolloutFlags,
            examples: ["cluster reboot", "cluster reboot --host db1,db2 --timeout 30m --yes"],
            run: { (invocation) throws(Failure) in try RolloutCommand(.reboot, invocation).run() }),
        Command(
            path: ["cluster", "rollback"],
            summary: "return to the packages before the last cluster upgrade",
            details: """
                Uses the packages that the hosts have kept. It also works on a partly upgraded or unhealthy
                cluster, but not once the upgrade is finalized. FILE defaults to cluster.yaml.
                """,
            positionals: [DeploymentFlags.file], flags: packageFlags + rolloutFlags,
            examples: ["cluster rollback", "cluster rollback shop.yaml --packages ./old --yes"],
            run: { (invocation) throws(Failure) in try RolloutCommand(.rollback, invocation).run() }
        ),
    ]

    private static let packageFlags: [Flag] = [
        .option("packages", "DIR", "install the .deb files in DIR instead"),
        .option("to", "VERSION", "install this version from the hosts' apt sources instead"),
    ]

    private static let watchFlags: [Flag] = [
        .option(
            "watch", "TIME",
            "length of the baseline and of each comparison; 0 skips them; default: 30s"),
        .option("max-p99", "TIME", "stop above this p99; default: four times the baseline"),
    ]

    private static let rolloutFlags: [Flag] =
        [
            .option(
                "timeout", "TIME", "limit of each wait, such as a node's catch-up; default: 10m"),
            .toggle("allow-downtime", "also restart daemons that the cluster cannot spare"),
            DeploymentFlags.dryRun, .yes,
        ] + DeploymentFlags.ssh
}

struct RolloutCommand {
    enum Verb: String { case upgrade, restart, reboot, rollback }

    private var verb: Verb
    private let invocation: Invocation
    private let topology: Topology
    private var request: RolloutRequest
    private var source: Topology.PackageSource?
    /// The names of the hosts that must be reachable over SSH, or the command fails before it changes anything.
    private let required: [String]

    init(_ verb: Verb, _ invocation: Invocation) throws(Failure) {
        try invocation.require(
            !invocation.has("packages") || !invocation.has("to"),
            "--packages and --to exclude each other")
        try invocation.reject(["context"], DeploymentFlags.fileSelectsCluster)
        if invocation.has("offline") {
            try invocation.reject(
                ["watch", "max-p99", "allow-downtime"], "does not apply to --offline")
        }
        (self.verb, self.invocation) = (verb, invocation)
        topology = try Topology(invocation)
        source =
            invocation.string("packages").map { .directory($0) }
            ?? invocation.string("to").map { .version($0) }
        let hosts = try invocation.names("host", among: topology.hosts.map(\.name))
        let roles = try invocation.names("role", among: DaemonRole.allCases.map(\.rawValue))
            .compactMap(DaemonRole.init)
        let selected = topology.rolloutTargets(hosts: hosts, roles: roles)
        guard !selected.isEmpty || verb == .reboot else {
            throw invocation.usage("these hosts have no such role")
        }
        required =
            switch verb {
            case .upgrade, .reboot: hosts.isEmpty ? topology.hosts.map(\.name) : hosts
            case .restart: selected.map(\.host)
            case .rollback: []
            }
        request = RolloutRequest(
            verb == .reboot ? .reboot(hosts: hosts) : .restart(hosts: hosts, roles: roles))
        request.watch = try invocation.time("watch") ?? (verb == .rollback ? .zero : .seconds(30))
        request.p99Max = try invocation.time("max-p99")
        request.timeout = try invocation.waitLimit() ?? request.timeout
        request.allowsDowntime = invocation.has("allow-downtime")
    }

    func run() throws(Failure) -> ExitCode {
        let fleet = try Fleet(invocation, topology.sshTargets)
        defer { fleet.close() }
        for host in required { _ = try deploying(fleet.session(host)) }
        let controllers = topology.controllerHosts.map(\.name)
        if !invocation.has("dry-run") {
            try deploying(fleet.lock(command: verb.rawValue, controllers: controllers))
        }
        if verb == .rollback { reportUnreachableHosts(of: fleet, controllers: controllers) }
        if invocation.has("offline") {
            return try OfflineUpgradeCommand(
                invocation: invocation, topology: topology, fleet: fleet
            )
            .run(source ?? topology.packages, limits: request)
        }
        return try run(on: fleet, isConfirmed: invocation.has("yes"))
    }

    /// Prints why hosts are unreachable, since a rollback skips them instead of failing. A dry run takes no lock, so it
    /// only warns if too few controller hosts are reachable for one.
    private func reportUnreachableHosts(of fleet: Fleet, controllers: [String]) {
        for (_, failure) in fleet.failures.sorted(by: { $0.key < $1.key }) {
            Terminal.say(failure.description)
        }
        guard invocation.has("dry-run") else { return }
        do throws(DeployError) {
            try LockQuorum.require(
                controllers: controllers, locked: fleet.reachable, failures: [:],
                commands: topology.commands)
        } catch {
            invocation.warn("without --dry-run, the rollback would fail: \(error.message)")
        }
    }

    private func run(on fleet: Fleet, isConfirmed: Bool) throws(Failure) -> ExitCode {
        let calls = ClusterCalls(topology, fleet)
        let executor = RolloutExecutor(topology, fleet, calls)
        let hosts = try deploying(executor.inspectHosts())
        if let lost = required.compactMap({ fleet.failures[$0] }).first { throw Failure(lost) }
        try deploying(Inventory.requireOneCluster(topology, hosts))
        if let warning = Inventory.omissions(from: topology, hosts) { invocation.warn(warning) }
        if verb == .reboot { try requireAnotherMachine(hosts) }
        let change = try deploying(packageChange(hosts, calls))
        if verb == .upgrade {
            try deploying(
                VersionChange.checkRollingUpgrade(
                    hosts: hosts, format: try? calls.format(), commands: topology.commands))
        }
        var request = request
        request.goal = change?.goal ?? request.goal
        let plan = try deploying(executor.plan(request, hosts: hosts))
        if verb == .upgrade, !plan.installs.isEmpty, (try? calls.requiresAuthentication()) == false
        {
            try deploying(topology.requireOpenDaemons(among: hosts))
        }
        let report = RolloutReport(
            verb: verb, invocation: invocation, topology: topology, plan: plan, hosts: hosts)
        if invocation.has("dry-run") {
            report.printPlan()
            return .ok
        }
        if !plan.stages.isEmpty {
            report.announce()
            try Confirmation(isGiven: isConfirmed).require(
                verb == .reboot
                    ? "hosts of \(topology.name) will reboot"
                    : "daemons of \(topology.name) will restart", word: verb.rawValue)
        }
        try deploying(change?.prepare(plan, topology, fleet, calls))
        if let stop = executor.run(plan, hosts: hosts) {
            report.print(stop)
            if verb == .upgrade, !isConfirmed, !invocation.wantsJSON {
                try offerRollback(on: fleet)
            }
            return Failure(stop.error).code
        }
        if verb == .rollback, let skipped = topology.hosts.first(where: { hosts[$0.name] == nil }) {
            report.print(
                RolloutStop(
                    cause: .operation,
                    error: fleet.failures[skipped.name] ?? DeployError(.unreachable, skipped.name)))
            return .unreachable
        }
        if change != nil {
            try deploying(PackageChange.releaseHold(executor.inspectHosts(), fleet, calls))
        }
        report.printCompletion(
            format: verb == .upgrade ? try? calls.call("upgrade status")["summary"].string : nil)
        return .ok
    }

    /// Throws if one of the hosts to reboot is the machine on which kvctl runs. Rebooting it would end kvctl and leave
    /// the host's node in maintenance.
    private func requireAnotherMachine(_ hosts: [String: HostFacts]) throws(Failure) {
        guard let own = SystemFacts.localBootID,
            let host = required.first(where: { hosts[$0]?.system.bootID == own })
        else { return }
        throw Failure(
            .refused,
            "kvctl runs on \(host); reboot that host from another machine, and name the others with --host"
        )
    }

    private func packageChange(_ hosts: [String: HostFacts], _ calls: ClusterCalls)
        throws(DeployError) -> PackageChange?
    {
        switch verb {
        case .restart, .reboot: nil
        case .upgrade:
            try PackageChange(
                upgradeTo: source ?? topology.packages, hosts: hosts, commands: topology.commands)
        case .rollback:
            try PackageChange(
                rollbackTo: source, hosts: hosts, calls: calls,
                allowsDowntime: request.allowsDowntime, commands: topology.commands)
        }
    }

    private func offerRollback(on fleet: Fleet) throws(Failure) {
        guard Terminal.inputIsTTY, Terminal.confirms("roll back now?", word: "rollback") else {
            return
        }
        var rollback = self
        (rollback.verb, rollback.source, rollback.request.watch) = (.rollback, nil, .zero)
        _ = try rollback.run(on: fleet, isConfirmed: true)
    }
}

extension Invocation {
    /// Returns the comma-separated names in all values of `flag`. Unless `known` is nil, each name must be in it. An
    /// empty name is a usage error, so that an unset shell variable does not select everything.
    func names(_ flag: String, among known: [String]?) throws(Failure) -> [String] {
        let names = strings(flag).flatMap {
            $0.split(separator: ",", omittingEmptySubsequences: false)
        }.map(String.init)
        guard let known else {
            try require(!names.contains(""), "--\(flag) needs a name")
            return names
        }
        guard let unknown = names.first(where: { !known.contains($0) }) else { return names }
        throw usage("--\(flag) must be one of \(known.joined(separator: ", ")), not '\(unknown)'")
    }

    /// Returns the value of `--timeout`, which limits each wait of a deployment command, or nil if it was not given.
    /// Throws unless it is from 15 s to one day.
    func waitLimit() throws(Failure) -> Nanoseconds? {
        guard let limit = try time("timeout") else { return nil }
        try require(limit >= .seconds(15), "--timeout must be at least 15s")
        return limit
    }

    /// The SSH flags of this invocation with their values, for repeating in a command that a message suggests.
    var sshFlags: [String] {
        DeploymentFlags.ssh.flatMap { flag in
            string(flag.name).map { ["--" + flag.name, $0] } ?? []
        }
    }

    fileprivate func time(_ flag: String) throws(Failure) -> Nanoseconds? {
        guard let time = try duration(flag, allowsZero: true) else { return nil }
        guard time <= .seconds(86_400) else { throw usage("--\(flag) must be at most 1d") }
        return time
    }
}
