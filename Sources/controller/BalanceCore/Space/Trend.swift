import KVBase

/// Estimates how fast a size in bytes grows. It measures over half a minute, to notice a sudden load, and over half an
/// hour, to smooth out pauses and late reports.
struct Trend: Sendable {
    /// Samples of a running total, oldest first. Times are in milliseconds.
    private struct Window: Sendable {
        private var samples: [(time: Int, total: Int)] = [(0, 0)]
        private(set) var bytesPerHour = 0

        var span: Int { samples[samples.count - 1].time - samples[0].time }

        /// Adds a sample of the running total, unless the last is less than `spacing` ms old, and updates
        /// `bytesPerHour`. The rate is the lowest among the window's thirds, so a single jump or burst does not count.
        mutating func add(_ total: Int, at time: Int, spacing: Int, countMax: Int) {
            guard time - samples[samples.count - 1].time >= spacing else { return }
            if samples.count == countMax { samples.removeFirst() }
            samples.append((time, total))
            let steps = samples.count - 1
            guard steps >= 3 else { return }
            var least = Trend.bytesMax
            for third in 0..<3 {
                let (from, to) = (samples[steps * third / 3], samples[steps * (third + 1) / 3])
                least = min(least, (to.total &- from.total).scaled(hour, of: to.time - from.time))
            }
            bytesPerHour = max(0, least)
        }
    }

    /// Bounds rates and forecasts, so that their sums cannot overflow.
    private static let bytesMax = 1 << 48

    private var time = 0
    private var total = 0
    private var short = Window()
    private var medium = Window()
    private var long = Window()

    /// A copy of this trend that ignores short bursts, because its short-term rate is measured over three minutes.
    var steady: Trend {
        var trend = self
        trend.short = medium
        return trend
    }

    var bytesPerHour: Int { max(short.bytesPerHour, long.bytesPerHour) }

    mutating func add(_ bytes: Int, over duration: Nanoseconds) {
        time += Int(duration.count / 1_000_000)
        total &+= bytes
        short.add(total, at: time, spacing: 4_000, countMax: 7)
        medium.add(total, at: time, spacing: 30_000, countMax: 7)
        long.add(total, at: time, spacing: 120_000, countMax: 16)
    }

    /// Predicts the growth in bytes within `horizon`. Bulk loads end, so the short-term rate is extrapolated for at
    /// most ten minutes, and the long-term rate for twenty times the period over which it was measured.
    func growth(within horizon: Nanoseconds) -> Int {
        let horizon = Int(horizon.count / 1_000_000)
        return min(
            Self.bytesMax,
            max(
                short.bytesPerHour.scaled(min(horizon, hour / 6), of: hour),
                long.bytesPerHour.scaled(min(horizon, 20 * long.span), of: hour)))
    }
}

/// An hour in milliseconds.
private let hour = 3_600_000
