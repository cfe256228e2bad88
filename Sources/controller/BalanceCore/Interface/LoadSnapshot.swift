// What the balancer is told about nodes and groups.

import KVBase

public struct LoadSnapshot: Sendable {
    public struct Node: Sendable {
        public var id: NodeID
        /// Relative capacity, in any unit.
        public var weight: Int
        /// The node's zone and host. Equal numbers mean the same failure domain.
        public var zone: Int
        public var host: Int
        /// Whether the node may lead groups. It is false while the node is down, unstable, on probation or in
        /// maintenance; such a node does not count towards the mean load.
        public var mayLead = true
        /// Whether load balancing may place new replicas on the node.
        public var mayReceive = true
        /// The size in bytes of the largest new replica that fits on the node.
        public var freeSpace = Int.max
        /// The node's measured CPU utilization, in thousandths of `cpuLimit`, or nil if it reports none.
        public var cpu: Int?
        /// The CPU that the node asked for, including what it was denied, in thousandths of what it can get. If nil,
        /// it equals `cpu`.
        public var demand: Int?
        /// The CPU that the node may use for requests, in thousandths of one core.
        public var cpuLimit = 1_000
        /// The node's weight for balancing replica counts, where 0 asks for the node to be emptied. It is nil while the
        /// node is excluded from that balancing.
        public var replicaWeight: Int?
        /// Whether the node can take new replicas. Unlike `mayReceive`, it ignores the waiting times and limits of load
        /// balancing.
        public var takesReplicas = true
        /// The number of groups that the node will lead once the running leader transfers are done.
        public var leaders = 0
        /// The number of shards that are moving to groups that the node leads.
        public var incomingMoves = 0
        /// Whether the node's load report lists the maximum number of shards, so that further busy ones may be missing.
        public var isReportFull = false

        public init(id: NodeID, weight: Int, zone: Int, host: Int) {
            self.id = id
            self.weight = weight
            replicaWeight = weight
            self.zone = zone
            self.host = host
        }
    }

    public struct Group: Sendable {
        public var id: GroupID
        /// Identifies the group's engine and replica count. Shards move only between groups with the same number.
        public var kind: Int
        public var members: [NodeID]
        /// The leader's node. It is nil during an election, and always for a leaderless group.
        public var leader: NodeID?
        public var bytes: Int
        /// The load as last reported, not smoothed. It is nil without a recent report.
        public var load: Load?
        public var isLeaderless = false
        /// Whether any operation or leader transfer involves the group. Proposals do not count.
        public var isBusy = false
        public var mayTransferLeader = true
        /// Followers that cannot become the leader now.
        public var unready: [NodeID] = []
        public var mayMoveReplica = true
        /// The bytes of shards that the group can receive, or nil if it may receive no shards.
        public var freeSpace: Int? = .max
        /// Identifies the group's disks. Shards move without copying between groups with the same
        /// number. It is nil if every move of this group copies.
        public var diskSet: Int?
        public var shardCount = 0
        /// The measured size of the group's shards, or nil until a leader has measured it. Unlike `bytes`, it excludes
        /// estimates and the retained copies of shards that have moved away.
        public var shardBytes: Int?
        /// Whether the group has all its replicas.
        public var isComplete = true
        /// Why the group's shards must not be split or moved, or nil unless a higher-priority goal has reserved them.
        var shardObstacle: Obstacle?

        public init(
            id: GroupID, kind: Int, members: [NodeID], leader: NodeID?, bytes: Int, load: Load?
        ) {
            self.id = id
            self.kind = kind
            self.members = members
            self.leader = leader
            self.bytes = bytes
            self.load = load
        }
    }

    /// The nodes other than spares, in order of ID.
    public var nodes: [Node]
    /// All groups, including idle ones, in order of ID.
    public var groups: [Group]
    public var policy: BalancePolicy

    public init(nodes: [Node], groups: [Group], policy: BalancePolicy) {
        self.nodes = nodes
        self.groups = groups
        self.policy = policy
    }
}
