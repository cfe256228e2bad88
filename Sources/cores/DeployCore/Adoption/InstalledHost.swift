// What `kvctl cluster init` finds on a host of an existing cluster.
import KVBase

public struct InstalledHost: Equatable, Sendable {
    public var ssh: String
    public var hostname: String
    /// Of `rangekeeper-common`.
    public var version: String
    /// The settings files of the units that are enabled or running, in starting order.
    public var daemons: [DaemonSettings]
    /// All drop-ins of `kvrouter.socket`, concatenated, and the one that `apply` manages.
    public var socketDropIns = ""
    public var socketOverride: String?

    public init(ssh: String, hostname: String, version: String, daemons: [DaemonSettings]) {
        self.ssh = ssh
        self.hostname = hostname
        self.version = version
        self.daemons = daemons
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

        /// Its host as other hosts know it.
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

    public func members(missingFrom hosts: [InstalledHost]) -> [Member] {
        members.filter { !hosts.contains(where: $0.runs) }
    }
}

extension Topology.Daemon {
    /// With all settings that a topology file can express.
    public init(_ installed: DaemonSettings) {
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
