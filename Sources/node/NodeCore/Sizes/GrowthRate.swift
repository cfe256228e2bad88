// How much a write changes the size of a table, learned from the segments that were read again.

/// A put does not look up the record that it replaces, so only a scan can tell inserts from overwrites. The median
/// keeps one unusual segment, such as the end of a table that is appended to, from standing for all others.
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

    /// Nil while there are too few samples.
    var median: Sample? {
        guard samples.count >= Self.samplesMin else { return nil }
        return samples.sorted { $0.bytes < $1.bytes }[samples.count / 2]
    }
}
