// When balancing starts and stops. All ratios are in thousandths.

public enum Thresholds {
    /// A balancing round starts for a node whose load exceeds this many thousandths of the target level.
    static let start = 1_100
    /// A round relieves nodes down to this many thousandths of the target level. The gap to `start` is the hysteresis.
    static let stop = 1_035
    /// No data is copied to relieve a node whose load is below this many thousandths of the target level.
    static let copy = 1_045
    /// A shard move aims to leave its source node at this many thousandths of the target level. It errs on the high
    /// side, since split keys are imprecise and any surplus would have to move back.
    static let aim = 1_025
    /// A round starts only if it would lower a node's load by more than this many thousandths.
    static let roundGain = 50
    /// A split must lower the node's load by this many thousandths, and a replica move by twice as many.
    static let stepGain = 15

    /// A node whose level is below this many CPU microseconds per second is never relieved.
    static let lightCost = 2_000
    /// An operator's rebalance copies data for a node whose level reaches this many CPU microseconds per second.
    static let requestedCost = 10_000
    /// No data is copied to bring a node below this many thousandths of the load at which it counts as busy.
    static let thin = 150
    /// Once a node's CPU utilization reaches this many thousandths of `BalancePolicy.busyCPU`, data is copied to
    /// relieve it if the imbalance lasts for `rebalanceSustain`.
    static let moderateCPU = 700
    /// Once a node's request rate reaches this many thousandths of `BalancePolicy.busyRate`, data is copied to relieve
    /// it if the imbalance lasts for `rebalanceSustain`.
    static let moderateRate = 500
    /// A node that has exceeded a utilization threshold counts as above it until it falls below this many thousandths
    /// of that threshold.
    static let release = 900
    /// A node that uses this many thousandths of its CPU is saturated. It can then be reported as overloaded even if it
    /// has no more load than the other nodes.
    public static let saturatedCPU = 850
}
