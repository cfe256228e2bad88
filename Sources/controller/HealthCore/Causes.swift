// Which kinds of findings can explain which. `Ranking` needs evidence before it links two of them.

import KVBase

extension FindingCode {
    /// The codes of the findings that can cause a finding with this code, the most direct cause first.
    var causes: [FindingCode] {
        switch self {
        case .diskFault, .nodeDegraded: Self.shortages
        case .nodeUnreachable: Self.shortages + [.networkUnreliable]
        case .nodeDown: [.hostDown, .nodeDown, .nodeUnreachable, .networkUnreliable]
        case .routerDown, .controllerMissing: [.hostDown]
        case .singleRouter: [.routerDown]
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
        case .clientErrors: [.noGroups, .groupUnavailable] + Self.faults + [.nodeOverloaded]
        case .highLatency:
            [.groupUnavailable] + Self.faults + Self.loads + [.followersLagging, .nodeOnProbation]
        case .telemetryMissing: [.nodeDown, .routerDown]
        case .timestampsAhead: [.clockSkew]
        default: []
        }
    }

    /// Whether a finding with this code can be attributed to a cause with which it shares no subject, such as a node.
    var isClusterWide: Bool {
        switch self {
        case .clientErrors, .highLatency, .repairSuspended, .certificateNotRenewed,
            .timestampsAhead, .singleRouter:
            true
        default: false
        }
    }

    /// How much earlier than its reported start the problem may have begun. Reports are periodic, and some
    /// signals are smoothed or must last for a while, so an effect is often detected before its cause.
    var detectionDelay: Nanoseconds {
        switch self {
        case .hotKey, .sequentialWrites, .sequentialScan: .seconds(15)
        case .nodeUnreachable, .diskFault, .nodeDegraded, .nodeOverloaded: .seconds(30)
        case .networkUnreliable: .seconds(60)
        // A killed daemon reports only after its restart, and probation takes several faults.
        case .outOfMemory, .nodeOnProbation, .followersLagging: .seconds(120)
        default: .seconds(10)
        }
    }

    /// The codes of worse findings that hide this one while they exist for the same daemon or group.
    var maskedBy: [FindingCode] {
        switch self {
        case .underReplicated, .replicaLagging, .followersLagging: [.groupUnavailable]
        case .nodeDegraded, .connectionLimit, .memoryPressure: [.nodeDown, .routerDown]
        default: []
        }
    }

    static let loads: [FindingCode] = [
        .hotKey, .noisyTenant, .sequentialWrites, .sequentialScan, .nodeOverloaded,
    ]
    private static let shortages: [FindingCode] = [.connectionLimit, .memoryPressure]
    private static let faults: [FindingCode] =
        [.nodeDown, .diskFault, .diskFull, .nodeUnreachable, .nodeDegraded, .outOfMemory]
        + shortages + [.networkUnreliable]
}

extension Finding {
    /// Whether this finding can be the cause of others. False for a caution, such as a limit that is only near, and for
    /// a node that was stopped on purpose.
    var canExplain: Bool { severity != .caution && (code != .nodeDown || severity != .notice) }

    /// The subjects whose findings this one can be the cause of. A nil element stands for the whole cluster.
    var explainedSubjects: [Subject?] {
        guard canExplain else { return [] }
        // A router that refuses clients keeps its connections to other daemons.
        if code == .connectionLimit, !isKnownError { return [nil] }
        // The nodes and tables of an unavailable group have other groups too.
        let explained: [Subject?] = code == .groupUnavailable ? identity.subjects : subjects
        return explained + [nil]
    }

    /// Whether this finding, as the cause of `effect`, makes the usual advice for `effect` wrong, such as to replace a
    /// disk whose node only lacks file descriptors.
    func overridesAdvice(of effect: Finding) -> Bool {
        code == .hostDown
            || isKnownError && [.nodeUnreachable, .diskFault, .nodeDegraded].contains(effect.code)
    }
}
