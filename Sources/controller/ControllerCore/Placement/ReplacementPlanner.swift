import KVBase
import ShardCore

/// Plans the replacement or addition of a replica, and chooses the node that receives it.
public struct ReplacementPlanner {
    let cluster: ClusterRecords

    /// Plans the replacement of group `id`'s replica on the node `name`, or throws if that is not possible. `wanted`
    /// names the new node, or is nil to choose one. `isNamed` means that an operator gave `wanted`, which allows using
    /// the disk's reserved space.
    public func planReplacement(
        of name: String, in id: GroupID, with wanted: String?, isNamed: Bool = true, now: Instant
    ) throws(DatabaseError) -> Replacement {
        try planReplacement(
            of: name, in: id, with: wanted, isNamed: isNamed, after: nil,
            among: cluster.placer(now: now))
    }

    /// Plans the replacement of group `id`'s replica on the node `name`, choosing among the nodes in `placer`, or
    /// throws if that is not possible. `last` is the plan for the previous replica of the same node; if it chose a
    /// spare, that spare is preferred.
    func planReplacement(
        of name: String, in id: GroupID, with wanted: String?, isNamed: Bool = true,
        after last: Replacement?, among placer: ReplicaPlacer
    ) throws(DatabaseError) -> Replacement {
        let node = try cluster.find(node: name)
        let group = try cluster.find(group: id)
        guard let index = group.placementIndex(node: node.record.id) else {
            let holders = group.record.placements.map { cluster.name($0.node) }
            throw DatabaseError(
                .refused,
                "\(name) holds no replica of group \(id); its replicas are on "
                    + "\(holders.joined(separator: ", "))")
        }
        try cluster.checkFree(id)
        try cluster.checkServes(group)
        var target = NodeID.none
        if let wanted {
            let spare = try cluster.find(node: wanted)
            target = spare.record.id
            guard target != node.record.id || isVacant(group.record.placements[index], in: group)
            else {
                throw DatabaseError(.refused, "\(name) cannot replace itself")
            }
        }
        return try choose(
            id, replacing: group.record.placements[index], .standIn, with: target,
            target != .none && isNamed ? .enough : .beyondReserve,
            heir: last.flatMap { $0.isSpare ? $0.node : nil }, in: placer
        ).get()
    }

    /// Returns the first node with a replica that no other node could take over now, and the reason. It checks the
    /// `count` groups after `last`.
    public func firstUnplaceableReplica(
        after last: GroupID = .none, count: Int = .max, now: Instant
    ) -> (node: NodeID, reason: String)? {
        let bytes = cluster.bytesOfGroups()
        let placer = cluster.placer(now: now)
        func successor(of old: Placement, in id: GroupID) -> Result<Replacement, DatabaseError> {
            choose(id, replacing: old, .standIn, bytes: bytes[id] ?? 0, in: placer)
        }
        // A node that holds nothing and has room for the largest group can take anything over.
        let largest = cluster.groups.elements.max {
            bytes[$0.record.id] ?? 0 < bytes[$1.record.id] ?? 0
        }
        if let group = largest?.record, let placement = group.placements.first,
            case .success(let plan) = successor(of: placement, in: group.id),
            cluster.nodes[plan.node]?.replicas == 0
        {
            return nil
        }
        for group in cluster.groups.elements.lazy.filter({ $0.record.id > last }).prefix(count) {
            for placement in group.record.placements {
                if case .failure(let error) = successor(of: placement, in: group.record.id) {
                    return (placement.node, error.message)
                }
            }
        }
        return nil
    }

    /// Returns the first replica whose repair would wait for `repair.grace`, because its best successor would give one
    /// zone a majority of its group. It checks the first `count` groups.
    public func firstReplicaThatWouldWait(count: Int, now: Instant) -> (
        node: NodeID, group: GroupID
    )? {
        guard cluster.repairGrace > .zero, Set(cluster.nodes.elements.map(\.record.zone)).count > 2
        else { return nil }
        let (placer, domains) = (cluster.placer(now: now), FailureDomains(cluster.nodes))
        for group in cluster.groups.elements.prefix(count) {
            for old in group.record.placements where cluster.nodes[old.node]?.isLive == true {
                if case .success(let plan) = choose(
                    group.record.id, replacing: old, .standIn, in: placer),
                    domains.createsZoneMajority(plan, in: cluster.groups)
                {
                    return (old.node, group.record.id)
                }
            }
        }
        return nil
    }

    /// Counts the replicas that no other node could take over, in the `count` groups after `last`.
    /// Also returns the group to resume after, or `.none` at the end. Scans all nodes per group.
    public func unplaceableReplicas(
        after last: GroupID, count: Int, now: Instant
    ) -> (replicas: Int, last: GroupID) {
        let placer = cluster.placer(now: now)
        var (replicas, seen, end) = (0, 0, last)
        for group in cluster.groups.elements where group.record.id > last {
            let id = group.record.id
            guard seen < count else { return (replicas, end) }
            (seen, end) = (seen + 1, id)
            replicas += group.record.placements.count { old in
                (try? choose(id, replacing: old, .standIn, in: placer).get()) == nil
            }
        }
        return (replicas, .none)
    }

    /// Plans the addition of a replica to an under-replicated group, or throws if that is not possible. `wanted` names
    /// the new node, or is nil to choose one. `isNamed` means that an operator gave `wanted`, which allows using the
    /// disk's reserved space.
    public func planAddition(
        to id: GroupID, on wanted: String?, isNamed: Bool = true, now: Instant
    ) throws(DatabaseError) -> Replacement {
        let group = try cluster.find(group: id)
        guard group.lacking > 0 else {
            let lacking = cluster.groups.elements.filter { $0.lacking > 0 }.prefix(20)
                .map { "\($0.record.id)" }
            throw DatabaseError(
                .refused,
                "group \(id) has the \(group.wanted) replicas that its tables require; "
                    + (lacking.isEmpty
                        ? "no group is under-replicated"
                        : "under-replicated: \(lacking.joined(separator: ", "))"))
        }
        try cluster.checkFree(id)
        try cluster.checkServes(group)
        let target = try wanted.map { (name) throws(DatabaseError) in try cluster.find(node: name) }
        return try choose(
            id, replacing: .nowhere, .share, with: target?.record.id ?? .none,
            target != nil && isNamed ? .enough : .beyondReserve, in: cluster.placer(now: now)
        ).get()
    }

    /// Chooses the node and disk for the replica that replaces `old`, or for an added replica if `old` is `.nowhere`.
    /// If no other node qualifies, a missing or failed replica is recreated on its own node. Callers that already know
    /// them may pass `heir`, the spare that takes over the old node's other replicas, and `bytes`, the group's size.
    func choose(
        _ id: GroupID, replacing old: Placement, _ preference: ReplicaPlacer.Preference,
        with only: NodeID = .none, _ space: ReplicaPlacer.SpaceRequirement = .beyondReserve,
        avoiding avoided: [NodeID] = [], heir: NodeID? = nil, bytes: UInt64? = nil,
        in placer: ReplicaPlacer
    ) -> Result<Replacement, DatabaseError> {
        guard let group = cluster.groups[id] else {
            return .failure(DatabaseError(.refused, "there is no group \(id)"))
        }
        let bytes = bytes ?? cluster.bytesToCopy(of: id)
        var wish = ReplicaPlacer.Constraints(
            group: id, bytes: bytes, preference: preference,
            beside: group.record.placements.filter { $0.replica != old.replica }.map(\.node),
            hintStores: group.stored.others.filter { $0.replica != old.replica }.map(\.node),
            from: old.node, heir: heir ?? self.successor(of: old.node, avoiding: avoided),
            only: only,
            avoided: avoided, space: space)
        let (other, passed) = placer.best(for: wish)
        let skipped = passed.filter { $0.node == only || cluster.nodes[$0.node]?.wasWiped != true }
        var chosen = other
        if chosen == nil, only == .none || only == old.node, isVacant(old, in: group) {
            (wish.from, wish.only) = (.none, old.node)
            chosen = placer.best(for: wish).place
        }
        guard let placement = chosen else {
            let reasons = skipped.map { "\(cluster.name($0.node)): \($0.reason)" }
            return .failure(
                DatabaseError(
                    .refused,
                    (old == .nowhere
                        ? "no node can take a replica of group \(id)"
                        : "no node can take over group \(id) from \(cluster.name(old.node))")
                        + (reasons.isEmpty
                            ? ": every other node holds a replica of it; add a node"
                            : "; skipped " + reasons.joined(separator: ", "))
                        + (cluster.shards.isCounted(id)
                            ? "" : "; the size of the group is not known yet")))
        }
        return .success(
            Replacement(
                group: id, old: old, node: placement.node, disk: placement.disk,
                isSpare: cluster.nodes[placement.node]?.record.isSpare == true, bytes: bytes,
                freeBytes: placer.freeBytes(at: placement), skipped: skipped))
    }

    /// Returns whether the replica is missing or has failed although its node is up.
    private func isVacant(_ old: Placement, in group: GroupStatus) -> Bool {
        guard let node = cluster.nodes[old.node], node.isLive, node.hasReported,
            let index = group.placementIndex(replica: old.replica)
        else { return false }
        return group.reports[index].map { $0.state == .failed } ?? true
    }

    /// Returns the placement preference for the operation's new replica. Spares are preferred when replacing a node or
    /// a replica, but avoided for an added replica and for a replica that a drain or rebalance moves.
    func preference(of record: OperationRecord) -> ReplicaPlacer.Preference {
        switch record.kind {
        case .replaceNode: .standIn
        case .replaceReplica:
            cluster.operations[record.parent]?.record.kind == .drain
                || record.origin == RuleName.rebalance.rawValue ? .share : .standIn
        default: .share
        }
    }

    /// Returns whether the chosen node is a spare, or a former spare that has already taken over replicas of the
    /// old node.
    func isStandIn(_ plan: Replacement, avoiding avoided: [NodeID] = []) -> Bool {
        cluster.nodes[plan.node]?.record.isSpare == true
            || !plan.isAddition && plan.node == successor(of: plan.old.node, avoiding: avoided)
    }

    /// Returns the former spare that last took over a replica from `node`. Returns `.none` if there is no such spare,
    /// or if `node` has received a replacement replica since.
    private func successor(of node: NodeID, avoiding avoided: [NodeID] = []) -> NodeID {
        let last = cluster.operations.elements.last {
            guard $0.record.kind == .replaceReplica else { return false }
            guard $0.record.old.node == node else {
                return $0.record.new.node == node && $0.record.step == .done
            }
            return $0.record.wasSpare && $0.destination.map { !avoided.contains($0.node) } == true
        }
        guard let last, last.record.old.node == node else { return .none }
        return last.destination?.node ?? .none
    }

    // MARK: Words

    func describe(_ plan: Replacement) -> String {
        let node = (plan.isSpare ? "spare " : "") + cluster.name(plan.node)
        var text =
            (plan.isAddition
                ? "adds a replica on \(node) to group \(plan.group)"
                : plan.old.node == plan.node
                    ? "rebuilds the replica of group \(plan.group) on \(node)"
                    : "replaces \(cluster.name(plan.old.node)) by \(node) in group \(plan.group)")
            + ", \(quantity(plan.bytes)) to copy"
        if let free = plan.freeBytes { text += ", \(quantity(free)) free there" }
        if !plan.skipped.isEmpty {
            let skipped = plan.skipped.map { "\(cluster.name($0.node)): \($0.reason)" }
            text += "; skipped " + skipped.joined(separator: ", ")
        }
        // Only replicas that share a domain are worth a walk over all nodes.
        let kept = cluster.groups[plan.group]?.record.placements.map(\.node).filter {
            $0 != plan.old.node
        }
        let located = ((kept ?? []) + [plan.node]).compactMap { cluster.nodes[$0]?.location }
        let isShared = located.indices.contains {
            located[$0].overlap(with: Array(located[..<$0])) > 0
        }
        if isShared,
            let warning = FailureDomains(cluster.nodes).risks(after: [plan], in: cluster.groups)
                .warning
        {
            text += "; " + warning
        }
        return text
    }
}
