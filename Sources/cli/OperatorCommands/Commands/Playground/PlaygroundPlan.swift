// What a playground consists of: how many daemons of each kind, their ports, their command lines.

import Glibc

/// The topology and options of a playground. The topology is fixed, except for added nodes.
struct PlaygroundPlan: Codable, Hashable {
    var nodes = 4
    /// The number of spares, which are the last of `nodes`.
    var spares = 1
    var routers = 1
    var controllers = 1
    var replicas = 3
    var groups = 2
    /// The number of data directories of each node.
    var disks = 1
    var portBase = 7000
    /// The metadata backend: `etcd` for a local etcd, or nil for the embedded one.
    var metadata: String?
    /// The number of zones, to which nodes are assigned in turn. Nil if nodes have no zones.
    var zones: Int?
    /// One entry for each node added by `playground add`: true if it was added as a spare. Nil if no node was added.
    var added: [Bool]?
    /// The destination of the metadata backup, if there is one.
    var backup: String?
    /// The destination of the data backup, if there is one.
    var dataBackup: String?
    /// The shared destination of both backups, which replaces `backup` and `dataBackup`.
    var backupDestination: String?
    /// The path of the file with the backups' encryption key, or nil if they are not encrypted.
    var backupKey: String?
    /// The initial authentication mode. Nil disables authentication, as with `--open` or in older playgrounds.
    var security: PlaygroundSecurity?
    /// The playground's Prometheus, if it has one.
    var prometheus: PrometheusPlan?

    /// The format version that the state file needs for this plan: 2 if it has zones or added nodes, which an older
    /// kvctl would ignore, otherwise 1.
    var version: Int { zones == nil && added == nil ? 1 : 2 }
    var totalNodes: Int { nodes + (added?.count ?? 0) }

    /// The backup flags that nodes and controllers share.
    var backupArguments: [String] {
        let flags: [(String, String?)] = [
            ("--data-backup-to", dataBackup), ("--backup-destination", backupDestination),
            ("--backup-key", backupKey),
        ]
        return flags.flatMap { flag, value in value.map { [flag, $0] } ?? [] }
    }

    static let metadataBackends = ["embedded", "etcd"]
    static let routersMax = 9
    static let controllersMax = 5
    static let nodesMax = 100
    static let disksMax = 16

    /// The offset of the first controller port from `portBase`. Ports are assigned in this order: routers, Prometheus,
    /// controllers, nodes and etcd. Each daemon gets two, of which Prometheus uses one.
    private static let controllerPorts = 2 * routersMax + 2
    private static let nodePorts = controllerPorts + 2 * controllersMax
    /// The number of ports that a playground may use, starting at `portBase`.
    static let portSpan = nodePorts + 2 * nodesMax + 2

    /// The daemons in the order in which they start. `directory` is absolute.
    func daemons(in directory: String, binaries: String) -> [DaemonPlan] {
        func plan(_ kind: DaemonPlan.Kind, _ index: Int, ports first: Int) -> DaemonPlan {
            let name = "\(kind.rawValue)-\(index + 1)"
            var daemon = DaemonPlan(
                kind: kind, name: name, binary: "\(binaries)/\(kind.program)",
                home: "\(directory)/\(name)", log: "\(directory)/logs/\(name).log",
                port: portBase + first + 2 * index,
                isSpare: kind == .node && index >= nodes - spares,
                disks: kind == .node ? disks : 1)
            if kind == .node { daemon.zone = zones.map { "zone-\(index % $0 + 1)" } }
            return daemon
        }
        let controllerPlans = (0..<controllers).map {
            plan(.controller, $0, ports: Self.controllerPorts)
        }
        var all: [DaemonPlan] = []
        if metadata == "etcd" {
            var etcd = plan(.etcd, 0, ports: Self.nodePorts + 2 * nodes)
            etcd.binary = EtcdProgram.path
            all.append(etcd)
        }
        let addresses = controllerPlans.map(\.address).joined(separator: ",")
        all += controllerPlans
        all += (0..<nodes).map { plan(.node, $0, ports: Self.nodePorts) }
        for (index, isSpare) in (added ?? []).enumerated() {
            // The ports of added nodes follow those of etcd, if there is one.
            var later = plan(
                .node, nodes + index, ports: Self.nodePorts + (metadata == "etcd" ? 2 : 0))
            later.isSpare = isSpare
            all.append(later)
        }
        all += (0..<routers).map { plan(.router, $0, ports: 0) }
        for index in all.indices {
            all[index].setArguments(
                controllers: addresses,
                peers: controllerPlans.map { "\($0.name)=\($0.address)" }.joined(separator: ","),
                etcd: all.first { $0.kind == .etcd }?.address, plan: self)
        }
        if let prometheus {
            all.append(
                .prometheus(prometheus, in: directory, port: PrometheusPlan.port(base: portBase)))
        }
        return all
    }
}

/// The command line, ports and files of one daemon of a playground.
struct DaemonPlan {
    enum Kind: String, CaseIterable {
        case etcd, controller, node, router, prometheus

        var program: String {
            switch self {
            case .etcd: "etcd"
            case .controller: "kvcontrollerd"
            case .node: "kvnode"
            case .router: "kvrouter"
            case .prometheus: "prometheus"
            }
        }
    }

    var kind: Kind
    var name: String
    /// The path of the executable.
    var binary: String
    /// The directory that holds all of the daemon's files except its log.
    var home: String
    var log: String
    /// The daemon's service port. Its admin port is the next one, except for Prometheus.
    var port: Int
    var isSpare: Bool
    /// The number of data directories.
    var disks: Int
    /// The node's zone; nil for other daemons, and in a playground without zones.
    var zone: String?
    /// The command-line arguments, without the program's name.
    private(set) var arguments: [String] = []

    static func prometheus(_ plan: PrometheusPlan, in directory: String, port: Int) -> DaemonPlan {
        var daemon = DaemonPlan(
            kind: .prometheus, name: "prometheus", binary: plan.binary,
            home: "\(directory)/prometheus", log: "\(directory)/logs/prometheus.log", port: port,
            isSpare: false, disks: 1)
        daemon.arguments = [
            "--config.file=\(daemon.home)/prometheus.yml", "--storage.tsdb.path=\(daemon.data[0])",
            "--web.listen-address=\(daemon.address)",
        ]
        return daemon
    }

    var address: String { "127.0.0.1:\(port)" }
    var admin: String { kind == .prometheus ? address : "127.0.0.1:\(port + 1)" }
    /// The URL of the daemon's admin HTTP server.
    var url: String { "http://\(admin)" }

    /// The paths of the data directories: `data`, or `data-1`, `data-2` and so on.
    var data: [String] {
        disks == 1 ? [home + "/data"] : (1...disks).map { "\(home)/data-\($0)" }
    }

    /// The daemon's ports, each with its purpose for error messages.
    var ports: [(port: Int, use: String)] {
        switch kind {
        case .etcd: [(port, "clients"), (port + 1, "peers")]
        case .controller, .node: [(port, "RPC"), (port + 1, "admin")]
        case .router: [(port, "Redis protocol"), (port + 1, "admin")]
        case .prometheus: [(port, "web")]
        }
    }

    fileprivate mutating func setArguments(
        controllers: String, peers: String, etcd: String?, plan: PlaygroundPlan
    ) {
        arguments = ["--name", name]
        if kind != .etcd { arguments += ["--listen-admin", admin] }
        switch kind {
        case .etcd:
            arguments += ["--data-dir", data[0], "--log-level", "warn"]
            arguments += ["--listen-client-urls", "http://\(address)"]
            arguments += ["--advertise-client-urls", "http://\(address)"]
            arguments += ["--listen-peer-urls", "http://\(admin)"]
            arguments += ["--initial-advertise-peer-urls", "http://\(admin)"]
            arguments += ["--initial-cluster", "\(name)=http://\(admin)"]
            arguments += [
                "--auto-compaction-mode", "periodic", "--auto-compaction-retention", "1h",
            ]
        case .controller:
            arguments += ["--listen-rpc", address, "--data", data[0]]
            arguments += ["--groups-initial", "\(plan.groups)"]
            arguments += ["--replicas-default", "\(plan.replicas)"]
            if let etcd {
                arguments += ["--metadata", "etcd", "--etcd-endpoints", "http://\(etcd)"]
            } else if plan.controllers > 1 {
                arguments += ["--peers", peers]
            }
            if let backup = plan.backup { arguments += ["--backup-to", backup] }
            arguments += plan.backupArguments
        case .node:
            arguments += ["--listen-rpc", address, "--data", data.joined(separator: ",")]
            arguments += ["--controllers", controllers]
            if isSpare { arguments.append("--spare") }
            if let zone { arguments += ["--zone", zone] }
            arguments += plan.backupArguments
        case .router:
            arguments += ["--listen-resp", address, "--controllers", controllers]
        case .prometheus:
            preconditionFailure(
                "internal error: this daemon's arguments must be set when it is created")
        }
    }
}

/// Locates the etcd executable on this machine.
enum EtcdProgram {
    /// The path of the executable, or just `etcd` if it is not installed.
    static var path: String {
        let search = getenv("PATH").map { String(cString: $0) } ?? ""
        let directories =
            search.split(separator: ":").map(String.init) + ["/usr/bin", "/usr/local/bin"]
        return directories.map { $0 + "/etcd" }.first { access($0, X_OK) == 0 } ?? "etcd"
    }

    static var isInstalled: Bool { access(path, X_OK) == 0 }
}
