// How the hosts record that a cluster is open to anonymous peers on other hosts.

extension Topology.Daemon {
    /// The systemd drop-in that opens the daemon. It sets a variable, because nodes and routers before 0.6 refuse the
    /// setting in a file and ignore it in the environment. The same files thus serve an upgrade and its rollback.
    ///
    /// A controller gets it only from an offline upgrade, which leaves settings files alone. The next `apply` replaces
    /// it with the setting.
    public var openingDropIn: DesiredFile {
        DesiredFile(
            "/etc/systemd/system/\(unit).d/open.conf", unit: unit, .other(.restart),
            body: "[Service]\nEnvironment=\(role.program.uppercased())_SECURITY_MODE=open")
    }

    /// Whether the files that are installed on `host` open this daemon.
    func isOpen(on host: HostFacts) -> Bool {
        if host.files[openingDropIn.path]?.text == openingDropIn.content { return true }
        return host.files[settingsPath]?.text.flatMap { DaemonSettings(role, text: $0) }?.isOpen
            == true
    }
}

extension DaemonSettings {
    var isOpen: Bool { self["security.mode"] == "open" }
}

extension Topology {
    /// Returns the daemons on `hosts` whose files do not declare the cluster open.
    func closedDaemons(among hosts: [String: HostFacts]) -> [RolloutTarget] {
        rolloutTargets.filter { hosts[$0.host].map($0.daemon.isOpen) == false }
    }

    /// Checks a cluster that does not require authentication before an upgrade. Throws if a daemon would refuse its
    /// peers and clients on other hosts after the restart, because its files do not declare the cluster open.
    /// `isOffline` selects the advice: an offline upgrade writes those files itself.
    public func requireOpenDaemons(among hosts: [String: HostFacts], isOffline: Bool = false)
        throws(DeployError)
    {
        let closed = closedDaemons(among: hosts).map(\.name)
        guard !closed.isEmpty else { return }
        let next =
            isOffline
            ? " run the command again"
            : ", with the installed version in the file, run " + commands.line("apply")
        throw DeployError(
            .refused,
            "the cluster does not require authentication, and \(closed.joined(separator: ", ")) would refuse "
                + "unauthenticated connections from other hosts after the upgrade. Nothing was changed. Either "
                + "require authentication (kvctl security accept, then kvctl security require), or set "
                + "`security.mode: open` under settings.controller and\(next)"
        )
    }
}
