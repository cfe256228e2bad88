import KVBase

/// When a problem began, as evidence of cause and effect. Times are relative to the first report of a controller's
/// term. A problem that began before that report gets time zero, because most checks know nothing about earlier times.
struct Onset: Sendable {
    /// An effect that begins this soon after a cause coincides with it.
    private static let coincidence = Nanoseconds.seconds(60)

    /// When the problem first began, ignoring short interruptions.
    var first = Nanoseconds.zero
    /// When the current, uninterrupted episode of the problem began.
    var latest = Nanoseconds.zero

    /// Whether this problem may have begun before `effect`, if it is detected up to `delay` late.
    func mayPrecede(_ effect: Onset, delay: Nanoseconds) -> Bool { first <= effect.latest + delay }

    func isSoonFollowed(by effect: Onset) -> Bool { effect.latest - latest <= Self.coincidence }
}

/// Tracks when each finding began (its `Onset`) across successive health reports, by the monotonic clock.
struct Onsets: Sendable {
    /// A cause that comes and goes keeps its onset across gaps up to this long, since its effects outlast them.
    private static let gapMax = Nanoseconds.seconds(60)

    private struct Record {
        var onset: Onset
        var seenAt: Nanoseconds
        var canExplain: Bool
        var nodes: [Subject]
    }

    /// The current and recently absent findings. Its iteration order is never used.
    private var records: [Finding.Identity: Record] = [:]
    private var recordedAt = Nanoseconds.zero

    subscript(finding: Finding) -> Onset { records[finding.identity]?.onset ?? Onset() }

    /// Updates the onsets from the findings of a new report. `time` is the time since the first report, and `wallClock`
    /// is in milliseconds since 1970.
    mutating func record(_ findings: [Finding], at time: Nanoseconds, wallClock: UInt64) {
        var current = records.filter { time - $0.value.seenAt <= Self.gapMax }
        for finding in findings {
            let age = finding.since.map { Self.age(since: $0, wallClock) } ?? finding.age
            var onset = Onset(first: time - age, latest: time - age)
            let isAboutReplicas = [.underReplicated, .groupUnavailable].contains(finding.code)
            let nodes = isAboutReplicas ? finding.subjects.filter { $0.kind == .node } : []
            // A limit that has been near for days becomes a problem only when it is reached.
            if let old = records[finding.identity], old.canExplain || !finding.canExplain {
                if old.seenAt == recordedAt {
                    onset = old.onset
                    // A group that loses another replica has a new problem, with a cause of its own.
                    if !nodes.allSatisfy(old.nodes.contains) { onset.latest = time }
                } else if time - old.seenAt <= Self.gapMax {
                    onset.first = min(onset.first, old.onset.first)
                }
                // A cause that falls just below its limit is interrupted, like one that disappears.
                if old.canExplain, !finding.canExplain, time - old.seenAt <= Self.gapMax {
                    continue
                }
            }
            current[finding.identity] = Record(
                onset: onset, seenAt: time, canExplain: finding.canExplain, nodes: nodes)
        }
        (records, recordedAt) = (current, time)
    }

    private static func age(since: UInt64, _ wallClock: UInt64) -> Nanoseconds {
        .milliseconds(min(wallClock - min(since, wallClock), 1 << 40))
    }
}
