// Derives a daemon's settings from the topology.
import KVBase

extension Topology {
    /// Generates a daemon's settings. The only other hosts that they mention are the controller and HAProxy hosts, so
    /// adding any other host leaves them unchanged.
    public func settings(of daemon: Daemon, on host: Host) -> DaemonSettings {
        var values = ["name": daemon.name, "data": daemon.disks.joined(separator: ",")]
        for port in Daemon.Port.allCases {
            guard let address = host.listenAddress(of: daemon, port) else { continue }
            values[daemon.settingName("listen", port)] = address.setting
            if address.isEveryInterface, !host.hasIPAddress {
                values[daemon.settingName("announce", port)] =
                    address.reached(at: host.address).description
            }
        }
        if daemon.role == .controller {
            values["security.mode"] = "require"
            let peers = daemons(.controller).map { "\($1.name)=\($0.address(of: $1))" }
            if peers.count > 1, !daemon.usesEtcd { values["peers"] = peers.joined(separator: ",") }
        } else {
            values["controllers"] = controllerAddresses.map(\.description).joined(separator: ",")
            values["zone"] = host.zone
        }
        if daemon.isSpare { values["spare"] = "true" }
        // Console passwords and the scrape token must not travel in plain text.
        if daemon.role == .controller || prometheus?.token != nil, isSecure {
            values["admin.tls"] = "true"
        }
        values.merge(backup?.settings(of: daemon.role) ?? [:]) { $1 }
        values.merge(daemon.settings) { $1 }
        // It belongs to the socket unit.
        values["listen.resp"] = nil
        if daemon.role == .router, let proxy = haproxy.flatMap({ self.host(named: $0.host) }) {
            values["security.hosts"] = [daemon.setting("security.hosts"), proxy.address]
                .compactMap(\.self).joined(separator: ",")
        }
        return DaemonSettings(daemon.role, values: values.filter { !$0.value.isEmpty })
    }

    /// Chooses between the setting `backup.destination` and the separate `backup.to` and `data-backup.to`. A
    /// cluster keeps the form that its controllers' settings files (`installed`) use, so that an upgrade changes no file.
    public mutating func chooseBackupSettings(installed: [String]) {
        let current = installed.compactMap { DaemonSettings(.controller, text: $0) }
        let isShared = current.contains { $0["backup.destination"] != nil }
        let isSeparate = current.contains { $0["data-backup.to"] != nil }
        backup?.usesSeparateSettings = !isShared && isSeparate
    }
}

extension Topology.Backup {
    fileprivate func settings(of role: DaemonRole) -> [String: String] {
        guard role != .router else { return [:] }
        guard usesSeparateSettings else { return ["backup.destination": destination] }
        var values = ["data-backup.to": location(of: "data")]
        if role == .controller { values["backup.to"] = location(of: "metadata") }
        return values
    }

    /// Returns the URL of the subdirectory `part` ("data" or "metadata") of the backup destination. It is the path that
    /// `backup.destination` would use, so a backup can be restored from `destination` with either kind of settings.
    private func location(of part: String) -> String {
        let path = destination.prefix { $0 != "?" }
        return "\(path)\(path.hasSuffix("/") ? "" : "/")\(part)\(destination[path.endIndex...])"
    }
}

extension Topology.Host {
    var hasIPAddress: Bool { address.isIPAddress }

    /// Returns the address on which a service of this host listens: the host's IP address, or all interfaces if the
    /// host is given by name, because on the host itself that name often resolves to 127.0.1.1.
    func listenAddress(port: UInt16) -> SocketAddress {
        SocketAddress(host: hasIPAddress ? address : "::", port: port)
    }

    /// Returns the address on which the daemon listens, or nil if the topology file turns the port off.
    func listenAddress(of daemon: Topology.Daemon, _ port: Topology.Daemon.Port) -> SocketAddress? {
        guard daemon.settings[daemon.settingName("listen", port)] != "" else { return nil }
        return daemon.address("listen", port) ?? listenAddress(port: daemon.port(port))
    }
}

extension String {
    /// Whether this string, which must be a valid host, is an IP address rather than a host name.
    var isIPAddress: Bool { contains(":") || allSatisfy { $0.isNumber || $0 == "." } }
}

extension SocketAddress {
    /// The address in the notation of settings files, in which `:PORT` means all interfaces.
    var setting: String { host == "::" ? ":\(port)" : description }
}
