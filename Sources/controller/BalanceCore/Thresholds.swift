// When balancing starts and stops. All ratios are in thousandths.

public enum Thresholds {
    /// A node above this share of the target level starts a round.
    static let start = 1_100
    /// A round relieves nodes to this share of the target. The gap to `start` is the hysteresis.
    static let stop = 1_035
    /// No data is copied for a node below this share of the target level.
    static let copy = 1_045
    /// A copy aims to leave this share of the target level, since cuts are imprecise and a surplus
    /// would have to move back.
    static let aim = 1_025
    /// A round must gain this share of the node's level to be worth starting.
    static let roundGain = 50
    /// A split must gain this share of the node's level, and a replica move twice as much.
    static let stepGain = 15

    /// A node whose level is below this many CPU microseconds per second is never relieved.
    static let lightCost = 2_000
    /// An operator's rebalance copies data for a node whose level reaches this many CPU microseconds per second.
    static let requestedCost = 10_000
    /// Copies spread a load no thinner than this share of the load that makes a node busy.
    static let thin = 150
    /// From this share of `busyCPU` on, data is copied after `rebalanceSustain`.
    static let moderateCPU = 700
    /// From this share of `busyRate` on, data is copied after `rebalanceSustain`.
    static let moderateRate = 500
    /// A node counts as above a utilization threshold until it falls to this share of the threshold.
    static let release = 900
    /// A node that uses this share of its CPU is overloaded, even if all others are too.
    public static let saturatedCPU = 850
}
