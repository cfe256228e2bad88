// Plans: the result of a dry run, which can be applied while the cluster is unchanged.

import SecurityCore

extension API {
    public struct ApplyPlan: APIRequest {
        public typealias Response = StartedView
        public static let endpoint = Endpoint(
            "apply", .operator, .changes, "Carry out a saved plan, unless the cluster has changed")

        /// A `PlanDocument`, passed on as it was received.
        public var plan: JSONValue

        public init(plan: JSONValue) {
            self.plan = plan
        }

        /// The arguments to audit: the planned call's verb and arguments, without secrets, instead of the whole plan.
        public var auditedArguments: [String: JSONValue] {
            var arguments = plan["arguments"].fields.filter { $0.key != "secret" }
            arguments["verb"] = plan["verb"].string.map(JSONValue.string)
            return arguments
        }
    }
}

/// The response to a dry run, and the input of `apply`.
public struct PlanDocument: Codable, Sendable {
    /// The version of the plan format. Documents of another version are refused.
    public static let version = 1

    /// The version of the plan format in which this document is written.
    public var plan: Int
    /// The name of the API call that carries out the plan. `arguments` holds the call's arguments, with all of the
    /// controller's choices filled in.
    public var verb: String
    public var arguments: [String: JSONValue]
    public var basis: PlanBasis
    /// When the plan was made, in Unix milliseconds.
    public var madeAt: UInt64
    public var summary: String
    public var grounds: String?
    /// A warning about what the operation would break or put at risk.
    public var warning: String?
    /// Descriptions of the operation's steps, in order.
    public var steps: [String]
    /// A description of how long the operation would delay client requests.
    public var pause: String
    /// Whether a shard's records would move by handover or by copy. Nil if no shard moves to another group.
    public var method: MoveMethodView?
    /// The estimated number of bytes to copy; null if unknown.
    public var bytes: Nullable<UInt64>
    public var records: UInt64?
    /// The estimated duration in seconds, based on the rate of recent copies; null if there were no recent copies.
    public var seconds: Nullable<UInt64>
    public var replacements: [ReplacementView]?
    public var groups: [ForecastView]
    public var nodes: [ForecastView]
    public var skipped: [SkippedView]

    public init(
        plan: Int, verb: String, arguments: [String: JSONValue], basis: PlanBasis, madeAt: UInt64,
        summary: String, grounds: String? = nil, warning: String? = nil, steps: [String],
        pause: String, bytes: Nullable<UInt64>, records: UInt64? = nil, seconds: Nullable<UInt64>,
        replacements: [ReplacementView]? = nil, groups: [ForecastView], nodes: [ForecastView],
        skipped: [SkippedView]
    ) {
        self.plan = plan
        self.verb = verb
        self.arguments = arguments
        self.basis = basis
        self.madeAt = madeAt
        self.summary = summary
        self.grounds = grounds
        self.warning = warning
        self.steps = steps
        self.pause = pause
        self.bytes = bytes
        self.records = records
        self.seconds = seconds
        self.replacements = replacements
        self.groups = groups
        self.nodes = nodes
        self.skipped = skipped
    }
}

/// The cluster state that a plan is based on.
public struct PlanBasis: Codable, Hashable, Sendable {
    public struct ShardState: Codable, Hashable, Sendable {
        public var id: UInt32
        public var table: String
        public var start: String
        public var end: String?
        public var group: UInt32
        public var epoch: UInt32
        public var state: String

        public init(
            id: UInt32, table: String, start: String, end: String? = nil, group: UInt32,
            epoch: UInt32, state: String
        ) {
            self.id = id
            self.table = table
            self.start = start
            self.end = end
            self.group = group
            self.epoch = epoch
            self.state = state
        }
    }

    public struct GroupState: Codable, Hashable, Sendable {
        public var id: UInt32
        /// The sorted names of the nodes with a replica.
        public var nodes: [String]
        /// The leader's node. It is recorded only if the plan depends on leadership.
        public var leader: String?

        public init(id: UInt32, nodes: [String], leader: String? = nil) {
            self.id = id
            self.nodes = nodes
            self.leader = leader
        }
    }

    /// A node and disk that was chosen for a replica.
    public struct Place: Codable, Hashable, Sendable {
        /// The group that gets the replica, or nil for a group that the plan creates.
        public var group: UInt32?
        public var node: String
        public var disk: UInt8

        public init(group: UInt32? = nil, node: String, disk: UInt8) {
            self.group = group
            self.node = node
            self.disk = disk
        }
    }

    public var cluster: String
    public var shards: [ShardState] = []
    public var groups: [GroupState] = []
    /// The placements chosen for new replicas.
    public var places: [Place] = []

    public init(cluster: String, shards: [ShardState] = [], groups: [GroupState] = []) {
        self.cluster = cluster
        self.shards = shards
        self.groups = groups
    }
}

/// The load of a group or node before and after a plan is carried out.
public struct ForecastView: Codable, Sendable {
    public struct Figures: Codable, Sendable {
        /// Requests per second, or null if unknown. For a node, these are the requests of the groups that the node
        /// leads.
        public var operations: Nullable<UInt64>
        public var bytes: Nullable<UInt64>
        /// The number of shards. Set only for groups.
        public var shards: Int?
        /// The number of replicas on a node. It is set only in rebalance plans, and never for groups.
        public var replicas: Int?
        public var leaders: Int?

        public init(
            operations: Nullable<UInt64>, bytes: Nullable<UInt64>, shards: Int? = nil,
            replicas: Int? = nil, leaders: Int? = nil
        ) {
            self.operations = operations
            self.bytes = bytes
            self.shards = shards
            self.replicas = replicas
            self.leaders = leaders
        }
    }

    /// The group's ID. It is nil for a node, and for a group that the plan creates.
    public var group: UInt32?
    public var node: String?
    public var before: Figures
    public var after: Figures

    public init(group: UInt32? = nil, node: String? = nil, before: Figures, after: Figures) {
        self.group = group
        self.node = node
        self.before = before
        self.after = after
    }
}

public struct ReplacementView: Codable, Sendable {
    public var group: UInt32
    /// The node of the replaced replica, or nil if a replica is added.
    public var from: String?
    public var to: String
    public var disk: UInt8
    public var bytes: UInt64
    public var freeBytes: UInt64?
    public var skipped: [SkippedView]

    public init(
        group: UInt32, from: String? = nil, to: String, disk: UInt8, bytes: UInt64,
        freeBytes: UInt64? = nil, skipped: [SkippedView]
    ) {
        self.group = group
        self.from = from
        self.to = to
        self.disk = disk
        self.bytes = bytes
        self.freeBytes = freeBytes
        self.skipped = skipped
    }
}

/// A node or group that was rejected as a target, with the reason.
public struct SkippedView: Codable, Sendable {
    public var node: String?
    public var group: UInt32?
    public var reason: String

    public init(node: String? = nil, group: UInt32? = nil, reason: String) {
        self.node = node
        self.group = group
        self.reason = reason
    }
}
