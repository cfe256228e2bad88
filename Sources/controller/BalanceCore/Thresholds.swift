// When balancing starts and stops. All ratios are in thousandths.

public enum Thresholds {
    /// Of the target level: a node above this starts a round.
    static let start = 1_100
    /// Of the target level: a round relieves nodes down to this. The gap to `start` is the hysteresis.
    static let stop = 1_035
    /// Of the target level: no data is copied for a node below this.
    static let copy = 1_045
    /// Of the target level: what a copy is sized to leave. Cuts are imprecise, and a surplus would have to move back.
    static let aim = 1_025
    /// Of the node's level: what a round must gain to be worth starting.
    static let roundGain = 50
    /// Of the node's level: what a split must gain. A replica move must gain twice as much.
    static let stepGain = 15

    /// In microseconds per second: a node with a lower level is never relieved.
    static let lightCost = 2_000
    /// In microseconds per second: from this level on, an operator's rebalance copies data.
    static let requestedCost = 10_000
    /// Of the load that makes a node busy: copies spread a load no thinner than this.
    static let thin = 150
    /// Of `busyCPU`: from this on data is copied after `rebalanceSustain`.
    static let moderateCPU = 700
    /// Of `busyRate`: likewise.
    static let moderateRate = 500
    /// Of a threshold of utilization: a node that has crossed it stays beyond it down to this.
    static let release = 900
    /// Of a node's CPU: one that uses this much is overloaded even if all others are too.
    public static let saturatedCPU = 850
}
