// Counts the bytes that copies transfer, and the minimum that the incidents and the load make necessary.

import FleetCore
import KVBase

struct CopyLedger: Equatable {
    private struct Attribution: Equatable {
        var cause: String
        var isForReboot: Bool
        var isDuringReboot: Bool
    }

    /// Counted for each replica that receives them. An abandoned copy counts as far as it came.
    private(set) var moved = 0.0
    private(set) var minimumForFailures = 0.0
    var minimumForLoad = 0.0
    /// What was written to the groups of rebooting nodes, and what was copied to replace their replicas.
    private(set) var missedInReboots = 0.0
    private(set) var copiedForReboots = 0.0
    /// Of all copies that began while a node rebooted. Some relieve the nodes that took its load, and some coincide.
    private(set) var begunDuringReboots = 0.0
    /// By the rule that started the copy. Only this breakdown relies on the controller, and no target uses it.
    private(set) var movedByCause: [String: Double] = [:]
    /// Of the running copies. For look-up only.
    private var attributions: [CopyAdvance.Subject: Attribution] = [:]

    var minimum: Double { minimumForFailures + minimumForLoad }

    /// A node that returns by itself within its allowed wait needs no copy.
    mutating func recordIncident(_ incident: Incident, on node: Int, _ groups: [GroupState]) {
        let held = groups.filter { $0.isHeld(by: node) }.reduce(0) { $0 + $1.bytes }
        switch incident.kind {
        case .deadNode, .deadDisk: minimumForFailures += held
        case .slowLink:
            let time = Double(incident.seconds) - RedundancyLedger.lagAfter
            minimumForFailures += min(held, time * Double(Testbed.copyRate))
        case .reboot, .crash, .flappingLink: break
        }
    }

    mutating func recordMissedWrites(_ groups: [GroupState], _ nodes: [NodeState], seconds: Int) {
        for group in groups where group.voters.contains(where: { nodes[$0.node].fault == .reboot })
        {
            missedInReboots += group.requests.bytesWritten * Double(seconds)
        }
    }

    /// `advances` names all running copies. `cause` is called once for each.
    mutating func record(
        _ advances: [CopyAdvance], _ groups: [GroupState], _ nodes: [NodeState],
        cause: (CopyAdvance.Subject) -> String
    ) {
        let before = exchange(&attributions, with: [:])
        for advance in advances {
            let attribution =
                before[advance.subject]
                ?? Attribution(
                    cause: cause(advance.subject),
                    isForReboot: Self.isForReboot(advance, groups, nodes),
                    isDuringReboot: nodes.contains { $0.fault == .reboot })
            attributions[advance.subject] = attribution
            moved += Double(advance.bytes)
            movedByCause[attribution.cause, default: 0] += Double(advance.bytes)
            if attribution.isDuringReboot { begunDuringReboots += Double(advance.bytes) }
            if attribution.isForReboot { copiedForReboots += Double(advance.bytes) }
        }
    }

    /// Whether this is a new replica for a group whose only trouble is a reboot.
    private static func isForReboot(
        _ advance: CopyAdvance, _ groups: [GroupState], _ nodes: [NodeState]
    ) -> Bool {
        guard case .replica = advance.subject,
            let group = groups.first(where: { $0.id == advance.group })
        else { return false }
        return Set(group.voters.compactMap { nodes[$0.node].fault }) == [.reboot]
    }
}
