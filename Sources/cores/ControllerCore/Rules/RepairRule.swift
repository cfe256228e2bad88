// The rule that replaces lost replicas and adds missing ones. `Repair` plans a single pass.

import KVBase
import ShardCore

struct RepairRule: Rule {
    /// How long a search that found no node is remembered.
    private static let memory = Nanoseconds.seconds(600)

    /// Nil before the first pass, and while the rule is off.
    private var last: Repair?
    /// When a search last found no node for each group. For look-up only.
    private var triedAt: [GroupID: Instant] = [:]
    /// When leaders last heard replicas whose nodes are down for the controller. For look-up only.
    private var heardByLeaderAt: [ReplicaID: Instant] = [:]

    var wait: Repair.Wait? { last?.wait }
    var claims: [(group: GroupID, node: NodeID)] { last?.claims ?? [] }
    var awaitedDisks: [Placement] { last?.awaitedDisks ?? [] }

    func foundNoNode(for group: GroupID) -> Bool { triedAt[group] != nil }

    mutating func evaluate(_ cluster: any ClusterView) -> [Proposal] {
        let now = cluster.now
        // Right after a failover nodes have not reconnected yet: all would look lost.
        guard now - cluster.actingSince >= cluster.settings.takeOverGrace,
            cluster.mode(of: .repair) != .off
        else {
            last = nil
            return []
        }
        recordLeaderContacts(in: cluster, now: now)
        let repair = Repair(of: cluster, triedAt: triedAt, heardByLeaderAt: heardByLeaderAt)
        last = repair
        triedAt = triedAt.filter { now - $0.value < Self.memory }
        var proposals: [Proposal] = []
        func propose(_ action: Proposal.Action, _ reason: String) {
            proposals.append(Proposal(action: action, origin: .repair, reason: reason))
        }
        if let wait { propose(.noteOnce(.cluster), "repair waits: \(wait.reason)") }
        for act in repair.acts {
            switch act {
            case .begin(let plan, let reason):
                if cluster.mode(of: .repair) == .auto { triedAt[plan.group] = nil }
                propose(.replica(plan), reason)
            case .rollBack(let record, let reason):
                propose(.abandon(record), "repair takes priority: \(reason)")
            case .refuse(let damage, let reason):
                triedAt[damage.group] = now
                propose(
                    .noteOnce(
                        .group(damage.group), nodes: [damage.old.node].filter { $0 != .none }),
                    "repair of group \(damage.group): \(reason)")
            }
        }
        return proposals
    }

    func objection(to proposed: OperationRecord, in cluster: any ClusterView) -> String? {
        guard proposed.rule == .repair, proposed.kind == .replaceReplica,
            let group = cluster.groups[proposed.group]
        else { return nil }
        return cluster.needlessness(of: proposed, in: group)
    }

    /// Why an outage stops repairs, or nil. That is no time for optional copies either.
    var brake: String? { last?.brake }

    mutating func observe(_ event: RuleEvent, now: Instant) {
        switch event {
        // The deleted replica may have been the only obstacle, so the group regains its priority.
        case .groupDissolved(let group), .replicaDeleted(let group): triedAt[group] = nil
        case .leaderChanged, .operationEnded: break
        }
    }

    /// A new leader has heard no follower yet, and any follower may be late once. So `repair.after` counts from the
    /// last contact with any leader.
    private mutating func recordLeaderContacts(in cluster: any ClusterView, now: Instant) {
        let grace = cluster.runtime.time(.repairAfter)
        heardByLeaderAt = heardByLeaderAt.filter { now - $0.value < grace }
        for pulse in cluster.nodes.pulses.elements where pulse.isDown {
            for place in cluster.placesHeardByLeaders(on: pulse.node) {
                heardByLeaderAt[place.replica] = now
            }
        }
    }
}
