// Totals over many seeded runs.

public struct ClusterSummary {
    /// Failures of one rule whose texts start alike, apart from numbers.
    private struct FailureGroup {
        var count = 0
        var seeds: [UInt64] = []
    }

    private static let groupsMax = 200
    private static let seedsPerGroupMax = 8
    private static let wordsCompared = 8

    public private(set) var passed = 0
    public private(set) var failed = 0
    public private(set) var simulatedMilliseconds: UInt64 = 0
    public private(set) var coverage = Coverage()
    private var groups: [String: FailureGroup] = [:]

    public init() {}

    public mutating func add(_ report: ClusterReport) {
        simulatedMilliseconds += report.simulatedMilliseconds
        coverage.add(report.coverage)
        guard let failure = report.failure else {
            passed += 1
            return
        }
        failed += 1
        let words = failure.text.split(whereSeparator: \.isWhitespace).prefix(Self.wordsCompared)
            .map { $0.contains(where: \.isNumber) ? "#" : $0 }
        var pattern = "\(failure.rule): \(words.joined(separator: " "))"
        if groups[pattern] == nil, groups.count >= Self.groupsMax { pattern = "others" }
        var group = groups[pattern] ?? FailureGroup()
        group.count += 1
        if group.count <= Self.seedsPerGroupMax { group.seeds.append(report.options.seed) }
        groups[pattern] = group
    }

    /// One line per group of failures with its first seeds, the largest group first.
    public var failureLines: [String] {
        groups.sorted { ($1.value.count, $0.key) < ($0.value.count, $1.key) }.map {
            pattern, group in
            "\(group.count) x \(pattern) (seeds \(group.seeds.map(String.init).joined(separator: ", ")))"
        }
    }
}
