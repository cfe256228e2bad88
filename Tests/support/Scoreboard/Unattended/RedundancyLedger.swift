// Measures how long groups lack a current replica, against the time that a repair may take.

import KVBase

struct RedundancyLedger: Equatable {
    /// The time in which one replica is not current. All times are in seconds.
    struct Gap: Equatable {
        var group: GroupID
        var node: Int
        var start: Int
        /// `lag.after`, or `repair.grace` after a clean stop.
        var wait: Double
        /// One copy of the group, at the size that it had when the gap began.
        var copy: Double
        /// While its replacement was being copied, or a suitable node was free.
        var repairable = 0.0

        var allowed: Double { wait + 2 * copy }
        var ratio: Double { repairable / allowed }
    }

    // The defaults. They are not read from the controller, so that a control with other settings keeps the target.
    static let lagAfter = 60.0
    private static let repairGrace = 300.0
    /// Even the replacement of an empty replica takes two rounds of heartbeats, which are a second apart here.
    private static let emptyCopy = 2.0

    /// The time in which any group lacked a current replica, and its sum over the groups.
    private(set) var clusterSeconds = 0
    private(set) var groupSeconds = 0
    private(set) var longestSeconds = 0
    /// The gap that used most of its allowance.
    private(set) var worst: Gap?
    /// Summed over the dead nodes and disks: the time until their last replica was replaced, and the time in which
    /// one disk would copy their data.
    private(set) var rebuildSeconds = 0.0
    private(set) var oneDiskSeconds = 0.0
    /// Whether a repair is due within about `lag.after`. Its start must be timed to the second.
    private(set) var isAwaitingRepair = false
    /// For look-up only.
    private var open: [ReplicaID: Gap] = [:]

    mutating func recordIncident(_ incident: Incident, on node: Int, _ groups: [GroupState]) {
        guard incident.kind.isPermanent else { return }
        let held = groups.filter { $0.isHeld(by: node) }.reduce(0) { $0 + $1.bytes }
        oneDiskSeconds += held / Double(Testbed.copyRate)
    }

    /// `receivers`: for each group that is filling a new replica, the node of that replica.
    mutating func record(
        _ groups: [GroupState], _ nodes: [NodeState], receivers: [GroupID: Int], at second: Int,
        seconds: Int
    ) {
        let before = exchange(&open, with: [:])
        isAwaitingRepair = false
        let lacking = groups.filter { !$0.voters.allSatisfy(\.isCurrent) }
        guard !lacking.isEmpty else { return }
        clusterSeconds += seconds
        groupSeconds += seconds * lacking.count
        let busy = Set(receivers.values)
        let dead = Set(lacking.flatMap(\.voters).map(\.node)).filter {
            nodes[$0].fault?.isPermanent == true
        }
        rebuildSeconds += Double(seconds * dead.count)
        for group in lacking {
            for voter in group.voters where !voter.isCurrent {
                var gap =
                    before[voter.replica]
                    ?? Gap(
                        group: group.id, node: voter.node, start: second,
                        wait: nodes[voter.node].fault == .reboot ? Self.repairGrace : Self.lagAfter,
                        copy: Self.emptyCopy + group.bytes / Double(Testbed.copyRate))
                if receivers[group.id] != nil {
                    gap.repairable += Double(seconds)
                } else if group.served > 0,
                    Self.hasFreeNode(for: voter, of: group, nodes, busy: busy)
                {
                    gap.repairable += Double(seconds)
                    let isQueued = lacking.contains {
                        receivers[$0.id] != nil && $0.isHeld(by: voter.node)
                    }
                    // The end of a copy ends a step anyway.
                    if !isQueued, gap.wait == Self.lagAfter, gap.repairable < 2 * gap.wait {
                        isAwaitingRepair = true
                    }
                }
                open[voter.replica] = gap
                longestSeconds = max(longestSeconds, second + seconds - gap.start)
                if gap.ratio > worst?.ratio ?? 0 { worst = gap }
            }
        }
    }

    /// A suitable node is healthy, in a zone without another replica, and has the room that the manual asks for.
    private static func hasFreeNode(
        for lost: GroupState.Voter, of group: GroupState, _ nodes: [NodeState], busy: Set<Int>
    ) -> Bool {
        let zones = group.voters.filter { $0.node != lost.node }.map { nodes[$0.node].zone }
        return nodes.enumerated().contains { number, node in
            node.fault == nil && !busy.contains(number) && !group.isHeld(by: number)
                && !zones.contains(node.zone)
                && node.freeBytes >= 1.5 * group.bytes + Double(256 << 20) + 0.05 * node.totalBytes
        }
    }
}
