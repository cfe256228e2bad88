// RK092: connected daemons send no telemetry.

import KVBase

public struct MissingTelemetryCheck: Sendable {
    private static let silenceMax = Nanoseconds.seconds(10)
    /// The longest expected gap between calls of `observe`. A longer gap means that the controller itself stalled and
    /// has reports left to read, so all silences are timed anew.
    private static let gapMax = Nanoseconds.seconds(3)

    /// Since when each daemon has been expected to report. Its iteration order is never used.
    private var expectedSince: [Subject: Instant] = [:]
    private var observedAt = Instant.origin

    public init() {}

    /// Returns a finding about the daemons that have sent no telemetry for `silenceMax`. Call this
    /// once a second with all that should be reporting, and the age of their latest reports.
    public mutating func observe(_ daemons: [(daemon: Subject, age: Nanoseconds?)], now: Instant)
        -> Finding?
    {
        let previous = now - observedAt > Self.gapMax ? [:] : expectedSince
        (expectedSince, observedAt) = ([:], now)
        var silent: [Subject] = []
        for (daemon, age) in daemons {
            let since = previous[daemon] ?? now
            expectedSince[daemon] = since
            if min(age ?? Self.silenceMax, now - since) >= Self.silenceMax { silent.append(daemon) }
        }
        guard !silent.isEmpty else { return nil }
        return Finding(
            .telemetryMissing, .notice, related: silent,
            text:
                "no telemetry from \(silent.map(\.name).abbreviated()): errors and latency there are unknown",
            advice:
                "the connection is still open, so check whether the process or its machine hangs")
    }
}
