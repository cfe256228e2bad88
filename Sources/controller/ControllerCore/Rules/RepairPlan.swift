// Chooses the repairs that start now, and their targets.

import KVBase
import ShardCore

struct RepairPlan: Sendable {
    enum Act: Sendable {
        case begin(Replacement, reason: String)
        /// Rolls back an operation that blocks the repair of its group.
        case rollBack(OperationRecord, reason: String)
        case refuse(Repair.Damage, String)
        /// Postpones the group's repair, because the best target node would give one zone a majority of its replicas.
        case postpone(GroupID)
    }

    /// How long a postponed repair waits before searching for a target node again, in case a node has joined the lost
    /// replica's zone.
    private static let postponement = Nanoseconds.seconds(10)
    /// How many replicas of one node must need repair before they take a second spare when all other disks are busy.
    /// That spare would be missing at the next failure, and has to be filled too.
    private static let replicasForFurtherSpareMin = 3

    private(set) var acts: [Act] = []
    /// The groups that are about to be repaired, each with the node of its lost replica. Other operations leave these
    /// groups to repair.
    private(set) var claims: [(group: GroupID, node: NodeID)] = []
    /// The target disks of repairs that start as soon as another copy has ended. A drain must not take these disks
    /// first.
    private(set) var awaitedDisks: [Placement] = []
    /// The lost replicas whose repair waits because it would give one zone a majority.
    private(set) var postponed: [Repair.Damage] = []

    init() {}

    /// Plans repairs for `damages`, which are in order of urgency. `isSlow` allows only one repair at a time.
    init(
        _ damages: [Repair.Damage], isSlow: Bool, postponedAt: [GroupID: Instant],
        in cluster: any ClusterView
    ) {
        let now = cluster.now
        let mode = cluster.mode(of: .repair)
        let operations = cluster.operations.open
        let open = cluster.runningReplacements
        let stops = cluster.stops(of: .repair, now: now).filter { $0.work == nil }
        // Operations on the members or the leader of a group. For look-up only.
        var working: [GroupID: OperationStatus] = [:]
        for status in operations where !status.isProposed && status.record.work == nil {
            working[status.record.group] = status
        }
        var copies = DiskCopies(open, bytes: cluster.bytesToCopy(of:))
        // These copies, and those that wait for them.
        var queues = copies
        var load = RepairLoad(open, in: cluster)
        // The spare chosen for each lost node in this pass.
        var heirs: [NodeID: NodeID] = [:]
        // How many replicas of each node need repair. For look-up only.
        let lost = Dictionary(damages.map { ($0.old.node, 1) }, uniquingKeysWith: +)
        // A group takes one change at a time.
        var seen: [GroupID] = []
        var freeSlots =
            Int(cluster.runtime[.replacementsMax]) - Repair.slotsUsed(by: open)
        if isSlow {
            freeSlots = min(freeSlots, 1 - open.count { $0.origin == RuleName.repair.rawValue })
        }
        var searches = cluster.settings.repairSearchesMax
        lazy var placer = cluster.placer(now: now)
        lazy var domains = FailureDomains(cluster.nodes)
        for var damage in damages {
            let id = damage.group
            guard let group = cluster.groups[id], group.record.state == .active,
                cluster.serves(group), !stops.contains(where: { $0.group == id }),
                mode == .auto
                    || !cluster.isProposed(
                        .repair, where: { $0.work == nil && $0.group == id && $0.old == damage.old }
                    )
            else { continue }
            if let emptying = operations.first(where: { $0.empties(damage.old.node) }) {
                guard cluster.isHeldUp(emptying) else { continue }
                damage.reason +=
                    ", and operation \(emptying.record.id) (\(emptying.record.kind.displayName)) "
                    + (cluster.operations.isHeldBack(emptying.record)
                        ? "is paused" : "is stalled")
            }
            if damage.graceLeft != nil, let at = postponedAt[id], now - at < Self.postponement {
                postponed.append(damage)
                continue
            }
            let running = working[id]
            if damage.need == .lost, mode == .auto { claims.append((id, damage.old.node)) }
            if let running, !cluster.yields(running, to: damage) { continue }
            guard freeSlots > 0, searches > 0, !seen.contains(id),
                load.hasSources(for: id, in: cluster)
            else { continue }
            searches -= 1
            seen.append(id)
            let report = group.placementIndex(replica: damage.old.replica).flatMap {
                group.reports[$0]
            }
            let stillWorks =
                report?.state == .active && cluster.nodes[damage.old.node]?.health != .down
            var candidates = stillWorks ? placer.withoutDegraded() : placer
            if let running {
                candidates = candidates.withoutCopy(
                    of: cluster.bytesToCopy(of: id), to: running.record.new)
            }
            func search(among placer: ReplicaPlacer) -> Result<Replacement, DatabaseError> {
                cluster.replacement(
                    of: damage.old, in: id, damage.need == .lost ? .standIn : .share,
                    heir: heirs[damage.old.node], among: placer)
            }
            var found = search(among: candidates)
            // A hint store makes room for an owner only when no operation is running.
            if let running, case .failure = found,
                HintedHandoffRule().freesNode(
                    in: group, withoutCopyTo: running.record.new.node, among: candidates,
                    in: cluster)
            {
                found = search(among: candidates.withoutHintStores(group.stored.others))
            }
            switch found {
            case .failure(let error):
                // The target of a copy that was rolled back is free soon, and a drain must not get it again.
                let isFreeSoon = cluster.pendingDeletions.retired.elements.contains {
                    $0.group == id && cluster.nodes[$0.node]?.isLive == true
                }
                if !isFreeSoon { claims.removeAll { $0.group == id } }
                acts.append(.refuse(damage, error.message))
            case .success(var plan):
                if damage.graceLeft != nil,
                    domains.createsZoneMajority(plan, in: cluster.groups)
                {
                    claims.removeAll { $0.group == id }
                    postponed.append(damage)
                    acts.append(.postpone(id))
                    continue
                }
                let (bytes, weight) = (plan.bytes, RepairLoad.weight(of: id, in: cluster))
                func isIdle(_ disk: Placement) -> Bool {
                    copies.admits(bytes, to: disk) && load.hasRoom(for: weight, on: disk.node)
                }
                // Redundancy comes first. Rebalancing fills the spare afterwards, unless it is about as fast.
                let isStandIn =
                    plan.node == heirs[damage.old.node] || cluster.replicaPlanner.isStandIn(plan)
                if running == nil, !isIdle(plan.new),
                    !(isStandIn && queues.isSmall(with: plan.bytes, at: plan.new))
                {
                    let members = group.record.placements.filter { $0 != damage.old }.map(\.node)
                    let mayTakeSpare =
                        mode == .auto
                        && lost[damage.old.node, default: 0] >= Self.replicasForFurtherSpareMin
                    let idle = candidates.withIdleDisks(insteadOf: plan, beside: members) { disk in
                        isIdle(disk)
                            && (mayTakeSpare || disk.node == plan.node
                                || cluster.nodes[disk.node]?.record.isSpare == false)
                    }
                    if case .success(let other) = search(among: idle), other.node != damage.old.node
                    {
                        (plan.node, plan.disk, plan.isSpare) = (
                            other.node, other.disk, other.isSpare
                        )
                        plan.freeBytes = other.freeBytes
                    }
                }
                queues.add(plan.bytes, to: plan.new)
                let isTaken = !isIdle(plan.new)
                if damage.need == .lost, mode == .auto, isTaken || running != nil {
                    awaitedDisks.append(plan.new)
                }
                // An operation that is rolled back frees its target.
                guard !isTaken || running?.record.new.node == plan.node || mode == .propose
                else { continue }
                freeSlots -= 1
                // A proposal occupies no disk.
                if mode == .auto {
                    copies.add(plan.bytes, to: plan.new)
                    load.add(id, to: plan.node, in: cluster)
                }
                if plan.isSpare { heirs[damage.old.node] = plan.node }
                if let running {
                    acts.append(.rollBack(running.record, reason: damage.reason))
                } else {
                    placer.reserve(plan.new, bytes: plan.bytes)
                    acts.append(.begin(plan, reason: damage.reason))
                }
            }
        }
    }
}
