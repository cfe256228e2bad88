// A cluster as its topology file describes it, validated and with all defaults filled in.
import KVBase

public struct Topology: Equatable, Sendable {
    public var name: String
    public var packages: PackageSource
    /// The name of the admin user that `apply` creates, or nil for the operator's login name.
    public var admin: String?
    /// The cluster's hosts, sorted by name so that their order in the file has no effect.
    public var hosts: [Host]
    public var backup: Backup?
    /// Whether the file says `backup: none`. A new cluster needs that or a `backup`.
    public var declinesBackup = false
    /// Runtime settings (`kvctl config set`).
    public var clusterSettings: [String: String] = [:]
    public var prometheus: Prometheus?
    public var alertmanager: Alertmanager?
    public var haproxy: HAProxy?
    /// Writes commands for this topology in advice. It comes from kvctl's command line, and not from the file.
    public var commands = ClusterCommands()

    public init(name: String, packages: PackageSource, hosts: [Host]) {
        self.name = name
        self.packages = packages
        self.hosts = hosts.sorted { $0.name < $1.name }
    }

    public enum PackageSource: Equatable, Sendable {
        /// A directory of .deb files on the operator's machine.
        case directory(String)
        /// A version in the hosts' apt sources.
        case version(String)
    }

    public struct Host: Equatable, Sendable {
        public var name: String
        /// The address at which other hosts reach this host: a host name, or an IP address without brackets.
        public var address: String
        /// The destination argument of `ssh`.
        public var ssh: String
        public var zone: String?
        /// The host's daemons in starting order: the controller, nodes, the router. Empty on a host that only runs
        /// Prometheus, Alertmanager or HAProxy.
        public var daemons: [Daemon]

        public init(
            name: String, address: String, ssh: String? = nil, zone: String? = nil,
            daemons: [Daemon]
        ) {
            self.name = name
            self.address = address
            self.ssh = ssh ?? address
            self.zone = zone
            self.daemons = daemons
        }

        public var controller: Daemon? { daemons.first { $0.role == .controller } }
        public var nodes: [Daemon] { daemons.filter { $0.role == .node } }
        public var router: Daemon? { daemons.first { $0.role == .router } }

        /// Where other hosts reach a port of one of this host's daemons.
        public func address(of daemon: Daemon, _ port: Daemon.Port = .main) -> SocketAddress {
            daemon.address("announce", port) ?? daemon.address("listen", port)?.reached(at: address)
                ?? SocketAddress(host: address, port: daemon.port(port))
        }
    }

    /// Where the operator's machine holds a secret.
    public enum SecretSource: Equatable, Sendable {
        case file(String)
        /// The name of an environment variable.
        case environment(String)
    }

    public struct Backup: Equatable, Sendable {
        /// An `s3://` URL, or a directory that all hosts share.
        public var destination: String
        /// The source of the backup destination's credentials. If `credentials` or `key` is nil, the corresponding file
        /// on the hosts is left unchanged.
        public var credentials: SecretSource?
        public var key: SecretSource?
        /// Whether the daemons get separate settings for the metadata and data backups, instead of
        /// `backup.destination`; see `chooseBackupSettings`.
        var usesSeparateSettings = false

        public init(destination: String, credentials: SecretSource? = nil, key: SecretSource? = nil)
        {
            self.destination = destination
            self.credentials = credentials
            self.key = key
        }

        public var directory: String? { destination.hasPrefix("/") ? destination : nil }
    }

    public struct Prometheus: Equatable, Sendable {
        public static let defaultPort: UInt16 = 9090
        public static let unit = "rangekeeper-prometheus.service"

        public var host: String
        public var port: UInt16
        public var alertmanagers: [SocketAddress] = []
        /// The source of the secret that becomes the `admin.token` of all daemons.
        public var token: SecretSource?

        public init(host: String, port: UInt16 = defaultPort) {
            self.host = host
            self.port = port
        }
    }

    public struct HAProxy: Equatable, Sendable {
        public static let defaultPort: UInt16 = 6380
        public static let unit = "rangekeeper-haproxy.service"
        /// The service that keeps HAProxy's addresses of routers current. It exists only if a router has a host name.
        public static let resolverUnit = "rangekeeper-haproxy-resolver.service"

        public var host: String
        public var port: UInt16

        public init(host: String, port: UInt16 = defaultPort) {
            self.host = host
            self.port = port
        }
    }

    public func host(named name: String) -> Host? { hosts.first { $0.name == name } }

    public func daemons(_ role: DaemonRole) -> [(host: Host, daemon: Daemon)] {
        hosts.flatMap { host in host.daemons.filter { $0.role == role }.map { (host, $0) } }
    }

    public var controllerHosts: [Host] { hosts.filter { $0.controller != nil } }

    public var controllerAddresses: [SocketAddress] {
        daemons(.controller).map { $0.host.address(of: $0.daemon) }
    }

    /// Whether the cluster is to require authentication: true unless the file sets `security.mode` to `open`.
    public var isSecure: Bool {
        !daemons(.controller).contains {
            $0.daemon.settings["security.mode"]?.lowercased() == "open"
        }
    }
}
