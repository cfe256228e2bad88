// The topology files that `kvctl cluster init` writes.
import KVBase

public enum TopologyText {
    private static let reference = "# Reference: /usr/share/rangekeeper/docs/reference/topology.md"

    /// An example topology file. Its addresses are reserved for documentation, so an unedited file names no real
    /// machine.
    public static let template = """
        \(reference)
        name: main
        # A directory of .deb files, relative to this file. For the hosts' apt sources: `version: \(Product.version)`.
        packages: ./debs

        # Each host runs a node and a router. Other keys: roles, disks, spare, settings.
        # To connect as another user, or through an SSH alias, add `ssh: admin@192.0.2.1`.
        hosts:
          - {name: db1, address: 192.0.2.1, zone: a}
          - {name: db2, address: 192.0.2.2, zone: b}
          - {name: db3, address: 192.0.2.3, zone: c}
        controllers: [db1, db2, db3]

        # Required: enable these lines, name a directory that all hosts mount, or write `backup: none`.
        # Without a backup, a dropped table or a lost site cannot be restored.
        # backup:
        #   to: s3://bucket/main?region=eu-west-1
        #   credentials: {file: s3.credentials}
        #   key: {file: backup.key}

        # Alerts reach nobody until you enable these lines, with one or more of the channels.
        # prometheus: db1
        # alertmanager:
        #   receiver:
        #     webhook: https://pager.example.com/alerts
        #     email: {to: ops@example.com, from: alerts@example.com, server: "mail.example.com:587"}
        #     pagerduty: {file: pagerduty.key}
        #     slack: {file: slack.url}

        # admin: anna
        # haproxy: {host: db1, port: 6380}
        # settings:
        #   cluster: {repair.after: 1m}
        #   node: {cache: 4GiB}

        """

    public static func text(of adoption: Adoption) -> String {
        let topology = adoption.topology
        var lines = [reference]
        lines += adoption.warnings.map {
            "# Warning: \(EscapedText.printable($0, keepsLayout: false))"
        }
        lines.append("name: \(scalar(topology.name))")
        if case .version(let version) = topology.packages {
            lines.append(
                "# If the hosts' apt sources lack the packages, use `packages: DIRECTORY` instead.")
            lines.append("version: \(scalar(version))")
        }
        let shared = Dictionary(
            uniqueKeysWithValues: DaemonRole.allCases.map { role in
                (role, common(topology.daemons(role).map(\.daemon)))
            })
        lines += section("hosts", topology.hosts.flatMap { item(host($0, shared: shared)) })
        lines.append("controllers: \(list(topology.controllerHosts.map(\.name)))")
        if let backup = topology.backup {
            lines += section(
                "backup",
                [
                    "to: \(scalar(backup.destination))",
                    "# If the cluster uses them, name these before you add a host:",
                    "# credentials: {file: s3.credentials}", "# key: {file: backup.key}",
                ])
        } else if topology.declinesBackup {
            lines.append("backup: none")
        }
        lines += section(
            "settings",
            section("cluster", pairs(topology.clusterSettings))
                + DaemonRole.allCases.flatMap { section($0.rawValue, pairs(shared[$0] ?? [:])) })
        return lines.joined(separator: "\n") + "\n"
    }

    /// Returns the settings that have the same value in all `daemons`, except addresses of a specific host, which would
    /// not suit a new host.
    private static func common(_ daemons: [Topology.Daemon]) -> [String: String] {
        (daemons.first?.settings ?? [:]).filter { name, value in
            let address = try? SocketAddress.parse(value)
            let namesHost = address.map { !$0.isEveryInterface && !$0.isLoopback } ?? false
            return !namesHost && daemons.allSatisfy { $0.settings[name] == value }
        }
    }

    private static func host(_ host: Topology.Host, shared: [DaemonRole: [String: String]])
        -> [String]
    {
        func settings(_ daemon: Topology.Daemon) -> [String] {
            pairs(daemon.settings.filter { shared[daemon.role]?[$0.key] == nil })
        }
        var lines = ["name: \(scalar(host.name))", "address: \(scalar(host.address))"]
        if host.ssh != host.address { lines.append("ssh: \(scalar(host.ssh))") }
        if let zone = host.zone { lines.append("zone: \(scalar(zone))") }
        if host.nodes.isEmpty || host.router == nil {
            let roles = DaemonRole.allCases.filter { role in
                host.daemons.contains { $0.role == role }
            }
            lines.append("roles: \(list(roles.map(\.rawValue)))")
        }
        let single = host.daemons.filter { $0.role != .node || host.nodes.count == 1 }
        let names = single.filter { $0.name != $0.role.defaultName(onHost: host.name) }
            .map { "\($0.role.rawValue): \(scalar($0.name))" }
        if !names.isEmpty { lines.append("names: {\(names.joined(separator: ", "))}") }
        lines += single.flatMap(storage)
        lines += section("settings", single.flatMap { section($0.role.rawValue, settings($0)) })
        guard host.nodes.count > 1 else { return lines }
        let nodes = host.nodes.flatMap {
            item(["name: \(scalar($0.name))"] + storage($0) + section("settings", settings($0)))
        }
        return lines + section("nodes", nodes)
    }

    private static func storage(_ daemon: Topology.Daemon) -> [String] {
        let spare = daemon.isSpare ? ["spare: true"] : []
        guard let first = daemon.disks.first, daemon.disks != [daemon.stateDirectory] else {
            return spare
        }
        return [
            daemon.role == .node
                ? "disks: \(list(daemon.disks))" : "controller-data: \(scalar(first))"
        ] + spare
    }

    private static func section(_ key: String, _ body: [String]) -> [String] {
        body.isEmpty ? [] : ["\(key):"] + body.map { "  \($0)" }
    }

    private static func item(_ body: [String]) -> [String] {
        body.enumerated().map { ($0 == 0 ? "- " : "  ") + $1 }
    }

    private static func pairs(_ values: [String: String]) -> [String] {
        values.sorted { $0.key < $1.key }.map { name, value in
            "\(scalar(name)): \(value.isEmpty ? "null" : value == "," ? "[]" : scalar(value))"
        }
    }

    private static func list(_ values: [String]) -> String {
        "[\(values.map(scalar).joined(separator: ", "))]"
    }

    private static func scalar(_ text: String) -> String {
        let isPlain =
            text.allSatisfy { $0.isASCII && ($0.isLetter || $0.isNumber || "/._-@".contains($0)) }
            && text.first.map { !"-@".contains($0) } == true && text.lowercased() != "null"
        return isPlain ? text : JSONText.quoted(text)
    }
}
