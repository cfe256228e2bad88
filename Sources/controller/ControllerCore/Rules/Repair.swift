// One pass of repair: it finds damage, applies grace periods and the pause, and plans the rest. `RepairRule` makes the
// proposals.

import KVBase
import ShardCore

struct Repair: Sendable {
    /// Why a group needs repair, in order of priority.
    enum Need: Int, Sendable {
        /// The replica's node or disk is gone, or it has been degraded or lagging for too long.
        case lost
        /// The group has fewer replicas than its tables ask for.
        case lacking
    }

    struct Damage: Sendable {
        var need: Need
        var group: GroupID
        /// The replica to replace, or `.nowhere` if one is to be added.
        var old: Placement
        var reason: String
        /// The number of the group's other healthy replicas.
        var good = 0
        /// When a search for a target node last failed for the group, or its repair was last postponed. It is `.origin`
        /// if neither has happened.
        var triedAt = Instant.origin
        /// The remaining grace period in which the group can wait for the replica's node to return, or nil if it cannot
        /// wait.
        var graceLeft: Nanoseconds?
    }

    /// The state that repair keeps from one pass to the next. The dictionaries are for look-up only.
    struct History: Sendable {
        /// When a search last found no node for each group.
        var triedAt: [GroupID: Instant] = [:]
        /// When the repair of each group was last postponed.
        var postponedAt: [GroupID: Instant] = [:]
        var finder = DamageFinder()
        var pause = RepairPause(storedAt: nil, now: .origin)
        /// Times how long the repair of each node has been postponed to avoid a zone majority.
        var zoneWaits = NodeTimers([], now: .origin, key: StoreKey.zoneWait)
    }

    /// Why repair is not replacing some lost replicas, and how an operator can override that.
    struct Wait: Hashable, Sendable {
        /// The explanation for operators, including the remedy.
        var reason: String
        /// How to force the repair.
        var advice: String
    }

    private(set) var plan = RepairPlan()
    private(set) var wait: Wait?
    /// The metadata change to store if the pause after a mass failure began or ended.
    private(set) var pauseChange: MetadataChange?
    private(set) var delays = SortedRecords<NodeID, RepairDelay>()
    /// Describes the failure that exceeds `repair.lost.max`, such as the percentage of lost nodes. Nil if the limit is
    /// not exceeded.
    private var massFailure: String?
    /// Whether the mass failure has outlasted `repair.pause.max`, so that repair proceeds one replica at a time.
    private(set) var isPauseOver = false
    /// Whether some repair is running or due. A repair that is paused or found no target node does not count, because
    /// it may stay that way indefinitely.
    private(set) var hasWork = false

    /// Describes the mass failure for which optional copies must wait, or is nil. After `repair.pause.max`, they wait
    /// only while repair has work.
    var pauseReason: String? { isPauseOver && !hasWork ? nil : massFailure }

    init(of cluster: any ClusterView, _ history: inout History) {
        let (lost, heard) = history.finder.lost(in: cluster)
        if !heard.isEmpty { wait = Wait(partitioned: heard) }
        let grace = RepairGrace(for: lost, zoneWaits: history.zoneWaits, in: cluster)
        delay(grace.awaited, .cleanStop, cluster)
        var due = grace.due + history.finder.lacking(in: cluster)

        let failure = MassFailure(due: due, awaited: grace.awaited, in: cluster)
        let limit = cluster.runtime.time(.repairPauseMax)
        let deletion = history.pause.endIfStale(limit: limit, at: cluster.timerReading)
        pauseChange =
            history.pause.observe(
                isExceeded: failure.startsPause, isNew: MassFailure.mayBeUndetected(in: cluster),
                at: cluster.timerReading) ?? deletion
        guard !due.isEmpty else { return }
        massFailure = failure.reason
        if let reason = failure.reason {
            if let left = history.pause.timeLeft(of: limit, at: cluster.timerReading) {
                if due.contains(where: { $0.need == .lost }) {
                    wait = Wait(pausedBy: reason, left: left)
                }
                // Still add replicas that a group lacks: no returning node brings them, and a recovered group may have
                // only one.
                due.removeAll { $0.need == .lost }
            } else {
                isPauseOver = true
            }
        }

        plan = RepairPlan(
            history.byUrgency(due, bytes: cluster.bytesToCopy(of:)), isSlow: failure.slowsRepair,
            postponedAt: history.postponedAt, in: cluster)
        delay(plan.postponed, .zoneMajority, cluster)
        let paused = cluster.operations.open.map(\.record).filter(cluster.operations.isHeldBack)
        hasWork = plan.claims.contains { claim in
            history.triedAt[claim.group] == nil && !paused.contains { $0.group == claim.group }
        }
    }

    /// Returns how many slots of `replacements.max` the operations use. All replacements of one parent operation, such
    /// as a drain, count as one slot, or they could delay repairs for hours.
    static func slotsUsed(by replacements: [OperationRecord]) -> Int {
        Set(replacements.map { $0.parent == .none ? $0.id : $0.parent }).count
    }

    private mutating func delay(
        _ damages: [Damage], _ cause: RepairDelay.Cause, _ cluster: any ClusterView
    ) {
        for damage in damages {
            let node = damage.old.node
            if delays[node] == nil, let left = damage.graceLeft {
                delays.set(
                    RepairDelay(for: node, named: cluster.name(node), cause, left: left), for: node)
            }
            delays.update(node) { $0.groups.append(damage.group) }
        }
    }
}

extension Repair.History {
    /// Returns the damages in the order of their repair. Groups for which no node was found come last, so that they do
    /// not starve the others.
    ///
    /// Among equally endangered groups, the largest of each node is first. Its copy ends last, and it gets the spare,
    /// which then needs the least data from rebalancing. The others follow from the smallest up, so that none waits
    /// for a copy that is longer than its own.
    func byUrgency(_ damages: [Repair.Damage], bytes: (GroupID) -> UInt64) -> [Repair.Damage] {
        let sizes = damages.map { bytes($0.group) }
        // For look-up only.
        var largest: [NodeID: UInt64] = [:]
        for (damage, size) in zip(damages, sizes) {
            largest[damage.old.node] = max(size, largest[damage.old.node] ?? 0)
        }
        return zip(damages, sizes).map { damage, size in
            var damage = damage
            let postponed = damage.graceLeft == nil ? nil : postponedAt[damage.group]
            damage.triedAt = max(triedAt[damage.group] ?? .origin, postponed ?? .origin)
            let turn = size == largest[damage.old.node] ? 0 : size + 1
            let rank = (
                damage.triedAt, damage.need.rawValue, damage.good, turn, damage.group,
                damage.old.node
            )
            return (rank: rank, damage: damage)
        }.sorted { $0.rank < $1.rank }.map(\.damage)
    }
}

extension Repair.Wait {
    fileprivate init(partitioned nodes: [String]) {
        let (whose, whom) = nodes.count == 1 ? ("its", "it") : ("their", "them")
        self.init(
            reason: "no heartbeats come from " + nodes.joined(separator: ", ")
                + ", but the leaders of \(whose) groups reach \(whom); check the network between "
                + "the controllers and \(whom)",
            advice: "to replace one anyway: kvctl replace NODE")
    }

    fileprivate init(pausedBy failure: String, left: Nanoseconds) {
        self.init(
            reason: failure + "; it resumes in \(left.count / 1_000_000_000) s "
                + "(repair.pause.max); bring them back, or replace one that is permanently "
                + "lost: kvctl replace NODE",
            advice: "to repair anyway: kvctl config set repair.lost.max 100")
    }
}
