/// Estimates the growth of the cluster's disk usage. It sums the changes that each node reports, so
/// that a node that joins or goes silent does not look like growth.
struct DiskGrowth: Sendable {
    private static let sampleMillis = 300_000
    private static let dayMillis = 86_400_000
    /// The fewest samples from which growth is estimated. They cover half an hour.
    private static let samplesMin = 7

    /// The sum of all changes in disk usage. It wraps around, and only differences are used.
    private var total: UInt64 = 0
    private var samples: [(time: Int, total: UInt64)] = []

    mutating func record(from old: ResourceUsage, to new: ResourceUsage, at time: Int) {
        // A change in size of over 1 % means that a disk was added or lost. Some file systems vary slightly in size.
        if max(old.limit, new.limit) - min(old.limit, new.limit) <= old.limit / 100 {
            total &+= new.used &- old.used
        }
        if let last = samples.last, time - last.time < Self.sampleMillis { return }
        samples.removeAll { time - $0.time > Self.dayMillis }
        samples.append((time, total))
    }

    /// The growth in bytes per day: the median rate over all periods that are a quarter as long as the sampled history.
    /// A single jump, as from an import or a repair, falls into too few periods to move the median. Nil with less than
    /// half an hour of samples, or without growth.
    var bytesPerDay: UInt64? {
        guard samples.count >= Self.samplesMin else { return nil }
        let rates = zip(samples, samples.dropFirst(samples.count / 4)).map { early, late in
            UInt64(clamping: Int64(bitPattern: late.total &- early.total))
                .scaled(by: UInt64(Self.dayMillis), over: UInt64(late.time - early.time))
        }
        let median = rates.sorted()[(rates.count - 1) / 2]
        return median > 0 ? median : nil
    }
}
