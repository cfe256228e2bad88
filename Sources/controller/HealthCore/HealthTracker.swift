import KVBase

/// Turns the findings of successive checks into reports, and remembers when each finding and the health state began.
/// One tracker serves one term of a controller.
public struct HealthTracker: Sendable {
    /// Daemons that have not reported this long after a takeover are treated as down.
    public static let takeoverGrace = Nanoseconds.seconds(5)
    /// How long a finding must have lasted to be listed in `HealthReport.masked` when a worse finding hides it. A
    /// shorter one is just a stage on the way to the worse problem.
    private static let maskableAfterMillis: UInt64 = 10_000

    private var startedAt: Instant?
    private var isTakingOver = true
    private var current: (state: HealthState, since: UInt64)?
    private var onsets = Onsets()
    /// When each current finding began, in milliseconds since 1970. Its iteration order is never used.
    private var startTimes: [Finding.Identity: UInt64] = [:]
    /// The findings of the previous report that a worse finding could hide, or was already hiding
    /// (`HealthReport.masked`).
    private var maskable: [Finding] = []

    public init() {}

    /// Ranks and dates the findings. `awaitsReports` means that some daemons have not reported to
    /// this controller yet. `wallClock` is in milliseconds since 1970.
    public mutating func report(
        _ findings: [Finding], awaitsReports: Bool = false, now: Instant, wallClock: UInt64
    ) -> HealthReport {
        let start = startedAt ?? now
        startedAt = start
        isTakingOver = isTakingOver && awaitsReports && now - start < Self.takeoverGrace

        onsets.record(findings, at: now - start, wallClock: wallClock)
        var entries = Ranking.rank(findings, onsets: onsets)
        // Every node looks down to a new controller. Those findings stay, so that scripts keep waiting.
        if isTakingOver { entries = Ranking.rank([Self.takeover], onsets: onsets) + entries }
        let state = isTakingOver ? .unknown : entries.lazy.map(\.state).max() ?? .healthy
        let since = current.flatMap { $0.state == state ? $0.since : nil } ?? wallClock
        current = (state, since)

        let reason = state == .healthy ? nil : entries.first { $0.state == state }?.finding
        let ranked = dated(entries.map(\.finding), wallClock: wallClock)
        return HealthReport(
            state: state, since: since,
            summary: reason.map { $0.headline ?? $0.text } ?? "no problems found",
            findings: ranked, masked: masked(by: ranked, wallClock: wallClock),
            isProvisional: isTakingOver)
    }

    private mutating func dated(_ findings: [Finding], wallClock: UInt64) -> [Finding] {
        let previous = exchange(&startTimes, with: [:])
        return findings.map { finding in
            var finding = finding
            let began = wallClock - min(wallClock, finding.age.count / 1_000_000)
            finding.since = previous[finding.identity] ?? finding.since ?? began
            startTimes[finding.identity] = finding.since
            return finding
        }
    }

    private mutating func masked(by findings: [Finding], wallClock: UInt64) -> [Finding] {
        let masked = maskable.filter { finding in
            let subject = Array(finding.identity.subjects.prefix(1))
            return startTimes[finding.identity] == nil
                && finding.code.maskedBy.contains {
                    startTimes[Finding.Identity(code: $0, subjects: subject)] != nil
                }
        }
        let lasting = findings.filter {
            !$0.code.maskedBy.isEmpty
                && ($0.since ?? wallClock) + Self.maskableAfterMillis <= wallClock
        }
        maskable = masked + lasting
        return masked
    }

    private static let takeover = Finding(
        .telemetryMissing, .notice,
        text: "the active controller has just taken over, and not all daemons have reported yet",
        advice: "retry in a few seconds")
}
