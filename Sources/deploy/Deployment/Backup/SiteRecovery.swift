// The steps of `apply --restore-from` that give a new cluster the CA and the contents of a lost one.

import AdminAPI
import DeployCore
import KVBase

struct SiteRecovery {
    private static let rotationTime = Nanoseconds.seconds(300)
    private static let formationTime = Nanoseconds.seconds(60)
    /// How long to wait for the restore to finish. A restore can be repeated only for this long, so waiting any longer
    /// is of no use.
    private static let restoreTime = Nanoseconds.seconds(7 * 86_400)
    /// The exit code with which `kvctl backup restore` reports that it has restored only a part.
    private static let incomplete = 5

    let topology: Topology
    let fleet: Fleet
    let calls: ClusterCalls
    let inputs: RestoreInputs
    let lost: LostCluster

    /// Installs the lost cluster's CA root secret, if there is one, on the controllers' `hosts`. Throws if a host has a
    /// different secret, which its controller may be using.
    func installRootSecret(on hosts: [String]) throws(DeployError) {
        guard let secret = lost.rootSecret else { return }
        let path = ApplyPlanner.rootSecretPath
        try fleet.all(hosts) { (session) throws(DeployError) in
            guard let installed = try session.readFile(path) else {
                return try session.writeSecret(path, secret)
            }
            guard installed.filter({ $0 > 0x20 }) == secret.filter({ $0 > 0x20 }) else {
                throw DeployError(
                    .refused, host: session.name,
                    "\(path) holds another CA root secret; move it away if no controller has run with "
                        + "it, and otherwise start over after \(topology.restoreReset)")
            }
        }
    }

    /// Rotates the CA as many times as the lost cluster did. A CA's key depends only on the root secret and the CA's
    /// number, so the last rotation yields the CA that clients already trust.
    func restoreAuthority() throws(DeployError) {
        try fleet.progress.wait(atMost: Self.rotationTime) { () throws(DeployError) in
            let authorities = try calls.view("security status", as: SecurityView.self).authorities
            guard authorities.count == 1 else { return "the controllers renew their certificates" }
            guard authorities[0].number < lost.authority else { return nil }
            try calls.call("certs rotate")
            return "CA \(authorities[0].number + 1) of \(lost.authority)"
        }
    }

    /// Runs `kvctl backup restore` on a controller's host, and prints its report. Returns true if the whole backup was
    /// restored, and false if only a part.
    ///
    /// The command runs in the background of the SSH session, so that an interruption ends it and releases the host's
    /// deployment lock. The restores of the tables continue, and the next run waits for them.
    func restore() throws(DeployError) -> Bool {
        // If the groups do not form, the restore explains why.
        try? fleet.progress.wait(atMost: Self.formationTime) { () throws(DeployError) in
            let facts = try calls.facts()
            return !facts.groups.isEmpty
                && facts.groups.allSatisfy { $0.leader != nil || $0.isLeaderless }
                ? nil : "the groups are forming"
        }
        guard
            let host = topology.controllerHosts.first(where: { fleet.reachable.contains($0.name) })
        else { throw DeployError(.unreachable, "no controller's host is reachable") }
        let session = try fleet.session(host.name)
        let started = try HostStores(session, host, credentials: inputs.credentials)
            .run(script(on: host), key: inputs.key)
        guard started.status == 0 else {
            throw DeployError(
                .failed, host: host.name, "cannot start the restore: \(started.cause)")
        }
        var status = 0
        try fleet.progress.wait(atMost: Self.restoreTime) { () throws(DeployError) in
            let state = try fleet.session(host.name).run(
                """
                cd "$RK_SESSION/restore"
                [ ! -s status ] || exec cat status
                tail -n 1 errors >&2
                """)
            guard let ended = Int(state.text) else {
                return state.errors.isEmpty ? "checking the backup" : state.cause
            }
            status = ended
            return nil
        }
        let result = try session.run("cd \"$RK_SESSION/restore\"; cat output; tail -n 4 errors >&2")
        for line in result.text.split(separator: "\n") { fleet.progress.record("  \(line)") }
        guard status == 0 || status == Self.incomplete else {
            throw DeployError(.init(kvctlStatus: status), "the restore failed: \(result.cause)")
        }
        return status == 0
    }

    private func script(on host: Topology.Host) -> Script {
        let words =
            ["backup", "restore", "--from", lost.location.description, "--cluster", lost.id]
            + [
                "--controllers",
                topology.controllerAddresses.map(\.description).joined(separator: ","),
            ]
            + inputs.flags
        return """
            identity=\(host.controller?.identityDirectory ?? "")
            [ ! -f "$identity"/certificate.pem ] || secrets+=(--identity "$identity")
            job=$RK_SESSION/restore
            rm -rf "$job"
            mkdir "$job"
            (
                "${as_service[@]}" kvctl \(words) "${secrets[@]}" &
                trap 'kill $!; exit' TERM
                wait $! && echo 0 >"$job/status" || echo $? >"$job/status"
            ) </dev/null >"$job/output" 2>"$job/errors" &
            echo $! >>"$RK_SESSION/background"
            """
    }
}
