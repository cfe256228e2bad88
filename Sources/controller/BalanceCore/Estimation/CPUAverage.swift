/// Averages of a node's CPU figures, in thousandths of the CPU that the node may use.
struct CPUAverage: Sendable {
    struct Series: Sendable {
        private static let recentSamples = 4
        private static let longSamples = 120

        private var latest: [Int] = []
        /// The long-term mean in millionths, so that small steps add up.
        private var longMean = 0
        fileprivate var samples = 0

        /// The mean over the last few seconds.
        var recent: Int { latest.reduce(0, +) / max(1, latest.count) }
        /// The mean since `restart` was last called, over at most about two minutes.
        var long: Int { (longMean + 500) / 1_000 }

        fileprivate mutating func observe(_ value: Int) {
            latest = latest.suffix(Self.recentSamples - 1) + [value]
            samples = min(samples + 1, Self.longSamples)
            longMean += (value * 1_000 - longMean) / samples
        }
    }

    /// The CPU time that the node received. It is proportional to the load, so it measures what a round achieved.
    private(set) var used = Series()
    /// The CPU time that the node asked for. It tells whether the node is short of CPU.
    private(set) var demand = Series()
    /// For how many seconds in a row the node has been saturated.
    private(set) var saturatedSeconds = 0

    mutating func observe(used: Int, demand: Int) {
        self.used.observe(used)
        self.demand.observe(demand)
        saturatedSeconds = demand >= Thresholds.saturatedCPU ? saturatedSeconds + 1 : 0
    }

    mutating func restart() {
        used.samples = 0
        demand.samples = 0
    }
}
