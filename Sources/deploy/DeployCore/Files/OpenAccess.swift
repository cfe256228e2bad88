// How the hosts record that a cluster is open to anonymous peers on other hosts.

extension Topology.Daemon {
    /// The systemd drop-in that opens a node or router. It sets a variable, because releases before 0.6 refuse the
    /// setting in a file and ignore it in the environment. The same files thus serve an upgrade and its rollback.
    var openingDropIn: DesiredFile? {
        guard role != .controller else { return nil }
        return DesiredFile(
            "/etc/systemd/system/\(unit).d/open.conf", unit: unit, .other(.restart),
            body: "[Service]\nEnvironment=\(role.program.uppercased())_SECURITY_MODE=open")
    }

    /// Whether the files that are installed on `host` open this daemon.
    func isOpen(on host: HostFacts) -> Bool {
        if let dropIn = openingDropIn, host.files[dropIn.path]?.text == dropIn.content {
            return true
        }
        return host.files[settingsPath]?.text.flatMap { DaemonSettings(role, text: $0) }?.isOpen
            == true
    }
}

extension DaemonSettings {
    var isOpen: Bool { self["security.mode"] == "open" }
}

extension Topology {
    /// Checks a cluster that does not require authentication before an upgrade. Throws if a daemon would refuse its
    /// peers and clients on other hosts after the restart, because its files do not declare the cluster open.
    public func requireOpenDaemons(among hosts: [String: HostFacts]) throws(DeployError) {
        let closed = self.hosts.flatMap { host in
            host.daemons.filter { hosts[host.name].map($0.isOpen) == false }.map(\.name)
        }
        guard !closed.isEmpty else { return }
        throw DeployError(
            .refused,
            "the cluster does not require authentication, and \(closed.joined(separator: ", ")) would refuse "
                + "unauthenticated connections from other hosts after the upgrade. Nothing was changed. Either "
                + "require authentication (kvctl security accept, then kvctl security require), or set "
                + "`security.mode: open` under settings.controller and, with the installed version in the file, run "
                + commands.line("apply")
        )
    }
}
