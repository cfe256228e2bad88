import KVBase
import ShardCore

/// Divides lost replicas into those that are replaced now, and those that wait for their node because its return is
/// cheaper than copying them away and back.
struct RepairGrace: Sendable {
    /// The replicas to replace now. A replica that has `graceLeft` is still postponed if replacing it would give one
    /// zone a majority of its group.
    private(set) var due: [Repair.Damage] = []
    /// The replicas that wait for a cleanly stopped node to return.
    private(set) var awaited: [Repair.Damage] = []

    init(for lost: [Repair.Damage], zoneWaits: NodeTimers, in cluster: any ClusterView) {
        guard !lost.isEmpty else { return }
        // Both for look-up only.
        let byGroup = Dictionary(grouping: lost, by: \.group)
        let beingReplaced = Set(
            cluster.operations.open.filter { !$0.isProposed }.map(\.record.old.replica))
        let time = cluster.timerReading
        lazy var strict = cluster.groupsThatNeedEveryReplica()
        for var damage in lost {
            let waited = zoneWaits.age(of: damage.old.node, at: time)
            if byGroup[damage.group]?.count == 1, !beingReplaced.contains(damage.old.replica),
                let node = cluster.nodes[damage.old.node],
                let left = cluster.graceLeft(for: node, waited: waited),
                let group = cluster.groups[damage.group],
                cluster.canWait(for: damage.old, in: group), !strict.contains(damage.group)
            {
                damage.graceLeft = left
            }
            if damage.graceLeft != nil, cluster.hasStoppedCleanly(damage.old.node) {
                awaited.append(damage)
            } else {
                due.append(damage)
            }
        }
    }
}

/// A lost node whose replicas are not being replaced yet, because repair is waiting for it to return.
public struct RepairDelay: Hashable, Sendable {
    enum Cause: Sendable { case cleanStop, zoneMajority }

    public let node: NodeID
    public internal(set) var groups: [GroupID] = []
    /// What repair waits for, and for how long.
    public let reason: String

    init(for node: NodeID, named name: String, _ cause: Cause, left: Nanoseconds) {
        self.node = node
        let why =
            switch cause {
            case .cleanStop: "\(name) was stopped cleanly"
            case .zoneMajority: "replacing \(name) would give one zone a majority"
            }
        reason =
            "\(why); it is replaced unless it returns within \(left.count / 1_000_000_000) s "
            + "(repair.grace)"
    }
}

extension ClusterView {
    /// How long repair waits for a node that is expected back.
    var repairGrace: Nanoseconds { runtime.time(.repairGrace) }

    func hasStoppedCleanly(_ node: NodeID) -> Bool { timeSinceCleanStop(of: node) != nil }

    /// Returns how much longer repair waits for an unavailable node to return. Returns nil if the node is live, its
    /// grace period is over, or it would not keep its replicas anyway. `waited` is the wait so far including the time
    /// under earlier controllers, which `lastHeard` does not cover.
    func graceLeft(for node: NodeStatus, waited: Nanoseconds? = nil) -> Nanoseconds? {
        guard !node.isLive, !node.wasWiped, !node.isHeld, node.weight > 0,
            !node.probation.isReplacementDue
        else { return nil }
        let absence =
            timeSinceCleanStop(of: node.record.id) ?? max(now - node.lastHeard, waited ?? .zero)
        return absence < repairGrace ? repairGrace - absence : nil
    }

    /// Whether the replica at `placement` is worth waiting for, and the rest of its group is safe without it.
    func canWait(for placement: Placement, in group: GroupStatus) -> Bool {
        let placements = group.record.placements
        guard group.lacking == 0, placements.count > replicasNeeded(by: group) else { return false }
        return zip(placements, group.reports).allSatisfy { other, report in
            guard report?.state != .failed, !isLagging(other.replica), let node = nodes[other.node]
            else { return false }
            return other == placement || node.health != .down && !node.probation.isActive
        }
    }

    /// Returns the groups whose writes fail while any replica is missing, as their leaders report
    /// or a table's default consistency level implies. Its iteration order is never used.
    func groupsThatNeedEveryReplica() -> Set<GroupID> {
        let blocked = Set(nodes.elements.flatMap { $0.isLive ? $0.blockedGroups : [] })
        let strict = Set(tables.select { $0.acks == .all }.map(\.id))
        guard !strict.isEmpty else { return blocked }
        return blocked.union(shards.select { strict.contains($0.table) }.map(\.group))
    }

    private func timeSinceCleanStop(of node: NodeID) -> Nanoseconds? {
        cleanStops.age(of: node, at: timerReading)
    }
}

extension FailureDomains {
    /// Returns whether the replacement would put a majority of the group's replicas in one zone, although the group now
    /// survives the loss of any zone.
    func createsZoneMajority(_ plan: Replacement, in groups: Groups) -> Bool {
        let nodes = groups[plan.group]?.record.placements.map(\.node) ?? []
        return !risks(of: [(plan.group, nodes)]).contains { $0.domain.kind == .zone }
            && risks(after: [plan], in: groups).contains { $0.domain.kind == .zone }
    }
}
