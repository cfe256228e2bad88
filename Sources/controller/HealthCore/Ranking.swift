// Links effects to their causes, and orders findings so that the first one names the cause of the worst problem.

enum Ranking {
    /// A finding, with the worst health state and urgency among itself and all findings that it causes.
    struct Entry {
        var finding: Finding
        var state: HealthState
        fileprivate var urgency: Urgency
    }

    /// The sort key of findings: their severity, except that an incident (`isIncident`) ranks at least above cautions,
    /// and missing data at least above risks.
    fileprivate enum Urgency: Comparable {
        case notice, caution, incident, risk, missingData, impaired, warning, critical, outage

        init(_ finding: Finding) {
            self =
                switch finding.severity {
                case .notice: .notice
                case .caution: .caution
                case .risk: .risk
                case .impaired: .impaired
                case .warning: .warning
                case .critical: finding.code.isOutage ? .outage : .critical
                }
            if finding.code.isIncident { self = max(self, .incident) }
            if finding.code.isMissingData { self = max(self, .missingData) }
        }
    }

    private struct Key: Hashable {
        let code: FindingCode
        /// The subject that the cause is about, or nil to match any.
        let subject: Subject?
    }

    /// Links the findings to their causes and sorts them. A cause is as urgent as its worst effect,
    /// and precedes it. Ties keep the order of `findings`.
    static func rank(_ findings: [Finding], onsets: Onsets) -> [Entry] {
        let byCode = Dictionary(grouping: findings, by: \.code)
        var entries: [Entry] = []
        var causeIndices: [Int?] = []
        // For look-up only. It holds earlier entries only, so explanations cannot form a cycle.
        var candidates: [Key: [Int]] = [:]
        for code in FindingCode.allCases {
            guard let same = byCode[code] else { continue }
            let causes = code.causes.filter { byCode[$0] != nil }
            for var finding in same.filter(\.isBroad) + same.filter({ !$0.isBroad }) {
                let suspects = suspects(for: finding, among: causes, in: candidates)
                let index = cause(of: finding, among: suspects, in: entries, onsets)
                if let cause = index.map({ entries[$0].finding }) {
                    finding.causedBy = cause.code
                    if cause.overridesAdvice(of: finding) {
                        finding.advice = "resolve \(cause.code.rawValue) first"
                    }
                }
                for subject in finding.explainedSubjects {
                    candidates[Key(code: code, subject: subject), default: []].append(entries.count)
                }
                causeIndices.append(index)
                entries.append(
                    Entry(finding: finding, state: finding.state, urgency: Urgency(finding)))
            }
        }
        for effect in entries.indices.reversed() {
            guard let cause = causeIndices[effect] else { continue }
            entries[cause].urgency = max(entries[cause].urgency, entries[effect].urgency)
            entries[cause].state = max(entries[cause].state, entries[effect].state)
        }
        let keys = entries.map { ($0.urgency, $0.finding.isRootCause ? 1 : 0) }
        return entries.indices.sorted { keys[$0] == keys[$1] ? $0 < $1 : keys[$0] > keys[$1] }
            .map { entries[$0] }
    }

    /// Returns the indexes of the possible causes of `finding`, the most direct first: findings with a code in `causes`
    /// that share a subject with it, or any of them if it concerns the whole cluster.
    private static func suspects(
        for finding: Finding, among causes: [FindingCode], in candidates: [Key: [Int]]
    ) -> [Int] {
        guard !finding.isRootCause, !finding.isKnownError else { return [] }
        return causes.flatMap { code -> [Int] in
            if finding.code.isClusterWide { return candidates[Key(code: code, subject: nil)] ?? [] }
            // A node comes after its zone, and is the more direct cause of its groups' findings.
            return finding.subjects.flatMap { subject -> [Int] in
                (candidates[Key(code: code, subject: subject)] ?? []).reversed()
            }
        }
    }

    /// Returns the index in `entries` of the likeliest cause of `effect`, or nil. It rules out `suspects` that began
    /// after the effect, and prefers those that began just before it, and then known errors.
    private static func cause(
        of effect: Finding, among suspects: [Int], in entries: [Entry], _ onsets: Onsets
    ) -> Int? {
        guard !suspects.isEmpty else { return nil }
        let began = onsets[effect]
        var best: (index: Int, evidence: Int)?
        for index in suspects {
            let suspect = entries[index].finding
            let onset = onsets[suspect]
            guard onset.mayPrecede(began, delay: suspect.code.detectionDelay) else { continue }
            let coincides = onset.isSoonFollowed(by: began)
            // A kill is reported for long after it has ceased to have effects.
            guard coincides || suspect.code != .outOfMemory else { continue }
            let evidence = (coincides ? 2 : 0) + (suspect.isKnownError ? 1 : 0)
            if evidence > (best?.evidence ?? -1) { best = (index, evidence) }
        }
        return best?.index
    }
}

extension FindingCode {
    /// Whether a finding with this code calls for attention now, even as a notice.
    fileprivate var isIncident: Bool {
        Self.loads.contains(self) || self == .operationStuck || self == .certificateExpiring
            || self == .commandsAborted
    }
}

extension Finding {
    /// Whether the finding is a root cause or concerns a whole zone. Such a finding is ranked before the others with
    /// its code, because it may explain them.
    fileprivate var isBroad: Bool { isRootCause || identity.subjects.first?.kind == .zone }
}
