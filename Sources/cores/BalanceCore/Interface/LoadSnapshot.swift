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
        public var room = Int.max
        /// Its measured utilization, in thousandths of `cpuLimit`.
        public var cpu: Int?
        /// The CPU that it may use for requests, in thousandths of one core.
        public var cpuLimit = 1_000

        public init(id: NodeID, weight: Int, zone: Int, host: Int) {
            self.id = id
            self.weight = weight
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
        /// An operation or a leader transfer, whoever started it, involves the group. Proposals do
        /// not count.
        public var isBusy = false
        public var mayTransferLeader = true
        /// Followers that cannot become the leader now.
        public var unready: [NodeID] = []
        public var mayMoveReplica = true
        /// Bytes of shards that it can take; nil if it may take none.
        public var room: Int? = .max
        /// Groups with the same number share their disks, so shards move between them without copying.
        /// Nil if every move of this group copies.
        public var diskSet: Int?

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
