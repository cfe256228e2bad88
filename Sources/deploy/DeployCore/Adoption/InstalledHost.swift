// What `kvctl cluster init` finds on a host of an existing cluster.
import KVBase

public struct InstalledHost: Equatable, Sendable {
    public var ssh: String
    public var hostname: String
    /// The installed version of `rangekeeper-common`.
    public var version: String
    /// The settings files of the units that are enabled or running, in starting order.
    public var daemons: [DaemonSettings]
    /// The concatenated systemd drop-in files of `kvrouter.socket`. `socketOverride` is the text of the single drop-in
    /// that `apply` manages, if it exists.
    public var socketDropIns = ""
    public var socketOverride: String?
    /// Whether `kvctl cluster apply` generated any of the host's settings files, as their header shows.
    var isManaged = false

    public init(ssh: String, hostname: String, version: String, daemons: [DaemonSettings]) {
        self.ssh = ssh
        self.hostname = hostname
        self.version = version
        self.daemons = daemons
    }

    /// Parses `file`, the settings file of `daemon`, and adds the result to `daemons`. `daemon.name` is taken from the
    /// systemd unit. Throws if the file is invalid, or gives a node another name.
    public mutating func add(_ daemon: Topology.Daemon, file: String) throws(DeployError) {
        guard let settings = DaemonSettings(daemon.role, text: file), let name = settings["name"]
        else {
            throw DeployError(
                .refused, host: ssh, "\(daemon.settingsPath) is invalid, or has no name")
        }
        // `apply` would start a second unit on the same data.
        guard daemon.role != .node || name == daemon.name else {
            throw DeployError(
                .refused, host: ssh,
                "\(daemon.unit) runs the node \(name); name its unit and settings file after the node first"
            )
        }
        daemons.append(settings)
        isManaged = isManaged || file.hasPrefix(DesiredFile.header)
    }
}

/// What the controllers know about an existing cluster.
public struct InstalledCluster: Equatable, Sendable {
    public struct Member: Equatable, Sendable {
        public var role: DaemonRole
        public var name: String
        public var addresses: [SocketAddress]

        public init(_ role: DaemonRole, name: String, addresses: [String]) {
            self.role = role
            self.name = name
            self.addresses = addresses.compactMap { try? SocketAddress.parse($0) }
        }

        /// The host name or IP address at which other hosts reach the member, or nil if it has only loopback or
        /// wildcard addresses.
        public var host: String? {
            addresses.first { !$0.isLoopback && !$0.isEveryInterface }?.host
        }

        func runs(on host: InstalledHost) -> Bool {
            host.daemons.contains { $0.role == role && $0["name"] == name }
        }
    }

    public var members: [Member]
    /// The runtime settings that differ from their defaults.
    public var settings: [String: String]
    public var isSecure: Bool

    public init(members: [Member], settings: [String: String], isSecure: Bool) {
        self.members = members
        self.settings = settings
        self.isSecure = isSecure
    }

    /// Returns SSH destinations for the cluster's members that run on none of `hosts`. Each combines the member's
    /// address with the SSH user and port of the first host.
    public func destinations(missingFrom hosts: [InstalledHost]) -> [String] {
        let model = hosts.first?.ssh ?? ""
        let scheme = model.hasPrefix("ssh://") ? "ssh://" : ""
        let prefix = model.lastIndex(of: "@").map { String(model[...$0]) } ?? scheme
        let port = (try? SocketAddress.parse(String(model.dropFirst(prefix.count))))?.port ?? 22
        let destinations = members(missingFrom: hosts).compactMap(\.host).map {
            prefix + (scheme.isEmpty ? $0 : SocketAddress(host: $0, port: port).description)
        }
        return Set(destinations).subtracting(hosts.map(\.ssh)).sorted()
    }

    func members(missingFrom hosts: [InstalledHost]) -> [Member] {
        members.filter { !hosts.contains(where: $0.runs) }
    }
}

extension Topology {
    /// Creates a minimal topology of the controllers among `hosts`, which suffices to send requests to the cluster.
    /// Each host is named after its SSH destination. Throws if none runs a controller.
    public init(controllersOf hosts: [InstalledHost]) throws(DeployError) {
        let controllers = hosts.compactMap { host in
            host.daemons.first { $0.role == .controller }.map {
                Host(name: host.ssh, address: "127.0.0.1", daemons: [Daemon($0)])
            }
        }
        guard !controllers.isEmpty else {
            let known = hosts.first?.daemons.first?["controllers"] ?? "unknown addresses"
            throw DeployError(
                .refused, "--from must name a controller's host; the controllers are at \(known)")
        }
        self.init(name: "", packages: .version(""), hosts: controllers)
    }
}

extension Topology.Daemon {
    /// Describes an installed daemon, with all its settings that a topology file can express.
    init(_ installed: DaemonSettings) {
        let role = installed.role
        self.init(
            role: role, name: installed["name"] ?? "", disks: installed.list("data"),
            isSpare: installed["spare"] == "true",
            settings: installed.values.filter { SettingsCatalog.isConfigurable($0.key, of: role) })
        // Unlike the generated ones, the daemons' own defaults are loopback and no admin port.
        for port in Port.allCases {
            let name = settingName("listen", port)
            settings[name] = installed[name] ?? ""
        }
    }
}
