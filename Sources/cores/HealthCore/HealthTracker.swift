// Turns the findings of successive checks into reports.

import KVBase

/// Remembers when each current finding and the state began. One tracker serves one term of a controller.
public struct HealthTracker: Sendable {
    /// Daemons that have not reported this long after a takeover are treated as down.
    public static let takeoverGrace = Nanoseconds.seconds(5)

    private var startedAt: Instant?
    private var isTakingOver = true
    private var current: (state: HealthState, since: UInt64)?
    /// For look-up only.
    private var onsets: [Finding.Identity: UInt64] = [:]

    public init() {}

    /// `awaitsReports`: some daemons have not reported to this controller. `wallClock` is in Unix milliseconds.
    public mutating func report(
        _ findings: [Finding], awaitsReports: Bool = false, now: Instant, wallClock: UInt64
    ) -> HealthReport {
        let start = startedAt ?? now
        startedAt = start
        isTakingOver = isTakingOver && awaitsReports && now - start < Self.takeoverGrace

        var entries = Ranking.rank(findings)
        // Every node looks down to a new controller. Those findings stay, so that scripts keep waiting.
        if isTakingOver { entries = Ranking.rank([Self.takeover]) + entries }
        let state = isTakingOver ? .unknown : entries.lazy.map(\.state).max() ?? .healthy
        let since = current.flatMap { $0.state == state ? $0.since : nil } ?? wallClock
        current = (state, since)

        let reason = state == .healthy ? nil : entries.first { $0.state == state }?.finding
        return HealthReport(
            state: state, since: since,
            summary: reason.map { $0.headline ?? $0.text } ?? "no problems found",
            findings: dated(entries.map(\.finding), wallClock: wallClock),
            isProvisional: isTakingOver)
    }

    private mutating func dated(_ findings: [Finding], wallClock: UInt64) -> [Finding] {
        let previous = exchange(&onsets, with: [:])
        return findings.map { finding in
            var finding = finding
            finding.since = previous[finding.identity] ?? finding.since ?? wallClock
            onsets[finding.identity] = finding.since
            return finding
        }
    }

    private static let takeover = Finding(
        .telemetryMissing, .notice,
        text: "the active controller has just taken over, and not all daemons have reported yet",
        advice: "retry in a few seconds")
}
