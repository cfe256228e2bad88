// When balancing starts and stops. All ratios are in thousandths.

enum Thresholds {
    /// Of the target level: a node above this starts a round.
    static let start = 1_100
    /// Of the target level: a round relieves nodes down to this. The gap to `start` is the hysteresis.
    static let stop = 1_035
    /// Of the node's level: what a round must gain to be worth starting.
    static let roundGain = 50
    /// Of the node's level: what a split must gain. A replica move must gain twice as much.
    static let stepGain = 15

    /// Of `busyCost`: a node below this is never relieved.
    static let light = 100
    /// Of `busyCost`: from this on data is copied after `rebalanceSustain`.
    static let moderate = 500
    /// Of one core: a node that uses this much is busy whatever its estimated cost.
    static let busyCPU = 500
    /// Of one core: a node that uses this much is overloaded even if all others are too.
    static let saturatedCPU = 850
}
