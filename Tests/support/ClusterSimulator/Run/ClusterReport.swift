// The result of one seeded run.

public struct ClusterReport: Codable, Sendable {
    public let options: ClusterOptions
    /// Nil if the run passed.
    public var failure: ClusterFailure?
    /// Covers every event. Equal options give equal digests.
    public var digest: UInt64 = 0
    public var simulatedMilliseconds: UInt64 = 0
    public var events: UInt64 = 0
    /// Including those that found no target.
    public var disturbances = 0
    public var coverage = Coverage()
    /// The last faults, requests and decisions, oldest first.
    public var recentNotes: [String] = []

    public init(options: ClusterOptions, failure: ClusterFailure? = nil) {
        self.options = options
        self.failure = failure
    }

    /// Removes kinds of disturbances, then the last disturbances, then time, while the same rule is
    /// violated. Each attempt is one call of `run`.
    public func shrunk(
        run: (ClusterOptions) -> ClusterReport = { SeededRun.run($0) },
        progress: (ClusterReport) -> Void = { _ in }
    ) -> ClusterReport {
        guard let rule = failure?.rule else { return self }
        var smallest = self
        func stillFails(_ change: (inout ClusterOptions) -> Void) -> Bool {
            var options = smallest.options
            change(&options)
            let report = run(options)
            guard report.failure?.rule == rule else { return false }
            smallest = report
            progress(report)
            return true
        }
        if !options.kinds.isEmpty, !stillFails({ $0.kinds = [] }) {
            for kind in options.kinds { _ = stillFails { $0.kinds.removeAll { $0 == kind } } }
        }
        var count = smallest.disturbances
        var step = (count + 1) / 2
        while step > 0 {
            if step <= count, stillFails({ $0.disturbancesMax = count - step }) {
                count -= step
            } else {
                step /= 2
            }
        }
        while smallest.options.seconds > 1, stillFails({ $0.seconds /= 2 }) {}
        return smallest
    }
}
