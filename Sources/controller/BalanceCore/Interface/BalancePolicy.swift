// The operator's settings, as far as they concern balancing.

import KVBase

public struct BalancePolicy: Hashable, Sendable {
    public enum Mode: Hashable, Sendable { case off, propose, auto }

    /// The CPU utilization, in thousandths, from which data is copied at once to relieve a node.
    public var busyCPU: Int
    /// If set, a node that leads this many requests per second is busy, whatever its utilization.
    public var busyRate: Int?
    /// The bytes that balancing may copy per hour. A move counts once, however many replicas receive the data.
    public var budget: Int
    /// The mode for splits and shard moves that relieve a busy node.
    public var relief = Mode.auto
    /// The mode for leader transfers and replica moves, and for splits and shard moves while no node is busy.
    public var rebalance = Mode.auto
    /// How long a node must be busy before data is copied to relieve it. If nil, the balancer chooses 6 to 21 s,
    /// depending on the amount of data.
    public var reliefSustain: Nanoseconds?
    /// How long the load must be uneven before data is copied to relieve a node that is loaded but not busy.
    public var rebalanceSustain = Nanoseconds.seconds(300)
    /// The requests per second above which no step may push a group (`split.rate`), or nil if the operator has set no
    /// limit.
    public var groupRateMax: Int?
    /// The size in bytes above which shards are split. The sizes of groups may differ by half of this value.
    public var splitBytes = Int.max
    /// Whether a rebalance that an operator started is running. It runs even if `relief` and `rebalance` are off.
    public var isRebalancing = false
    /// Whether the plan is for an operator's rebalance. The rules go on planning while one is paused.
    public var isRequested = false
    /// Whether shards may be split, and groups formed, to even out the nodes' bytes.
    public var maySplitForBytes = true
    /// Whether an operator has paused an operation that a rule started. It may stay paused for days, so nothing waits
    /// for it.
    public var hasPausedStep = false
    /// How many more splits and shard moves may start now.
    public var shardSlots = Int.max
    /// How many more replica moves may start now.
    public var replicaSlots = Int.max

    /// The smallest difference in bytes for which the rules copy data by themselves.
    var stepBytes: Int { splitBytes / 8 }

    public init(busyCPU: Int, budget: Int) {
        self.busyCPU = busyCPU
        self.budget = budget
    }
}
