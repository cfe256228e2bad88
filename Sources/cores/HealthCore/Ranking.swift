// Orders findings so that the first one names the cause of the worst problem.

extension FindingCode {
    /// What can explain a finding with this code, most likely first.
    var causes: [FindingCode] {
        switch self {
        case .nodeDown: [.nodeDown, .nodeUnreachable]
        case .nodeOnProbation: Self.faults
        case .certificateNotRenewed: [.cannotIssueCertificates]
        case .certificateExpiring: [.certificateNotRenewed]
        case .nodeOverloaded, .groupHot:
            [.hotKey, .noisyTenant, .sequentialWrites, .sequentialScan]
        case .noisyTenant: [.hotKey]
        case .noSpaceForSnapshot: [.diskFull]
        case .groupUnavailable, .tombstonesKept: Self.faults
        case .followersLagging: Self.faults + [.nodeOverloaded]
        case .replicaLagging, .underReplicated: Self.faults + [.noSpaceForSnapshot]
        case .repairSuspended: [.nodeDown, .nodeUnreachable]
        case .operationStuck: [.groupUnavailable, .noSpaceForSnapshot] + Self.faults
        case .operationBlocked: [.operationStuck] + Self.operationStuck.causes
        case .dataBackupLagging: [.groupUnavailable, .dataBackupNotConfigured]
        case .clientErrors:
            [.noGroups, .groupUnavailable] + Self.faults + [.connectionLimit, .nodeOverloaded]
        case .highLatency:
            [.groupUnavailable] + Self.faults + Self.loads + [.followersLagging, .nodeOnProbation]
        case .telemetryMissing: [.nodeDown, .routerDown]
        case .timestampsAhead: [.clockSkew]
        default: []
        }
    }

    /// Whether a cause explains it without having a subject in common.
    fileprivate var isClusterWide: Bool {
        switch self {
        case .clientErrors, .highLatency, .repairSuspended, .certificateNotRenewed,
            .timestampsAhead:
            true
        default: false
        }
    }

    /// Calls for attention now even as a notice.
    fileprivate var isIncident: Bool {
        Self.loads.contains(self) || self == .operationStuck || self == .certificateExpiring
    }

    private static let faults: [FindingCode] = [
        .nodeDown, .diskFault, .diskFull, .nodeUnreachable, .nodeDegraded,
    ]
    private static let loads: [FindingCode] = [
        .hotKey, .noisyTenant, .sequentialWrites, .sequentialScan, .nodeOverloaded,
    ]
}

enum Ranking {
    /// A finding, and the worst of itself and everything that it explains.
    struct Entry {
        var finding: Finding
        var state: HealthState
        fileprivate var urgency: Urgency
    }

    /// Severity, except that incidents go before standing conditions of a similar severity.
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
        /// Nil matches any subject.
        let subject: Subject?
    }

    /// A cause is as urgent as its worst effect, and precedes it. Ties keep the order of `findings`.
    static func rank(_ findings: [Finding]) -> [Entry] {
        let byCode = Dictionary(grouping: findings, by: \.code)
        var entries: [Entry] = []
        var causeIndices: [Int?] = []
        // For look-up only. It holds earlier entries only, so explanations cannot form a cycle.
        var candidates: [Key: Int] = [:]
        for code in FindingCode.allCases {
            guard let same = byCode[code] else { continue }
            let causes = code.causes.filter { byCode[$0] != nil }
            for var finding in same.filter(\.isBroad) + same.filter({ !$0.isBroad }) {
                let index = cause(of: finding, among: causes, in: candidates)
                finding.causedBy = index.map { entries[$0].finding.code }
                for subject in finding.explainedSubjects {
                    let key = Key(code: code, subject: subject)
                    // A node replaces its zone as the direct cause of its groups' findings.
                    if subject != nil || candidates[key] == nil { candidates[key] = entries.count }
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

    private static func cause(
        of finding: Finding, among causes: [FindingCode], in candidates: [Key: Int]
    ) -> Int? {
        guard !finding.isRootCause else { return nil }
        let subjects: [Subject?] = finding.code.isClusterWide ? [nil] : finding.subjects
        for code in causes {
            for subject in subjects {
                if let index = candidates[Key(code: code, subject: subject)] { return index }
            }
        }
        return nil
    }
}

extension Finding {
    /// Goes before the other findings with its code.
    fileprivate var isBroad: Bool { isRootCause || identity.subjects.first?.kind == .zone }

    /// The subjects whose problems it can explain. A limit that is only near explains nothing.
    fileprivate var explainedSubjects: [Subject?] {
        guard severity != .caution else { return [] }
        // Nor does a decommissioned node.
        if code == .nodeDown, severity == .notice { return [] }
        // The nodes and tables of an unavailable group have other groups too.
        let explained: [Subject?] = code == .groupUnavailable ? identity.subjects : subjects
        return explained + [nil]
    }
}
