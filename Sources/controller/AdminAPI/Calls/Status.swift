// Calls that report the health and load of the cluster.

import SecurityCore

extension API {
    public struct Status: APIRequest {
        public typealias Response = StatusView
        public static let endpoint = Endpoint(
            "status", .viewer, .reads, "Show cluster health, controllers, routers, nodes and groups"
        )

        public init() {}
    }

    public struct Doctor: APIRequest {
        public typealias Response = DoctorView
        public static let endpoint = Endpoint(
            "doctor", .viewer, .reads, "List problems and their remedies")

        /// If set, only the findings that concern an object of this name, such as a node or table, are returned.
        public var subject: String?
        /// The maximum number of findings to return for each finding code. A large outage produces a finding for every
        /// affected group and node.
        public var limit: Int?

        public init() {}
    }

    public struct ListGroups: APIRequest {
        public typealias Response = GroupsView
        public static let endpoint = Endpoint("groups", .viewer, .reads, "List replication groups")

        /// Selects the groups with a replica on this node.
        public var node: String?
        /// Selects the groups with a shard of this table.
        public var table: String?

        public init() {}
    }

    public struct Top: APIRequest {
        public typealias Response = TopView
        public static let endpoint = Endpoint(
            "top", .viewer, .reads, "List the busiest tables, groups and shards")

        /// Entries per list: 10 by default, at most 1,000.
        public var limit: Int?

        public init(limit: Int? = nil) {
            self.limit = limit
        }
    }
}

public struct StatusView: Codable, Sendable {
    public var cluster: String
    public var controllers: [ControllerView]
    public var revision: UInt64
    public var mapRevision: UInt64
    public var nodes: [NodeView]
    public var groups: [GroupView]
    public var tables: Int
    public var routers: [RouterView]
    /// All routers, including those that are down or stopped.
    public var routerMembers: [RouterMemberView]?
    public var verdict: String
    /// Whether every group has all its replicas, up to date.
    public var isWhole: Bool?
    public var health: String?
    public var summary: String?
    public var findings: [String]
    /// The texts of the findings that are only informational, and do not affect `verdict`.
    public var notices: [String]
    /// The progress of an upgrade; null if none is running.
    public var upgrade: Nullable<String>

    public init(
        cluster: String, controllers: [ControllerView], revision: UInt64, mapRevision: UInt64,
        nodes: [NodeView], groups: [GroupView], tables: Int, routers: [RouterView], verdict: String,
        isWhole: Bool? = nil, findings: [String], notices: [String], upgrade: Nullable<String>
    ) {
        self.cluster = cluster
        self.controllers = controllers
        self.revision = revision
        self.mapRevision = mapRevision
        self.nodes = nodes
        self.groups = groups
        self.tables = tables
        self.routers = routers
        self.verdict = verdict
        self.isWhole = isWhole
        self.findings = findings
        self.notices = notices
        self.upgrade = upgrade
    }
}

/// The cluster's overall health, as in the `verdict` field of `StatusView` and `DoctorView`. Only kvctl reports
/// `uncontrolled`, when no controller is active.
public enum ClusterVerdict: String, Sendable {
    case healthy, degraded, unavailable, uncontrolled
}

extension StatusView {
    public var knownVerdict: ClusterVerdict? { ClusterVerdict(rawValue: verdict) }
}

extension DoctorView {
    public var knownVerdict: ClusterVerdict? { ClusterVerdict(rawValue: verdict) }
}

public struct ControllerView: Codable, Sendable {
    public var name: String
    public var rpc: String
    public var admin: String
    public var acting: Bool
    /// The term in which the controller is active, or 0 for a standby.
    public var term: UInt64
    /// The controller's Raft role in the metadata group.
    public var role: String
    public var reachable: Bool
    /// The number of metadata log entries by which this controller is behind the leader, as the active controller sees
    /// it.
    public var lag: UInt64
    /// The controller's membership state in the metadata group, such as joining or leaving.
    public var state: String
    /// Why this controller cannot serve requests; nil if the responding controller knows of no problem.
    public var problem: String?

    public init(
        name: String, rpc: String, admin: String, isActive: Bool, term: UInt64, role: String,
        reachable: Bool, lag: UInt64, state: String, problem: String? = nil
    ) {
        self.name = name
        self.rpc = rpc
        self.admin = admin
        self.acting = isActive
        self.term = term
        self.role = role
        self.reachable = reachable
        self.lag = lag
        self.state = state
        self.problem = problem
    }
}

public struct RouterView: Codable, Sendable {
    public var name: String
    public var resp: String
    public var admin: String

    public init(name: String, resp: String, admin: String) {
        self.name = name
        self.resp = resp
        self.admin = admin
    }
}

public struct GroupsView: Codable, Sendable {
    public var groups: [GroupView]

    public init(groups: [GroupView]) {
        self.groups = groups
    }
}

public struct GroupView: Codable, Sendable {
    public var id: UInt32
    public var engine: String
    public var state: String
    public var term: UInt64
    /// The name of the leader's node, or null if the group has no leader.
    public var leader: Nullable<String>
    /// True if the group holds quorum tables and so elects no leader.
    public var leaderless: Bool?
    /// Whether enough replicas are live for reads and writes. It is set only for groups of quorum tables.
    public var served: Bool?
    /// The group's reads per second; `writes` is its writes per second. Both are nil if its leader has not reported
    /// them.
    public var reads: UInt32?
    public var writes: UInt32?
    /// The replication factor.
    public var replicasWanted: Int
    public var replicas: [ReplicaView]
    /// The group's health: `healthy`, `under_replicated` or `unavailable`.
    public var health: String?

    public init(
        id: UInt32, engine: String, state: String, term: UInt64, leader: Nullable<String>,
        leaderless: Bool? = nil, served: Bool? = nil, reads: UInt32? = nil, writes: UInt32? = nil,
        replicasWanted: Int, replicas: [ReplicaView], health: String? = nil
    ) {
        self.id = id
        self.engine = engine
        self.state = state
        self.term = term
        self.leader = leader
        self.leaderless = leaderless
        self.served = served
        self.reads = reads
        self.writes = writes
        self.replicasWanted = replicasWanted
        self.replicas = replicas
        self.health = health
    }
}

public struct ReplicaView: Codable, Sendable {
    public var node: String
    public var replica: UInt32
    public var role: String
    public var state: String
    public var lag: UInt64

    public init(node: String, replica: UInt32, role: String, state: String, lag: UInt64) {
        self.node = node
        self.replica = replica
        self.role = role
        self.state = state
        self.lag = lag
    }
}

public struct SubjectView: Codable, Sendable {
    /// `node`, `router`, `controller`, `zone`, `host`, `group`, `table`, `shard`, `disk`, `operation` or `client`.
    public var kind: String
    public var name: String

    public init(kind: String, name: String) {
        self.kind = kind
        self.name = name
    }
}

public struct DoctorView: Codable, Sendable {
    public struct Finding: Codable, Sendable {
        /// The finding's code, such as `RK010`, which is stable across releases.
        public var code: String
        /// `notice`, `warning` or `critical`.
        public var severity: String
        public var text: String
        public var advice: String
        /// The path of the runbook for this code.
        public var runbook: String
        /// The objects that the finding concerns, most important first.
        public var subjects: [SubjectView]?
        /// When the problem began, in Unix milliseconds.
        public var since: UInt64?
        /// The code of the finding that most likely explains this one.
        public var causedBy: String?

        public init(
            code: String, severity: String, text: String, advice: String, runbook: String,
            subjects: [SubjectView]? = nil, since: UInt64? = nil, causedBy: String? = nil
        ) {
            self.code = code
            self.severity = severity
            self.text = text
            self.advice = advice
            self.runbook = runbook
            self.subjects = subjects
            self.since = since
            self.causedBy = causedBy
        }
    }

    /// The cluster's overall state: `healthy`, `degraded` or `unavailable`. Findings of severity `notice` do not affect
    /// it.
    public var verdict: String
    /// Whether all replicas are up to date. False while a node is stopped for maintenance.
    public var isWhole: Bool?
    public var findings: [Finding]
    /// Whether any node backs up table data.
    public var hasDataBackup: Bool?
    /// The number of findings left out because of the request's `limit`; nil if the request had no limit.
    public var omitted: Int?
    /// The cluster's health: `healthy`, `at_risk`, `degraded`, `unavailable` or `unknown`.
    public var health: String?
    /// When the cluster entered the state in `health`, in Unix milliseconds.
    public var since: UInt64?
    /// The reason for the state in `health`, in one line.
    public var summary: String?

    public init(verdict: String, isWhole: Bool? = nil, findings: [Finding]) {
        self.verdict = verdict
        self.isWhole = isWhole
        self.findings = findings
    }
}

public struct TopView: Codable, Sendable {
    public struct TableLine: Codable, Sendable {
        public var name: String
        /// The table's reads per second. Leaders report only their busiest shards, so the other shards are not counted.
        public var reads: UInt64
        public var writes: UInt64
        /// The table's share of the CPU cost of all requests, on all replicas.
        public var costPercent: UInt8?

        public init(name: String, reads: UInt64, writes: UInt64) {
            self.name = name
            self.reads = reads
            self.writes = writes
        }
    }

    public struct GroupLine: Codable, Sendable {
        public var id: UInt32
        public var leader: Nullable<String>
        public var leaderless: Bool?
        /// The group's reads per second; `writes` is its writes per second. Both are nil if its leader has not reported
        /// them.
        public var reads: UInt32?
        public var writes: UInt32?
        public var shards: Int
        public var bytes: UInt64
        public var records: UInt64
        public var costPercent: UInt8?

        public init(
            id: UInt32, leader: Nullable<String>, leaderless: Bool? = nil, reads: UInt32? = nil,
            writes: UInt32? = nil, shards: Int, bytes: UInt64, records: UInt64
        ) {
            self.id = id
            self.leader = leader
            self.leaderless = leaderless
            self.reads = reads
            self.writes = writes
            self.shards = shards
            self.bytes = bytes
            self.records = records
        }
    }

    public struct ShardLine: Codable, Sendable {
        public var id: UInt32
        public var table: String
        public var start: String
        public var end: Nullable<String>
        public var group: UInt32
        public var reads: UInt32
        public var writes: UInt32
        public var bytes: Nullable<UInt64>
        public var records: Nullable<UInt64>
        /// The shard's most requested key, or nil if no key gets at least a tenth of the shard's requests.
        public var hottest: String?
        public var hottestPercent: UInt8?
        /// The split key that would halve the shard's load.
        public var median: String?
        public var costPercent: UInt8?

        public init(
            id: UInt32, table: String, start: String, end: Nullable<String>, group: UInt32,
            reads: UInt32, writes: UInt32, bytes: Nullable<UInt64>, records: Nullable<UInt64>,
            hottest: String? = nil, hottestPercent: UInt8? = nil, median: String? = nil
        ) {
            self.id = id
            self.table = table
            self.start = start
            self.end = end
            self.group = group
            self.reads = reads
            self.writes = writes
            self.bytes = bytes
            self.records = records
            self.hottest = hottest
            self.hottestPercent = hottestPercent
            self.median = median
        }
    }

    /// The busiest tables that have requests. Like `groups` and `shards`, the list is sorted by descending CPU cost.
    public var tables: [TableLine]
    public var groups: [GroupLine]
    public var shards: [ShardLine]

    public init(tables: [TableLine], groups: [GroupLine], shards: [ShardLine]) {
        self.tables = tables
        self.groups = groups
        self.shards = shards
    }
}
