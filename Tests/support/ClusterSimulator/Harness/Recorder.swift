// Collects the outcome of a simulation from all of its parts.

/// The first failure, coverage counts and the trace.
public final class Recorder {
    private static let recentNotesMax = 100

    public private(set) var failure: ClusterFailure?
    public private(set) var coverage = Coverage()
    /// Oldest first. Printed after a failure.
    public private(set) var recentNotes: [String] = []
    private let milliseconds: () -> UInt64
    private let output: ((String) -> Void)?

    /// `output` receives the trace. Tracing must not change the run.
    public init(milliseconds: @escaping () -> UInt64, output: ((String) -> Void)? = nil) {
        self.milliseconds = milliseconds
        self.output = output
    }

    public var isTracing: Bool { output != nil }

    /// Ends the simulation after the current event. Later failures are ignored.
    public func fail(_ rule: ClusterRule, _ text: String) {
        guard failure == nil else { return }
        failure = ClusterFailure(rule: rule, text: text, time: milliseconds())
        trace("violation of \(rule): \(text)")
    }

    public func count(_ name: String, _ count: Int = 1) { coverage.add(name, count) }

    /// Records an infrequent event: a fault, an operator's request or a controller's decision.
    public func record(_ text: String) {
        if recentNotes.count == Self.recentNotesMax { recentNotes.removeFirst() }
        recentNotes.append("\(milliseconds()) \(text)")
        trace(text)
    }

    /// Records a frequent event, such as a log message or a reply, if tracing is on.
    public func trace(_ text: @autoclosure () -> String) { output?("\(milliseconds()) \(text())") }
}
