/// Averages of a node's CPU use. All values are in thousandths of the CPU that the node may use.
struct CPUAverage: Sendable {
    private static let recentSamples = 4
    private static let longSamples = 120

    private var latest: [Int] = []
    /// The long-term mean in millionths, so that small steps add up.
    private var longMean = 0
    private var samples = 0

    /// For how many seconds in a row the node has been saturated.
    private(set) var saturatedSeconds = 0

    /// The mean CPU utilization over the last few seconds, in thousandths.
    var recent: Int { latest.reduce(0, +) / max(1, latest.count) }
    /// The mean CPU utilization in thousandths since `restart` was last called, over at most about two minutes.
    var long: Int { (longMean + 500) / 1_000 }

    mutating func observe(_ utilization: Int) {
        latest = latest.suffix(Self.recentSamples - 1) + [utilization]
        saturatedSeconds = utilization >= Thresholds.saturatedCPU ? saturatedSeconds + 1 : 0
        samples = min(samples + 1, Self.longSamples)
        longMean += (utilization * 1_000 - longMean) / samples
    }

    mutating func restart() { samples = 0 }
}
