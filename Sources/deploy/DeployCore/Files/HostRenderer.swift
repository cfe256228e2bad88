// Derives the desired state of a host from the topology.
import KVBase

extension Topology {
    public func desired(_ host: Host) -> DesiredHost {
        var desired = DesiredHost()
        let roles = DaemonRole.allCases.filter { role in host.daemons.contains { $0.role == role } }
        desired.packages = ["rangekeeper-common", "kvctl"] + roles.map(\.program)
        desired.ports = ports(of: host)
        desired.secrets = roles.flatMap { secrets(of: $0, on: host) }
        if !roles.isEmpty { desired.units = ["rangekeeper.target"] }
        for daemon in host.daemons { add(daemon, on: host, to: &desired) }
        addOptionalServices(of: host, to: &desired)
        return desired
    }

    /// Adds the services that run beside the host's daemons.
    func addOptionalServices(of host: Host, to desired: inout DesiredHost) {
        if let haproxy, haproxy.host == host.name {
            HAProxyFiles(topology: self, host: host, haproxy: haproxy).add(to: &desired)
        }
        if let alertmanager, alertmanager.host == host.name {
            AlertmanagerFiles(topology: self, host: host, alertmanager: alertmanager)
                .add(to: &desired)
        }
        if let prometheus, prometheus.host == host.name {
            PrometheusFiles(topology: self, host: host, prometheus: prometheus).add(to: &desired)
        }
    }

    public func ports(of host: Host) -> [DesiredPort] {
        var ports = host.daemons.flatMap { daemon in
            Daemon.Port.allCases.compactMap { host.listenAddress(of: daemon, $0) }
                .map { DesiredPort(port: $0.port, unit: daemon.unit) }
        }
        if let haproxy, haproxy.host == host.name {
            ports.append(DesiredPort(port: haproxy.port, unit: HAProxy.unit))
        }
        if let prometheus, prometheus.host == host.name {
            ports.append(DesiredPort(port: prometheus.port, unit: Prometheus.unit))
        }
        if let alertmanager, alertmanager.host == host.name {
            ports.append(DesiredPort(port: alertmanager.port, unit: Alertmanager.unit))
        }
        return ports
    }

    private func add(_ daemon: Daemon, on host: Host, to desired: inout DesiredHost) {
        let settings = settings(of: daemon, on: host)
        desired.files.append(
            DesiredFile(
                daemon.settingsPath, unit: daemon.unit, .settings(daemon.role), body: settings.text)
        )
        if daemon.role == .router, let address = host.listenAddress(of: daemon, .main) {
            desired.files.append(RouterSocket.dropIn(listeningOn: address))
            desired.units.append(RouterSocket.unit)
        }
        desired.units.append(daemon.unit)
        if !isSecure, daemon.role != .controller { desired.files.append(daemon.openingDropIn) }

        let local = daemon.disks + [daemon.setting("security.dir")].compactMap(\.self)
        let destinations = [
            backup?.directory, daemon.setting("backup.to"), daemon.setting("data-backup.to"),
        ]
        let shared =
            daemon.role == .router
            ? [] : destinations.compactMap(\.self).filter { $0.hasPrefix("/") }
        for path in local + shared where !desired.directories.contains(path) {
            desired.directories.append(path)
        }
        if !local.isEmpty {
            desired.files.append(sandbox(of: daemon, local: local, shared: shared))
        }
    }

    /// Returns the systemd drop-in that lets the daemon write to its `local` data and `shared` backup directories. A
    /// change to the drop-in triggers no restart, so a hand-installed daemon can be adopted without one. A new
    /// directory still causes a restart, because it also changes the daemon's settings.
    private func sandbox(of daemon: Daemon, local: [String], shared: [String]) -> DesiredFile {
        var lines = ["[Unit]"] + local.map { "RequiresMountsFor=\($0)" }
        // A missing backup mount must not keep the database down.
        if !shared.isEmpty { lines.append("After=remote-fs.target") }
        lines.append("[Service]")
        lines += local.filter { $0 != daemon.stateDirectory }.map { "ReadWritePaths=\($0)" }
        lines += shared.map { "ReadWritePaths=-\($0)" }
        return DesiredFile(
            "/etc/systemd/system/\(daemon.unit).d/directories.conf", unit: daemon.unit,
            .other(.nothing), body: lines.joined(separator: "\n"))
    }

    private func secrets(of role: DaemonRole, on host: Host) -> [DesiredSecret] {
        var sources = [("admin.token", prometheus?.token)]
        if let backup, role != .router {
            sources.append(("backup", backup.credentials))
            sources.append(
                (backup.usesSeparateSettings ? "data-backup.key" : "backup.key", backup.key))
        }
        let units = host.daemons.filter { $0.role == role }.map(\.unit)
        return sources.compactMap { name, source in
            source.map {
                DesiredSecret(
                    path: "/etc/credstore/\(role.program).\(name)", source: $0, units: units)
            }
        }
    }
}
