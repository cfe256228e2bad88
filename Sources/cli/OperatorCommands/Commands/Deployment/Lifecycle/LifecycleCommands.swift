// `kvctl cluster stop`, `start` and `destroy`.

import AdminAPI
import DeployCore
import Deployment
import KVBase

/// Declares the commands that `LifecycleCommand` carries out.
enum LifecycleCommands {
    static let commands: [Command] = [
        Command(
            path: ["cluster", "stop"], summary: "stop a cluster or some of its hosts over SSH",
            details: """
                Without --host, routers stop first and the backup catches up. With it, the hosts' nodes enter
                maintenance, and the others keep serving. The services stay stopped, also across a reboot,
                until cluster start. FILE defaults to cluster.yaml.
                """,
            positionals: [DeploymentFlags.file],
            flags: [
                DeploymentFlags.hosts,
                .option(
                    "for", "TIME", "with --host, how long repair waits for the nodes; default: 1h"),
                .toggle(
                    "allow-downtime", "with --host, also stop hosts that the cluster cannot spare"),
            ] + sharedFlags,
            examples: ["cluster stop", "cluster stop shop.yaml --host db4 --for 8h --yes"],
            run: { (invocation) throws(Failure) in try LifecycleCommand(.stop, invocation).run() }),
        Command(
            path: ["cluster", "start"], summary: "start what cluster stop has stopped",
            details: """
                Pauses repair while the nodes come up, and waits until the cluster is healthy.
                FILE defaults to cluster.yaml.
                """,
            positionals: [DeploymentFlags.file], flags: [DeploymentFlags.hosts] + sharedFlags,
            examples: ["cluster start", "cluster start shop.yaml --host db4 --yes"],
            run: { (invocation) throws(Failure) in try LifecycleCommand(.start, invocation).run() }),
        Command(
            path: ["cluster", "destroy"],
            summary: "remove a cluster from its hosts, or clean former hosts",
            details: """
                Stops the services and removes their units. Data, backups and packages stay unless a flag says
                otherwise. It asks for the cluster's name, which --yes does not replace. FILE defaults to
                cluster.yaml.
                """,
            positionals: [DeploymentFlags.file],
            flags: [
                .option(
                    "host", "NAME,...",
                    "only clean these former members, by name or SSH destination"),
                .toggle("delete-data", "also delete the data, settings and secrets on the hosts"),
                .toggle(
                    "delete-backups", "also delete this cluster's objects at the backup destination"
                ),
                .option("confirm", "NAME", "the cluster's name, instead of typing it"),
            ] + sharedFlags,
            examples: [
                "cluster destroy --dry-run",
                "cluster destroy shop.yaml --delete-data --confirm shop",
                "cluster destroy --host root@10.0.1.4 --delete-data",
            ],
            run: { (invocation) throws(Failure) in try LifecycleCommand(.destroy, invocation).run()
            }),
    ]

    private static let sharedFlags: [Flag] =
        [
            .option("timeout", "TIME", "limit of each wait; default: 10m"), DeploymentFlags.dryRun,
            .yes,
        ]
        + DeploymentFlags.ssh
}

struct LifecycleCommand {
    enum Verb: String { case stop, start, destroy }

    private let verb: Verb
    private let invocation: Invocation
    private let topology: Topology
    private let hosts: [String]
    private var limits = RolloutRequest(.marked)

    init(_ verb: Verb, _ invocation: Invocation) throws(Failure) {
        try invocation.reject(["context"], DeploymentFlags.fileSelectsCluster)
        (self.verb, self.invocation) = (verb, invocation)
        topology = try Topology(invocation)
        hosts = Set(
            try invocation.names("host", among: verb == .destroy ? nil : topology.hosts.map(\.name))
        ).sorted()
        if hosts.isEmpty {
            try invocation.reject(["for", "allow-downtime"], "needs --host")
        } else {
            try invocation.reject(
                ["delete-backups"], "is for the whole cluster, and excludes --host")
        }
        limits.timeout = try invocation.waitLimit() ?? limits.timeout
        limits.allowsDowntime = invocation.has("allow-downtime")
        let duration = try invocation.duration("for") ?? .seconds(3_600)
        try invocation.require(
            duration >= .seconds(60) && duration <= .seconds(7 * 86_400),
            "--for must be from 1m to 7d")
        limits.maintenanceLimit = duration
        if let name = invocation.string("confirm"), name != topology.name {
            throw Failure(
                .refused,
                "\(invocation.topologyPath) describes the cluster \(topology.name), not '\(name)'")
        }
    }

    func run() throws(Failure) -> ExitCode {
        let fleet = try Fleet(invocation, topology.sshTargets)
        defer { fleet.close() }
        let isDryRun = invocation.has("dry-run")
        if !isDryRun {
            try deploying(
                fleet.lock(
                    command: verb.rawValue, controllers: topology.controllerHosts.map(\.name)))
        }
        var survey = LifecycleSurvey(topology, fleet)
        let plan = try deploying(makePlan(&survey))
        for (_, failure) in survey.failures.sorted(by: { $0.key < $1.key }) {
            Terminal.say(failure.description)
        }
        var report = LifecycleReport(
            verb: verb, invocation: invocation, topology: topology, hosts: hosts, plan: plan)
        if verb != .destroy, let warning = survey.omissions {
            report.add(warnings: [warning], kept: [])
        }
        let bucket = try deploying(
            BackupBucket(plan.deletedBackup, credentials: topology.backup?.credentials))
        if isDryRun || plan.steps.isEmpty {
            report.printPlan()
            return plan.unreachable.isEmpty ? .ok : .unreachable
        }
        report.announce()
        if try confirm() {
            // A prompt can stay open for any time, and the lock stops only other deployment commands.
            survey = LifecycleSurvey(topology, fleet)
            guard try deploying(makePlan(&survey)).steps == plan.steps else {
                throw Failure(
                    .refused,
                    "the hosts or the cluster have changed since the plan was shown; run the command again"
                )
            }
        }
        var deletion: LifecycleExecutor.BucketDeletion?
        if let bucket {
            deletion = { (id) throws(DeployError) in try bucket.deleteObjects(of: id) }
        }
        var executor = LifecycleExecutor(survey, limits, deleteFromBucket: deletion)
        let result = Result { () throws(DeployError) in try executor.run(plan) }
        report.add(warnings: executor.warnings, kept: executor.kept)
        if case .failure(let error) = result {
            report.print(error)
            return Failure(error).code
        }
        report.printCompletion(maintenance: limits.maintenanceTime)
        return plan.unreachable.isEmpty ? .ok : .unreachable
    }

    private func makePlan(_ survey: inout LifecycleSurvey) throws(DeployError) -> LifecyclePlan {
        switch verb {
        case .stop:
            var request = StopPlanner.Request(hosts: hosts)
            request.allowsDowntime = limits.allowsDowntime
            request.renewsMaintenance = invocation.has("for")
            return try survey.planStop(request)
        case .start: return try survey.planStart(hosts: hosts)
        case .destroy:
            var request = DestroyPlanner.Request(hosts: hosts)
            request.deletesData = invocation.has("delete-data")
            request.deletesBackups = invocation.has("delete-backups")
            return try survey.planDestroy(request)
        }
    }

    /// Asks the operator for confirmation unless a flag gave it, and throws if it is not given. Returns true if a
    /// prompt was shown.
    private func confirm() throws(Failure) -> Bool {
        let subject = hosts.isEmpty ? topology.name : hosts.joined(separator: ", ")
        guard verb == .destroy else {
            try invocation.confirmation.require("\(subject) will \(verb)", word: verb.rawValue)
            return !invocation.confirmation.isGiven
        }
        if invocation.has("confirm") { return false }
        guard Terminal.inputIsTTY, !invocation.has("yes") else {
            throw Failure(.refused, "destroy needs the cluster's name: pass it with --confirm NAME")
        }
        let losses = [("delete-data", "data"), ("delete-backups", "backup")].filter {
            invocation.has($0.0)
        }
        let impact =
            "\(subject) will be \(hosts.isEmpty ? "destroyed" : "cleaned")"
            + (losses.isEmpty
                ? "" : ", and its \(losses.map(\.1).joined(separator: " and ")) deleted for good")
        try Confirmation(isGiven: false).require(impact, word: topology.name)
        return true
    }
}
