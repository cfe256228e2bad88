// Counts the requests of an unattended run, and those that fail.

import KVBase

struct ClientLedger: Equatable {
    /// The default of `request.deadline`. Routers hide a shorter outage by retrying.
    private static let deadlineSeconds = 5
    /// The cluster has room while its disks are emptier than this.
    private static let fillMax = 0.8

    private(set) var requests = 0.0
    /// Requests to a group that has had no leader for longer than their deadline.
    private(set) var unavailable = 0.0
    /// Requests beyond what a slow link of the leader or of the majority carries.
    private(set) var timedOut = 0.0
    /// Writes that a full disk has refused, and those of them for which the cluster had room.
    private(set) var refused = 0.0
    private(set) var refusedDespiteRoom = 0.0
    /// For look-up only.
    private var outageSeconds: [GroupID: Int] = [:]

    var errors: Double { unavailable + timedOut + refused }

    mutating func record(_ groups: [GroupState], _ nodes: [NodeState], seconds: Int) {
        let outagesBefore = exchange(&outageSeconds, with: [:])
        for group in groups {
            let offered = group.requests * Double(seconds)
            requests += offered.count
            guard let leader = group.leader else {
                let outage = outagesBefore[group.id, default: 0] + seconds
                outageSeconds[group.id] = outage
                unavailable +=
                    group.requests.count
                    * Double(max(0, min(seconds, outage - Self.deadlineSeconds)))
                continue
            }
            let fullDisks = group.voters.count { nodes[$0.node].isFull }
            if nodes[leader].isFull || fullDisks > 0 && group.served == 0 {
                refused += offered.writes
                if nodes.fill < Self.fillMax { refusedDespiteRoom += offered.writes }
            } else {
                timedOut += offered.count * (1 - group.served)
            }
        }
    }
}
