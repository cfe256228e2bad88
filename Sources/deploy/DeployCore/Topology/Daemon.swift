// One daemon of a topology, and the names and paths that the packages give it.
import KVBase

/// The kinds of daemons, in starting order. The raw value is the `--role` of `kvctl join-token create`.
public enum DaemonRole: String, CaseIterable, Sendable {
    case controller, node, router

    /// The name of the daemon's executable, which is also that of its package and of its Prometheus job.
    public var program: String {
        switch self {
        case .controller: "kvcontrollerd"
        case .node: "kvnode"
        case .router: "kvrouter"
        }
    }

    public func defaultName(onHost host: String) -> String { "\(rawValue)-\(host)" }
}

extension Topology {
    public struct Daemon: Equatable, Sendable {
        public var role: DaemonRole
        public var name: String
        /// Data directories: one per disk for a node, one for a controller, none for a router.
        public var disks: [String]
        public var isSpare: Bool
        /// The daemon's settings from the topology file: those for its role, overridden by those for its host. They
        /// replace generated settings, and an empty value removes one.
        public var settings: [String: String]

        public init(
            role: DaemonRole, name: String, disks: [String]? = nil, isSpare: Bool = false,
            settings: [String: String] = [:]
        ) {
            self.role = role
            self.name = name
            self.disks = disks ?? []
            self.isSpare = isSpare
            self.settings = settings
            if disks == nil, role != .router { self.disks = [stateDirectory] }
        }

        public enum Port: CaseIterable, Sendable {
            /// RPC, or the Redis protocol for a router.
            case main
            case admin
        }

        public var unit: String {
            role == .node ? "kvnode@\(name).service" : "\(role.program).service"
        }

        public var settingsPath: String { "/etc/rangekeeper/\(instance).ini" }

        /// The directory that systemd creates for the unit.
        public var stateDirectory: String { "/var/lib/rangekeeper/\(instance)" }

        /// The directory with the daemon's key and certificate, as `kvctl --identity` takes it.
        public var identityDirectory: String {
            setting("security.dir") ?? "\(disks.first ?? stateDirectory)/security"
        }

        public var joinTokenPath: String {
            "/etc/credstore/\(role.program)\(role == .node ? ".\(name)" : "").join.token"
        }

        public var usesEtcd: Bool { settings["metadata"] == "etcd" }

        public func port(_ port: Port) -> UInt16 {
            if let address = address("listen", port) { return address.port }
            switch role {
            case .controller: return port == .main ? 7300 : 7301
            case .node: return port == .main ? 7400 : 7401
            case .router: return port == .main ? 6379 : 7501
            }
        }

        func setting(_ name: String) -> String? { settings[name].flatMap { $0.isEmpty ? nil : $0 } }

        /// Returns the name of a port's address setting, such as `listen.rpc`. `section` is `listen` or `announce`.
        func settingName(_ section: String, _ port: Port) -> String {
            "\(section).\(port == .admin ? "admin" : role == .router ? "resp" : "rpc")"
        }

        func address(_ section: String, _ port: Port) -> SocketAddress? {
            setting(settingName(section, port)).flatMap { try? SocketAddress.parse($0) }
        }

        private var instance: String { role == .node ? name : role.rawValue }
    }
}
