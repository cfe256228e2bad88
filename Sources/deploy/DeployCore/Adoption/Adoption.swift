// Describes a cluster that was installed by hand, so that `apply` takes it over without restarts.
import KVBase
import SettingsCore

public struct Adoption: Sendable {
    public private(set) var topology: Topology
    /// Warnings about the installation that the topology cannot express, so that `apply` would change it.
    public private(set) var warnings: [String] = []

    /// Derives a topology from a running cluster and its hosts. Throws if a member of the cluster runs on none of
    /// `hosts`, because `apply` would remove a member that the file lacks.
    public init(_ cluster: InstalledCluster, hosts: [InstalledHost]) throws(DeployError) {
        let missing = cluster.members(missingFrom: hosts).map { "\($0.role.rawValue) \($0.name)" }
        guard missing.isEmpty else {
            throw DeployError(
                .refused,
                "found no host that runs \(missing.joined(separator: ", ")); add it with --from, or remove the daemon from the cluster"
            )
        }
        var described: [(installed: InstalledHost, host: Topology.Host)] = []
        for installed in hosts {
            // A host with several addresses may have been read twice.
            let isRepeated = described.contains {
                $0.installed.hostname == installed.hostname
                    && $0.installed.daemons == installed.daemons
            }
            if isRepeated { continue }
            let host = Topology.Host(
                name: Self.name(of: installed, taken: described.map(\.host.name)),
                address: try Self.address(of: installed, in: cluster, among: hosts),
                ssh: installed.ssh,
                zone: installed.daemons.lazy.compactMap { $0["zone"] }.first,
                daemons: installed.daemons.map { Self.daemon($0, on: installed, in: cluster) })
            described.append((installed, host))
        }
        let versions = Set(hosts.map(\.version)).sorted()
        topology = Topology(
            name: cluster.settings["cluster.name"] ?? "main",
            packages: .version(versions.first ?? Product.version),
            hosts: described.map(\.host))
        topology.clusterSettings = cluster.settings.filter { $0.key != "cluster.name" }
        topology.backup = hosts.flatMap(\.daemons).compactMap { $0["backup.destination"] }.first
            .map { Topology.Backup(destination: $0) }
        topology.declinesBackup = hosts.flatMap(\.daemons).allSatisfy { daemon in
            ["backup.destination", "backup.to", "data-backup.to"].allSatisfy { daemon[$0] == nil }
        }
        if versions.count > 1 {
            warnings.append(
                "the hosts have different versions: \(versions.joined(separator: ", "))")
        }
        if hosts.contains(where: \.isManaged) {
            warnings.append(
                "this cluster was deployed from a topology file; restore its `name`, `prometheus`, `alertmanager`, `haproxy` and secrets before you apply this one"
            )
        }
        described.sort { $0.host.name < $1.host.name }
        topology.hosts = described.map { installed, host in
            var host = host
            host.daemons = zip(host.daemons, installed.daemons).map {
                reduced($0, matching: $1, on: host)
            }
            return host
        }
        warnings += zip(topology.hosts, described).flatMap {
            differences(on: $0, from: $1.installed)
        }
    }

    private static func name(of host: InstalledHost, taken: [String]) -> String {
        if host.isManaged, let daemon = host.daemons.first, let name = daemon["name"] {
            // Recovers db1 from node-db1, but not 1 from an adopted node-1.
            let original = String(name.drop { $0 != "-" }.dropFirst())
            if daemon.role.defaultName(onHost: original) == name, Int(original) == nil,
                !taken.contains(original)
            {
                return original
            }
        }
        let label = host.hostname.prefix { $0.isASCII && ($0.isLetter || $0.isNumber || $0 == "-") }
        let base = label.isEmpty ? "host" : String(label.prefix(58))
        var (name, number) = (base, 1)
        while taken.contains(name) {
            number += 1
            name = "\(base)-\(number)"
        }
        return name
    }

    private static func address(
        of host: InstalledHost, in cluster: InstalledCluster, among hosts: [InstalledHost]
    ) throws(DeployError) -> String {
        var members = cluster.members.filter { $0.runs(on: host) }
        guard !members.isEmpty else {
            throw DeployError(.refused, host: host.ssh, "runs no daemon of this cluster")
        }
        if let controller = host.daemons.first, controller.role == .controller,
            let name = controller["name"]
        {
            // The spelling in the settings comes first: another would change every daemon's file.
            var written = [controller.peers[name]].compactMap(\.self)
            if cluster.members.count(where: { $0.role == .controller }) == 1 {
                written += hosts.flatMap(\.daemons).flatMap { $0.list("controllers") }
            }
            members.insert(
                InstalledCluster.Member(.controller, name: name, addresses: written), at: 0)
        }
        if let address = members.lazy.compactMap(\.host).first { return address }
        return hosts.count == 1 ? "127.0.0.1" : host.hostname
    }

    private static func daemon(
        _ settings: DaemonSettings, on host: InstalledHost, in cluster: InstalledCluster
    ) -> Topology.Daemon {
        var daemon = Topology.Daemon(settings)
        if daemon.role == .router {
            let addresses = RouterSocket(dropIn: host.socketDropIns).addresses
            daemon.settings["listen.resp"] =
                (addresses.first { !$0.isLoopback } ?? addresses.first)?.setting
        }
        // The settings file has only the mode at bootstrap.
        if daemon.role == .controller {
            daemon.settings["security.mode"] = cluster.isSecure ? nil : "open"
        }
        return daemon
    }

    /// Returns `daemon` with only the setting overrides that are needed to generate its `installed` settings.
    private func reduced(
        _ daemon: Topology.Daemon, matching installed: DaemonSettings, on host: Topology.Host
    ) -> Topology.Daemon {
        var result = daemon
        result.settings = daemon.settings.filter { $0.key == "security.mode" }
        for port in Topology.Daemon.Port.allCases
        where host.listenAddress(of: result, port) != host.listenAddress(of: daemon, port) {
            let name = daemon.settingName("listen", port)
            result.settings[name] = daemon.settings[name]
        }
        let generated = topology.settings(of: result, on: host)
        for name in generated.changes(from: installed)
        where SettingsCatalog.isConfigurable(name, of: daemon.role)
            && generated.effect(ofChanging: name, from: installed) != .nothing
        {
            let isEmptyList = installed[name] == ""
            result.settings[name] = isEmptyList ? "," : installed[name] ?? ""
        }
        return result
    }

    private func differences(on host: Topology.Host, from installed: InstalledHost) -> [String] {
        var found: [String] = []
        for (daemon, old) in zip(host.daemons, installed.daemons) {
            let new = topology.settings(of: daemon, on: host)
            for name in new.changes(from: old)
            where new.effect(ofChanging: name, from: old) != .nothing {
                let change =
                    switch SettingsCatalog.setting(name, of: daemon.role)?.isSecret {
                    case true?:
                        "move the secret \(name) to /etc/credstore/\(daemon.role.program).\(name)"
                    case false?:
                        "\(name) will change from \"\(old[name] ?? "")\" to \"\(new[name] ?? "")\""
                    case nil: "the setting \(name) is unknown and will be dropped"
                    }
                found.append("\(host.name): \(daemon.settingsPath): \(change)")
            }
        }
        let socket = topology.desired(host).files.first { $0.kind == .socket }
        if let socket, socket.effect(replacing: installed.socketOverride) != .nothing {
            found.append(
                "\(host.name): \(socket.path) will hold one ListenStream and nothing else; move other lines to a drop-in whose name sorts after it"
            )
        }
        return found
    }
}
