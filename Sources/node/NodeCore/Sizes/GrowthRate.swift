/// Estimates how much a write changes a table's size, from rescanned key ranges, since a put does not know whether it
/// inserts or overwrites. The median keeps one unusual range, such as the end of a growing table, from dominating.
struct GrowthRate: Sendable {
    /// The change in size per `unit` writes, which is negative where records are deleted.
    struct Sample: Sendable {
        var bytes: Int
        var records: Int
    }

    static let unit = 1_024
    private static let samplesMin = 3
    private static let samplesMax = 15

    private var samples: [Sample] = []

    mutating func add(_ sample: Sample) {
        if samples.count == Self.samplesMax { samples.removeFirst() }
        samples.append(sample)
    }

    /// The sample with the median change in bytes, or nil while there are too few samples.
    var median: Sample? {
        guard samples.count >= Self.samplesMin else { return nil }
        return samples.sorted { $0.bytes < $1.bytes }[samples.count / 2]
    }
}
