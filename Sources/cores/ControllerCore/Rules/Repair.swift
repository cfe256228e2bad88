// Plans one pass of repair: which replicas to replace or add, and in which order. `RepairRule` makes the proposals.

import KVBase
import ShardCore

struct Repair: Sendable {
    /// In order of priority.
    enum Need: Int, Sendable {
        /// Its node or disk is gone, or it has been ill or behind for too long.
        case lost
        /// The group has fewer replicas than its tables ask for.
        case lacking
    }

    struct Damage: Sendable {
        var need: Need
        var group: GroupID
        /// `.nowhere` for a replica that is to be added.
        var old: Placement
        var reason: String
        /// The group's other healthy replicas.
        var good = 0
        /// When a search last found no node for the group; `.origin` for never.
        var triedAt = Instant.origin
        /// How much longer the group can wait for the replica's node; nil if it cannot.
        var graceLeft: Nanoseconds?

        /// Groups for which no node was found come last, so that they do not starve the others.
        static func isUrgent(_ left: Damage, _ right: Damage) -> Bool {
            (left.triedAt, left.need.rawValue, left.good, left.group, left.old.node)
                < (right.triedAt, right.need.rawValue, right.good, right.group, right.old.node)
        }
    }

    enum Act: Sendable {
        case begin(Replacement, reason: String)
        /// Rolls back an operation that blocks the repair of its group.
        case rollBack(OperationRecord, reason: String)
        case refuse(Damage, String)
        /// The search found only a node that would give one zone a majority.
        case postpone(GroupID)
    }

    /// What earlier passes found. The dictionaries are for look-up only.
    struct History: Sendable {
        /// When a search last found no node for each group.
        var triedAt: [GroupID: Instant] = [:]
        /// When the repair of each group was last postponed.
        var postponedAt: [GroupID: Instant] = [:]
        /// When leaders last heard replicas whose nodes are down for the controller.
        var heardByLeaderAt: [ReplicaID: Instant] = [:]
        /// Since when `repair.lost.max` has been exceeded without interruption.
        var massFailureSince: Instant?
    }

    /// The search for a postponed group is repeated after this, because a node may have joined its zone.
    private static let postponement = Nanoseconds.seconds(10)

    /// Why repair does not act.
    struct Wait: Hashable, Sendable {
        /// Includes the remedy.
        var reason: String
        /// How to force the repair.
        var advice: String
    }

    private(set) var acts: [Act] = []
    private(set) var wait: Wait?
    /// Groups that are about to be repaired, with the node of the lost replica. Other operations avoid them.
    private(set) var claims: [(group: GroupID, node: NodeID)] = []
    /// The disks on which repairs start as soon as another copy has ended. A drain must not take them first.
    private(set) var awaitedDisks: [Placement] = []
    private(set) var delays = SortedRecords<NodeID, RepairDelay>()
    /// In what way `repair.lost.max` is exceeded; nil if it is not.
    private(set) var massFailure: String?
    /// `repair.lost.max` is exceeded if planned absences count too. The pause runs during their grace period, so that
    /// the two waits do not add up.
    private(set) var isMassAbsence = false
    /// The mass failure has outlasted `repair.pause.max`, so repair proceeds one replica at a time.
    private(set) var isPauseOver = false
    /// Some repair is running or due. Groups for which no node was found do not count: that may last for ever.
    private(set) var hasWork = false

    /// Why optional copies must wait; nil if they need not. After the pause, they only yield to the repairs.
    var brake: String? { isPauseOver && !hasWork ? nil : massFailure }

    init(of cluster: any ClusterView, _ history: History) {
        let now = cluster.now
        let (lost, heard) = Self.lost(in: cluster, history.heardByLeaderAt, now: now)
        if !heard.isEmpty {
            let (whose, whom) = heard.count == 1 ? ("its", "it") : ("their", "them")
            wait = Wait(
                reason: "no heartbeats come from " + heard.joined(separator: ", ")
                    + ", but the leaders of \(whose) groups reach \(whom); check the network between "
                    + "the controllers and \(whom)",
                advice: "to replace one anyway: kvctl replace NODE")
        }
        var damages = grantGrace(to: lost, cluster) + Self.lacking(in: cluster)
        for index in damages.indices {
            let id = damages[index].group
            let postponedAt = damages[index].graceLeft == nil ? nil : history.postponedAt[id]
            damages[index].triedAt = max(history.triedAt[id] ?? .origin, postponedAt ?? .origin)
        }
        guard !damages.isEmpty || !lost.isEmpty else { return }
        // A dead node does not count if it is empty, or all its groups are given up.
        let nodes = cluster.nodes.elements.filter {
            $0.isLive || !$0.groups.allSatisfy(cluster.isGivenUp)
        }
        let lostMax = cluster.runtime[.repairLostMax]
        isMassAbsence = RepairLimits(nodes, lostMax: lostMax).pace == .stopped
        guard !damages.isEmpty else { return }
        // A planned absence brakes nothing while all of the node's groups wait for it. For look-up only.
        let due = Set(damages.map(\.old.node))
        let unplanned = nodes.lazy.filter { node in
            node.isLive || due.contains(node.record.id)
                || !cluster.hasStoppedCleanly(node.record.id) || cluster.graceLeft(for: node) == nil
        }
        let brakes = RepairLimits(unplanned, lostMax: lostMax)
        let pauseEnd = (history.massFailureSince ?? now) + cluster.runtime.time(.repairPauseMax)
        if brakes.pace == .stopped { (massFailure, isPauseOver) = (brakes.reason, now >= pauseEnd) }
        if massFailure != nil, !isPauseOver {
            // No returning node brings a replica that never existed, and a revived group may have only one.
            let lacking = damages.filter { $0.need == .lacking }
            if lacking.count < damages.count {
                wait = Wait(
                    reason: brakes.reason
                        + "; it resumes in \((pauseEnd - now).count / 1_000_000_000) s "
                        + "(repair.pause.max); bring them back, or replace one that is permanently "
                        + "lost: kvctl replace NODE",
                    advice: "to repair anyway: kvctl config set repair.lost.max 100")
            }
            damages = lacking
        }
        plan(
            damages.sorted(by: Damage.isUrgent), isSlow: brakes.pace != .full,
            postponedAt: history.postponedAt, cluster, now: now)
        hasWork = claims.contains { history.triedAt[$0.group] == nil }
    }

    // MARK: Finding damage

    private static func lost(
        in cluster: any ClusterView, _ heardByLeaderAt: [ReplicaID: Instant], now: Instant
    ) -> (damages: [Damage], heard: [String]) {
        var damages: [Damage] = []
        var heard: [String] = []
        func lose(_ id: GroupID, on node: NodeStatus, _ reason: String) {
            guard let group = cluster.groups[id], group.hasLeader || !cluster.isGivenUp(id),
                let index = group.placementIndex(node: node.record.id)
            else { return }
            let old = group.record.placements[index]
            guard node.health != .down || heardByLeaderAt[old.replica] == nil else {
                if heard.last != node.record.name { heard.append(node.record.name) }
                return
            }
            damages.append(
                Damage(
                    need: .lost, group: id, old: old, reason: reason,
                    good: cluster.goodReplicas(of: group, besides: old)))
        }
        // For look-up only.
        let unreported = Set(cluster.groups.select { $0.lacksReport }.map(\.record.id))
        for node in cluster.nodes.elements where !node.groups.isEmpty && !node.isInMaintenance {
            let name = node.record.name
            for (group, reason) in cluster.incurable(on: node, now: now) {
                lose(group, on: node, reason)
            }
            for group in node.groups where unreported.contains(group) {
                if let reason = cluster.absence(of: group, from: node, now: now) {
                    lose(group, on: node, reason)
                }
            }
            let since = node.health == .down ? node.downSince : node.failedSince
            guard let since, now - since >= cluster.runtime.time(.repairAfter) else { continue }
            let silence = (now - node.lastHeard).count / 1_000_000_000
            for group in node.groups {
                if node.health == .down {
                    lose(group, on: node, "no heartbeat from \(name) for \(silence) s")
                } else if let status = cluster.groups[group],
                    let index = status.placementIndex(node: node.record.id),
                    let report = status.reports[index], report.state == .failed
                {
                    lose(
                        group, on: node,
                        report.failure.isEmpty
                            ? "its disk on \(name) failed" : "on \(name) \(report.failure)")
                }
            }
        }
        for lag in cluster.lagging where !cluster.rules.lag.burdened.contains(lag.group) {
            guard let node = cluster.nodes[lag.node], node.isLive, !node.isInMaintenance else {
                continue
            }
            lose(lag.group, on: node, "its replica on \(node.record.name) is \(lag.reason)")
        }
        return (damages, heard)
    }

    private static func lacking(in cluster: any ClusterView) -> [Damage] {
        cluster.groups.select { $0.lacking > 0 }.filter {
            !cluster.isGivenUp($0.record.id)
        }.map { group in
            let id = group.record.id
            return Damage(
                need: .lacking, group: id, old: .nowhere,
                reason: "group \(id) has \(group.record.placements.count) of \(group.wanted) "
                    + "replicas", good: cluster.goodReplicas(of: group, besides: .nowhere))
        }
    }

    // MARK: Grace periods

    /// Returns the damages without those that wait for a cleanly stopped node.
    private mutating func grantGrace(to lost: [Damage], _ cluster: any ClusterView) -> [Damage] {
        guard !lost.isEmpty else { return [] }
        // Both for look-up only.
        let byGroup = Dictionary(grouping: lost, by: \.group)
        let beingReplaced = Set(
            cluster.operations.open.filter { !$0.isProposed }.map(\.record.old.replica))
        lazy var strict = cluster.groupsThatNeedEveryReplica()
        var due: [Damage] = []
        for var damage in lost {
            if byGroup[damage.group]?.count == 1, !beingReplaced.contains(damage.old.replica),
                let node = cluster.nodes[damage.old.node], let left = cluster.graceLeft(for: node),
                let group = cluster.groups[damage.group],
                cluster.canWait(for: damage.old, in: group), !strict.contains(damage.group)
            {
                damage.graceLeft = left
            }
            if let left = damage.graceLeft, cluster.hasStoppedCleanly(damage.old.node) {
                delay(damage, .cleanStop, left: left, cluster)
            } else {
                due.append(damage)
            }
        }
        return due
    }

    private mutating func delay(
        _ damage: Damage, _ cause: RepairDelay.Cause, left: Nanoseconds, _ cluster: any ClusterView
    ) {
        let node = damage.old.node
        if delays[node] == nil {
            delays.set(
                RepairDelay(for: node, named: cluster.name(node), cause, left: left), for: node)
        }
        delays.update(node) { $0.groups.append(damage.group) }
    }

    // MARK: Planning

    /// The slots of `replacements.max` in use. The parts of one drain count once, or they could delay repairs for
    /// hours.
    static func turnsTaken(by replacements: [OperationRecord]) -> Int {
        Set(replacements.map { $0.parent == .none ? $0.id : $0.parent }).count
    }

    private mutating func plan(
        _ damages: [Damage], isSlow: Bool, postponedAt: [GroupID: Instant],
        _ cluster: any ClusterView, now: Instant
    ) {
        let mode = cluster.mode(of: .repair)
        let operations = cluster.operations.open
        let open = operations.filter {
            $0.record.kind.bringsReplica && !$0.isProposed && !cluster.isHeldUp($0)
        }
        let stops = cluster.stops(of: .repair, now: now).filter { $0.work == nil }
        // Operations on the members or the leader of a group. For look-up only.
        var working: [GroupID: OperationStatus] = [:]
        for status in operations where !status.isProposed && status.record.work == nil {
            working[status.record.group] = status
        }
        var taken = open.map(\.record.new)
        // The spare chosen for each lost node in this pass.
        var heirs: [NodeID: NodeID] = [:]
        // A group takes one change at a time.
        var seen: [GroupID] = []
        var room = Int(cluster.runtime[.replacementsMax]) - Self.turnsTaken(by: open.map(\.record))
        if isSlow {
            room = min(room, 1 - open.count { $0.record.origin == RuleName.repair.rawValue })
        }
        var searches = cluster.settings.repairLooksMax
        lazy var places = cluster.places(now: now)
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
                    ", and operation \(emptying.record.id) (\(emptying.record.kind.words)) "
                    + (cluster.operations.isHeldBack(emptying.record)
                        ? "is paused" : "is stalled")
            }
            if let left = damage.graceLeft, let at = postponedAt[id], now - at < Self.postponement {
                delay(damage, .zoneMajority, left: left, cluster)
                continue
            }
            let running = working[id]
            if damage.need == .lost, mode == .auto { claims.append((id, damage.old.node)) }
            if let running, !cluster.yields(running, to: damage) { continue }
            guard room > 0, searches > 0, !seen.contains(id) else { continue }
            searches -= 1
            seen.append(id)
            let report = group.placementIndex(replica: damage.old.replica).flatMap {
                group.reports[$0]
            }
            let stillWorks =
                report?.state == .active && cluster.nodes[damage.old.node]?.health != .down
            var candidates = stillWorks ? places.withoutDegraded() : places
            if let running {
                candidates = candidates.withoutCopy(
                    of: cluster.bytesToCopy(of: id), to: running.record.new)
            }
            func search(among places: ReplicaPlacer) -> Result<Replacement, DatabaseError> {
                cluster.replacement(
                    of: damage.old, in: id, damage.need == .lost ? .standIn : .share,
                    heir: heirs[damage.old.node], among: places)
            }
            var found = search(among: candidates)
            // A hint store makes room for an owner only when no operation is running.
            if let running, case .failure = found,
                HintedHandoffRule().makesRoom(
                    in: group, withoutCopyTo: running.record.new.node, among: candidates,
                    in: cluster)
            {
                found = search(among: candidates.withoutHintStores(group.stored.others))
            }
            switch found {
            case .failure(let error):
                // The target of a copy that was rolled back is free soon, and a drain must not get it again.
                let isFreeSoon = cluster.leftovers.retired.elements.contains {
                    $0.group == id && cluster.nodes[$0.node]?.isLive == true
                }
                if !isFreeSoon { claims.removeAll { $0.group == id } }
                acts.append(.refuse(damage, error.message))
            case .success(let plan):
                if let left = damage.graceLeft,
                    domains.createsZoneMajority(plan, in: cluster.groups)
                {
                    claims.removeAll { $0.group == id }
                    delay(damage, .zoneMajority, left: left, cluster)
                    acts.append(.postpone(id))
                    continue
                }
                let isTaken = taken.contains(where: plan.new.sharesDisk)
                if damage.need == .lost, mode == .auto, isTaken || running != nil {
                    awaitedDisks.append(plan.new)
                }
                // An operation that is rolled back frees its target.
                guard !isTaken || running?.record.new.node == plan.node || mode == .propose
                else { continue }
                room -= 1
                taken.append(plan.new)
                if plan.isSpare { heirs[damage.old.node] = plan.node }
                if let running {
                    acts.append(.rollBack(running.record, reason: damage.reason))
                } else {
                    places.take(plan.new, bytes: plan.bytes)
                    acts.append(.begin(plan, reason: damage.reason))
                }
            }
        }
    }
}
