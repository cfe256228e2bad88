import AdminAPI
import DeployCore
import Deployment
import Glibc
import KVBase
import OperatorClient
import SecurityCore

/// Declares `cluster apply`, which `ApplyCommand` carries out.
enum ClusterApplyCommand {
    static let command = Command(
        path: ["cluster", "apply"],
        summary: "create or change a cluster over SSH to match a topology file",
        details: """
            Shows a plan and asks for confirmation; without a terminal, --yes is required. A new cluster
            gets mTLS and an admin user, and you are logged in. Added hosts join, removed hosts are
            decommissioned, and changed settings cause a reload or a rolling restart. Data directories
            are never deleted. If it is interrupted, run it again. FILE defaults to cluster.yaml.
            A file that removes hosts, roles, the backup or monitoring is refused without --remove.
            """,
        positionals: [DeploymentFlags.file],
        flags: [
            DeploymentFlags.dryRun, .yes, PasswordInput.flag,
            .toggle("overwrite", "replace files that were edited on the hosts"),
            .option(
                "remove", "WHAT,...",
                "allow these removals: hosts, backup, monitoring; default: none"),
            .option(
                "rejoin", "HOST",
                "rebuild a host that has lost its data or was removed; may be repeated"),
            .toggle("allow-downtime", "restart daemons even if the cluster cannot spare them"),
            .toggle("skip-checks", "continue although kvctl cluster check would fail"),
        ] + RestoreFlags.all + DeploymentFlags.ssh,
        examples: [
            "cluster apply", "cluster apply shop.yaml --dry-run",
            "cluster apply --yes --password-file admin-password",
            "cluster apply --remove hosts,backup",
            "cluster apply --restore-from /mnt/backups/shop --root-secret root.secret",
        ],
        run: { (invocation) throws(Failure) in try ApplyCommand(invocation).run() })
}

private final class ApplyCommand {
    private let invocation: Invocation
    private let topology: Topology
    private let admin: String
    private let request: ClusterApply.Request
    private var password: Bytes?
    private var report: ApplyReport
    private var isRestoreComplete = true

    init(_ invocation: Invocation) throws(Failure) {
        let topology = try Topology(invocation)
        let login = getpwuid(getuid()).map { String(cString: $0.pointee.pw_name) } ?? ""
        var options = ApplyOptions(
            admin: topology.admin ?? (Identity.isValidName(login) ? login : "admin"))
        options.overwritesEdits = invocation.has("overwrite")
        options.allowsDowntime = invocation.has("allow-downtime")
        options.removable = try invocation.removable()
        options.rejoining = invocation.strings("rejoin")
        if let unknown = options.rejoining.first(where: { topology.host(named: $0) == nil }) {
            throw invocation.usage(
                "--rejoin: there is no host \(unknown) in \(invocation.topologyPath)")
        }
        options.skipsChecks = invocation.has("skip-checks")
        let restore = try RestoreFlags.inputs(invocation, topology)
        options.restore = restore.map(RestoreFlags.request)
        (self.invocation, self.topology, admin) = (invocation, topology, options.admin)
        request = try deploying(
            .init(topology, options, reader: BackupInspection(), restore: restore))
        report = ApplyReport(invocation, topology)
        if let name = invocation.string("context"), let saved = try Contexts.read().contexts[name],
            !topology.controllerAddresses.contains(where: {
                saved.controllers.contains($0.description)
            })
        {
            throw Failure(
                .refused,
                "the context \(name) is for other controllers than \(invocation.topologyPath)")
        }
        if invocation.has("password-file") {
            password = try PasswordInput.read(invocation, of: admin, isNew: false)
        }
    }

    func run() throws(Failure) -> ExitCode {
        let fleet = try Fleet(invocation, topology.sshTargets)
        defer { fleet.close() }
        try deploying(
            fleet.lock(command: "apply", controllers: topology.controllerHosts.map(\.name)))
        defer { report.printDocument() }
        var apply = try planAndRun(fleet)
        var code = ExitCode.ok
        if !invocation.has("dry-run") {
            if apply.plan.isPartial { apply = try planAndRun(fleet) }
            guard !apply.plan.isPartial else {
                throw Failure(
                    .unhealthy, "the controllers answer only intermittently; run the command again")
            }
            let cluster = try deploying(apply.settle())
            report.finish(apply.plan, cluster, context: logIn(apply))
            if ClusterVerdict(rawValue: cluster.verdict) == .unavailable { code = .unhealthy }
            if !isRestoreComplete {
                Terminal.say(
                    "kvctl: the restore is incomplete; its report above says what is missing")
                code = .unhealthy
            }
        }
        guard apply.plan.unreachable.isEmpty else {
            throw Failure(
                .unreachable,
                "skipped \(apply.plan.unreachable.joined(separator: ", ")); run the command again when "
                    + "all hosts are reachable, or remove lost hosts from the file and pass --remove hosts"
            )
        }
        return code
    }

    private func planAndRun(_ fleet: Fleet) throws(Failure) -> ClusterApply {
        var apply = try deploying(ClusterApply(request, fleet))
        let plan = apply.plan
        for (_, failure) in fleet.failures.sorted(by: { $0.key < $1.key }) {
            Terminal.say(failure.description)
        }
        report.show(plan)
        guard plan.refusals.isEmpty else {
            let isUnreachable = plan.refusals.allSatisfy { $0.code == .unreachable }
            throw Failure(isUnreachable ? .unreachable : .refused, "the file was not applied")
        }
        if !invocation.has("skip-checks"), let checks = try deploying(apply.check()) {
            report.show(checks)
            guard checks.blockers.isEmpty else {
                throw Failure(
                    .refused, "the hosts are not ready; fix the failures, or pass --skip-checks")
            }
        }
        guard !invocation.has("dry-run"), !plan.steps.isEmpty else { return apply }
        var hasPrompted = false
        if !invocation.confirmation.isGiven, plan.changesAnything {
            hasPrompted = true
            let services = plan.removals.filter { $0.host == nil }.map(\.text)
            let removed = (plan.departures + services).joined(separator: ", ")
            try invocation.confirmation.require(
                removed.isEmpty
                    ? "the plan will be applied to \(topology.name)"
                    : "\(removed) will be removed from \(topology.name)",
                word: removed.isEmpty ? "yes" : "remove")
        }
        if password == nil, let name = plan.newAdmin {
            hasPrompted = true
            let user =
                plan.restores
                ? "\(name) (the old one, if the backup has this user)" : "the new user \(name)"
            password = try PasswordInput.read(invocation, of: user, isNew: true)
        }
        // A prompt can stay open for any time, and the lock stops only other deployment commands.
        if hasPrompted {
            apply = try deploying(ClusterApply(request, fleet))
            guard apply.plan.rows == plan.rows else {
                throw Failure(
                    .refused,
                    "the hosts or the cluster have changed since the plan was shown; run the command again"
                )
            }
        }
        report.hasStarted = true
        do throws(DeployError) {
            isRestoreComplete = try apply.run(adminPassword: password)
        } catch {
            throw Failure(
                Failure(error).code,
                "\(error)\nthe plan is incomplete; fix the cause, and run the command again")
        }
        return apply
    }

    /// Saves a context for the cluster and, if needed, logs the operator in. Returns the context's name, or nil if no
    /// login was possible. A failure is only a warning, because behind a jump host the controllers may be out of reach.
    private func logIn(_ apply: ClusterApply) -> String? {
        let addresses = topology.controllerAddresses.map(\.description)
        do throws(Failure) {
            var contexts = try Contexts.read()
            let label =
                invocation.string("context")
                ?? contexts.name(sharingOneOf: addresses, else: topology.name)
            defer { KnownTopology.remember(invocation.topologyPath, inContext: label) }
            let isSecure = apply.cluster?.requiresAuthentication ?? topology.isSecure
            let saved = contexts.contexts[label]
            if saved != nil || !isSecure, saved?.controllers != addresses {
                contexts.contexts[label] = .init(controllers: addresses, identity: saved?.identity)
                if saved == nil { contexts.current = label }
                try contexts.write()
            }
            guard isSecure, saved == nil || password != nil else { return label }
            let fingerprint = try deploying(apply.fingerprint())
            guard let fingerprint, let digest = try? HexText.decode(fingerprint) else { return nil }
            let isKnown = apply.plan.newAdmin != nil || apply.cluster?.users.contains(admin) == true
            report.loginCommand =
                Shell.kvctl("user login", isKnown ? admin : "USER")
                + " --controllers \(addresses.joined(separator: ",")) --fingerprint \(fingerprint)"
            guard isKnown, let password else { return nil }
            _ = try Login.run(admin, at: addresses, context: label, invocation) { _ in
                (.fingerprint(digest), password)
            }
            report.loginCommand = nil
            Terminal.say("logged in as \(admin), context \(label)")
            return label
        } catch {
            Terminal.say("warning: cannot log in: \(error.message)")
            return nil
        }
    }
}

extension Invocation {
    /// Returns the kinds of removal that `--remove` allows. An empty value is an error, so that an unset shell
    /// variable is noticed.
    fileprivate func removable() throws(Failure) -> Set<Removal.Kind> {
        let words = strings("remove").flatMap {
            $0.split(separator: ",", omittingEmptySubsequences: false)
        }
        let kinds = words.compactMap { Removal.Kind(rawValue: String($0)) }
        try require(
            kinds.count == words.count || words == ["none"],
            "--remove takes a list of hosts, backup and monitoring, or none")
        return Set(kinds)
    }
}

extension Contexts {
    /// Returns the name of a saved context whose controllers include one of `addresses`. If there is none, returns a
    /// name for a new context: `preferred`, or the first address if that name is taken.
    fileprivate func name(sharingOneOf addresses: [String], else preferred: String) -> String {
        let known = contexts.filter { $0.value.controllers.contains(where: addresses.contains) }
            .keys.sorted()
        return known.first { $0 == preferred } ?? known.first { $0 == current } ?? known.first
            ?? (contexts[preferred] == nil ? preferred : addresses[0])
    }
}
