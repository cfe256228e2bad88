// What the active controller reports about a running cluster.

public struct ClusterFacts: Hashable, Sendable {
    public struct Controller: Hashable, Sendable {
        public var name: String
        public var rpc = ""
        /// The controller's membership state, such as `member`, `joining` or `leaving`.
        public var state = "member"
        public var isActive = false
        public var isReachable = true
        /// The number of metadata log entries by which this controller is behind the active one.
        public var lag: UInt64 = 0

        public init(name: String) { self.name = name }

        public var isMember: Bool { state == "member" }
    }

    public struct Node: Hashable, Sendable {
        public var name: String
        /// `up`, `ill`, `suspect`, `down`, `spare`, `draining` or `maintenance`.
        public var state = "up"
        public var zone = ""
        public var rpc = ""
        public var weight = 10
        public var replicas = 0
        public var leaders = 0
        public var disks: [String] = []
        public var isInMaintenance = false
        public var heartbeatAgeMillis: UInt64 = 0

        public init(name: String) { self.name = name }

        /// Whether the node is running. `state` alone does not show that, because it stays `maintenance` while the node
        /// is stopped.
        public var isLive: Bool {
            state != "suspect" && state != "down"
                && (!isInMaintenance || heartbeatAgeMillis < 2_000)
        }
    }

    public struct Replica: Hashable, Sendable {
        public enum State: String, Hashable, Sendable {
            case active, lagging, restoring, unreachable, failed
        }

        public var node: String
        public var state: State

        public init(node: String, state: State = .active) {
            self.node = node
            self.state = state
        }
    }

    public struct Group: Hashable, Sendable {
        public var id: UInt32
        public var leader: String?
        /// The replicas that count towards a quorum, which excludes learners and hinted-handoff replicas.
        public var voters: [Replica]
        /// Whether the group holds quorum tables, and therefore elects no leader.
        public var isLeaderless = false
        /// The largest read or write quorum among the group's quorum tables.
        public var tableQuorum = 0
        public var requestsPerSecond: UInt64 = 0

        public init(id: UInt32, leader: String?, voters: [Replica]) {
            self.id = id
            self.leader = leader
            self.voters = voters
        }

        var quorum: Int { max(voters.count / 2 + 1, min(tableQuorum, voters.count)) }

        func replica(on node: String) -> Replica? { voters.first { $0.node == node } }
    }

    public var id = ""
    /// `healthy`, `degraded` or `unavailable`.
    public var verdict = "healthy"
    /// Whether every group has all its replicas.
    public var isWhole = true
    /// The reasons for the verdict, for display.
    public var findings: [String] = []
    public var controllers: [Controller] = []
    public var nodes: [Node] = []
    public var groups: [Group] = []
    /// The names of the connected routers.
    public var routers: [String] = []
    /// Routers that are down or stopped.
    public var absentRouters: [String] = []
    /// The addresses of the daemons' admin endpoints, by role and name.
    public var adminAddresses: [DaemonRole: [String: String]] = [:]

    public init() {}

    public func node(_ name: String) -> Node? { nodes.first { $0.name == name } }
    public func controller(_ name: String) -> Controller? { controllers.first { $0.name == name } }

    public func groups(on node: String) -> [Group] { groups.filter { $0.replica(on: node) != nil } }

    /// Whether the active controller hears from the daemon.
    public func isConnected(_ daemon: Topology.Daemon) -> Bool {
        switch daemon.role {
        case .controller: controller(daemon.name)?.isReachable == true
        case .node: node(daemon.name)?.isLive == true
        case .router: routers.contains(daemon.name)
        }
    }
}
