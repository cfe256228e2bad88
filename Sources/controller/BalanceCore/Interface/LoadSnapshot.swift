// What the balancer is told about nodes and groups.

import KVBase

public struct LoadSnapshot: Sendable {
    public struct Node: Sendable {
        public var id: NodeID
        /// Relative capacity, in any unit.
        public var weight: Int
        /// Equal numbers mean the same failure domain.
        public var zone: Int
        public var host: Int
        /// False for a node that is down, unsettled, on probation or in maintenance. Such a node
        /// does not count towards the mean.
        public var mayLead = true
        /// Whether it may get new replicas.
        public var mayReceive = true
        /// The size of the largest new replica that fits.
        public var freeSpace = Int.max
        /// Its measured utilization, in thousandths of `cpuLimit`.
        public var cpu: Int?
        /// The CPU that it may use for requests, in thousandths of one core.
        public var cpuLimit = 1_000
        /// Its weight for the count of replicas, where 0 asks for it to be emptied. Nil while its count is left alone.
        public var replicaWeight: Int?
        /// Like `mayReceive`, but without the waiting times and limits of balancing by cost.
        public var takesReplicas = true
        /// Whether the node's clock is ahead. It then takes replicas, but cannot lead a new group.
        public var isClockAhead = false
        /// The groups that it leads once the transfers under way are done.
        public var leaders = 0
        /// The number of shards that are moving to groups that it leads.
        public var incomingMoves = 0
        /// It may have more busy shards than its report names.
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
        /// Shards move only between groups with the same number.
        public var kind: Int
        public var members: [NodeID]
        /// Nil during an election, and always for a leaderless group.
        public var leader: NodeID?
        public var bytes: Int
        /// As last reported, not smoothed. Nil without a recent report.
        public var load: Load?
        public var isLeaderless = false
        /// Whether any operation or leader transfer involves the group. Proposals do not count.
        public var isBusy = false
        public var mayTransferLeader = true
        /// Followers that cannot become the leader now.
        public var unready: [NodeID] = []
        public var mayMoveReplica = true
        /// Bytes of shards that it can take; nil if it may take none.
        public var freeSpace: Int? = .max
        /// Groups with the same number share their disks, so shards move between them without copying.
        /// Nil if every move of this group copies.
        public var diskSet: Int?
        public var shardCount = 0
        /// Unlike `bytes`, without former shards and guesses. Nil unless it has a leader that has counted them.
        public var shardBytes: Int?
        /// It has all its replicas.
        public var isComplete = true
        /// Set by an earlier goal that keeps the group's shards for itself.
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

    /// In order of ids, without spares.
    public var nodes: [Node]
    /// In order of ids, idle ones included.
    public var groups: [Group]
    public var policy: BalancePolicy

    public init(nodes: [Node], groups: [Group], policy: BalancePolicy) {
        self.nodes = nodes
        self.groups = groups
        self.policy = policy
    }
}
