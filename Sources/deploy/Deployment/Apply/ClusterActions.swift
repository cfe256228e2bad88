// Performs the steps of a plan that involve the cluster or several hosts.

import AdminAPI
import Cryptography
import DeployCore
import KVBase

struct ClusterActions {
    private static let joinTime = Nanoseconds.seconds(120)
    private static let rootSecretBytes = 32

    private let topology: Topology
    private let fleet: Fleet
    private let calls: ClusterCalls
    private let membership: Membership
    private let options: ApplyOptions
    private let adminPassword: Bytes?
    private var clusterID: String?
    private(set) var backups: BackupActions

    init(
        _ survey: ApplySurvey, _ fleet: Fleet, _ request: ClusterApply.Request,
        _ backups: BackupActions, adminPassword: Bytes?
    ) {
        (topology, calls) = (survey.topology, survey.calls)
        (self.fleet, options, self.adminPassword) = (fleet, request.options, adminPassword)
        self.backups = backups
        membership = Membership(survey.calls, fleet.progress)
    }

    mutating func run(_ action: ClusterAction) throws(DeployError) {
        switch action {
        case .record(var inventory, let hosts):
            inventory.clusterID = inventory.clusterID ?? clusterID
            let text = inventory.stored
            try fleet.all(hosts) { (session) throws(DeployError) in
                try session.setState(Inventory.stateKey, text)
            }
        case .generateRootSecret(let host):
            let secret = HexText.encode(SecureRandom.bytes(Self.rootSecretBytes)) + "\n"
            try fleet.session(host).writeSecret(ApplyPlanner.rootSecretPath, Bytes(secret.utf8))
        case .copySecret(let path, let source, let host):
            guard let secret = try fleet.session(source).readFile(path) else {
                throw DeployError(.failed, host: source, "\(path) has disappeared")
            }
            try fleet.session(host).writeSecret(path, secret)
        case .awaitControllers: clusterID = try awaitConnection(of: [])
        case .awaitDaemons(let daemons): _ = try awaitConnection(of: daemons)
        case .issueToken(let daemon, let host):
            let reply = try membership.call(
                "join-token create", flags: ["--role", daemon.role.rawValue, "--name", daemon.name])
            try fleet.session(host).writeSecret(
                daemon.joinTokenPath, Bytes((reply["token"].text + "\n").utf8))
        case .rollingRestart: try restartMarked()
        case .addController(let name, let address): try membership.addController(name, at: address)
        case .decommission(let names): try membership.decommission(names)
        case .recommission(let name): try membership.recommission(name)
        case .remove(let role, let name): try membership.remove(role, name)
        case .revoke(let role, let name): try membership.revoke(role, name)
        case .setSpare(let name, let isSpare): try membership.changeSpare(name, to: isSpare)
        case .set(let changes): try set(changes)
        case .createAdmin(let name, let unlessRestored):
            try createAdmin(name, unlessRestored: unlessRestored)
        case .probeBackup: try backups.probe()
        case .checkRestoreSource: try backups.checkSource()
        case .installRootSecret(let hosts): try backups.recovery().installRootSecret(on: hosts)
        case .restoreAuthority: try backups.recovery().restoreAuthority()
        case .restore: try backups.restore()
        case .writeAuthority(let path, let host):
            try fleet.session(host).writeFile(path, Bytes(calls.authority().utf8))
        case .backUp: try backups.backUp()
        }
    }

    /// Waits until the daemons are connected to the active controller, and returns the cluster's ID.
    private func awaitConnection(of daemons: [Topology.Daemon]) throws(DeployError) -> String? {
        var id: String?
        var absent = topology.daemons(.controller).map(\.daemon)
        do throws(DeployError) {
            try fleet.progress.wait(atMost: Self.joinTime) { () throws(DeployError) in
                do throws(DeployError) {
                    let cluster = try calls.members()
                    (id, absent) = (cluster.id, daemons.filter { !cluster.isConnected($0) })
                } catch {
                    // Until it has a certificate, a new controller's host cannot authenticate.
                    let mayPass = [.unauthenticated, .refused].contains(error.kind)
                    guard mayPass || !error.isPermanent else { throw error }
                    try requireRunning(absent)
                    return error.message
                }
                try requireRunning(absent)
                return absent.isEmpty
                    ? nil : "not connected: " + absent.map(\.name).joined(separator: ", ")
            }
        } catch {
            throw DeployError(
                error.kind, host: error.host,
                ([error.message] + absent.compactMap(status)).joined(separator: "\n"))
        }
        return id
    }

    /// Throws if systemd has given up on one of the daemons, as it does after invalid settings or a failed disk.
    private func requireRunning(_ daemons: [Topology.Daemon]) throws(DeployError) {
        for host in topology.hosts {
            let units = host.daemons.filter(daemons.contains).map(\.unit)
            guard !units.isEmpty, let facts = try? fleet.session(host.name).units(units),
                let unit = units.first(where: { facts[$0]?.activeState == "failed" })
            else { continue }
            throw DeployError(
                .failed, host: host.name, "\(unit) has failed; see journalctl -u \(unit)")
        }
    }

    /// Returns the daemon's systemd state and status text, in which it reports why it cannot join, or nil if they
    /// cannot be read.
    private func status(of daemon: Topology.Daemon) -> String? {
        guard let host = topology.hosts.first(where: { $0.daemons.contains(daemon) }),
            let text = try? fleet.session(host.name).require(
                "read the status",
                "systemctl show --value -p ActiveState,StatusText -- \(daemon.unit)")
        else { return nil }
        return "\(host.name): \(daemon.unit): "
            + text.split(separator: "\n").joined(separator: "; ")
    }

    private func restartMarked() throws(DeployError) {
        let executor = RolloutExecutor(topology, fleet, calls)
        var request = RolloutRequest(.marked)
        request.allowsDowntime = options.allowsDowntime
        let hosts = try executor.inspectHosts()
        if let stop = executor.run(try executor.plan(request, hosts: hosts), hosts: hosts) {
            throw stop.error
        }
    }

    /// Changes runtime settings. One setting can limit the values of another, so a refused change is tried again after
    /// all the others.
    private func set(_ changes: [SettingChange]) throws(DeployError) {
        var refused: [[String]] = []
        for words in changes.map({ [$0.name, $0.new ?? "default"] }) {
            if try calls.reply("config set", words).status != 0 { refused.append(words) }
        }
        for words in refused { try membership.call("config set", words) }
    }

    private func createAdmin(_ name: String, unlessRestored: Bool) throws(DeployError) {
        func exists() throws(DeployError) -> Bool {
            try membership.call("user list")["users"].elements.contains { $0["name"].text == name }
        }
        if unlessRestored, try exists() { return }
        // An attempt whose outcome is unknown may have succeeded.
        try membership.call(
            "user add", [name],
            flags: ["--role", "admin", "--allow", "*=all", "--password-file", "-"],
            input: adminPassword ?? []
        ) { (_) throws(DeployError) in try exists() }
    }
}
