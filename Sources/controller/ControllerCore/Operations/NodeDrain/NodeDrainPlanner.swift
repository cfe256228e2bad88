import KVBase
import ShardCore

/// Checks that every replica of a node has somewhere to go, and starts a `NodeDrain` if so. The drain chooses each
/// replica's target again when it starts to move that replica.
struct NodeDrainPlanner<Cluster: NodeDrainCluster> {
    let cluster: Cluster
    let now: Instant

    func startDrain(of name: String) throws(DatabaseError) -> NewOperation {
        _ = try planDrain(of: name)
        let node = try cluster.nodes.find(name)
        return start(.drain, of: node, to: .none, node.groups)
    }

    func startReplacement(of name: String, with wanted: String?) throws(DatabaseError)
        -> NewOperation
    {
        let plans = try planReplacement(of: name, with: wanted)
        let target = wanted.flatMap(cluster.nodes.named)?.record.id ?? .none
        return start(.replaceNode, of: try cluster.nodes.find(name), to: target, plans.map(\.group))
    }

    private func start(
        _ kind: OperationRecord.Kind, of node: NodeStatus, to target: NodeID, _ groups: [GroupID]
    ) -> NewOperation {
        let record = OperationRecord(
            kind: kind, step: .moving,
            old: Placement(replica: .none, node: node.record.id, disk: 0),
            new: Placement(replica: .none, node: target, disk: 0))
        let list = groups.map { "\($0)" }.joined(separator: ", ")
        return NewOperation(
            change: OperationChange(record: record, held: node.record.id),
            description:
                "\(kind == .drain ? "drains" : "replaces") \(node.record.name): groups \(list)")
    }

    // MARK: Plans

    /// Returns what `replace NODE` would do to each group of the node, or throws why it is refused.
    func planReplacement(of name: String, with wanted: String?) throws(DatabaseError)
        -> [Replacement]
    {
        let node = try cluster.nodes.find(name)
        if let wanted {
            let spare = try cluster.nodes.find(wanted)
            guard spare.record.isSpare || spare.groups.isEmpty else {
                let free = cluster.nodes.elements.filter { $0.record.isSpare && $0.isLive }
                throw DatabaseError(
                    .refused,
                    "\(wanted) is in use: it holds \(plural(spare.groups.count, "replica")); "
                        + (free.isEmpty
                            ? "there is no live spare: start a node with spare = true"
                            : "live spares: "
                                + free.map(\.record.name).joined(separator: ", ")))
            }
        }
        try cluster.checkUnoccupied(node)
        guard !node.groups.isEmpty else {
            if let arrival = cluster.arrival(at: node) { throw arrival }
            throw DatabaseError(
                .refused,
                cluster.hasHintReplica(node.record.id)
                    ? "\(name) holds only hints, so there is nothing to replace; use: "
                        + Shell.kvctl("node drain", name)
                    : "\(name) holds no replica: there is nothing to replace")
        }
        // Groups without a majority are left for later, and do not delay the others.
        let able = node.groups.filter { id in
            cluster.groups[id].map { (try? cluster.checkMajority(of: $0)) != nil } ?? false
        }
        if able.isEmpty { try cluster.checkMajority(of: cluster.find(group: node.groups[0])) }
        var plans: [Replacement] = []
        var placer = cluster.placer(now: now)
        for group in able {
            let plan = try cluster.planReplacement(
                of: name, in: group, with: wanted, isNamed: true, after: plans.last, among: placer)
            try checkLeaves(plan)
            placer.reserve(plan.new, bytes: plan.bytes)
            plans.append(plan)
        }
        try checkOthersCanEnd(without: node)
        return plans
    }

    /// Throws if, without `node`, too few nodes would be left for the running drains to finish. Several drains may each
    /// be possible alone, but not together.
    private func checkOthersCanEnd(without node: NodeStatus) throws(DatabaseError) {
        func stays(_ one: NodeStatus) -> Bool {
            one.isLive && !one.isHeld && cluster.operations.emptying(one.record.id) == nil
        }
        // Replacing a lost node takes precedence over the other drains.
        guard stays(node) else { return }
        let id = node.record.id
        let left = cluster.nodes.elements.count { stays($0) && $0.weight > 0 && $0.record.id != id }
        for other in cluster.nodes.elements {
            guard let running = cluster.operations.emptying(other.record.id)?.record.id else {
                continue
            }
            for group in other.groups {
                // A node of weight 0 keeps the replicas that it has.
                let wanted =
                    cluster.groups[group]?.record.placements.count { placement in
                        cluster.nodes[placement.node]?.weight != 0 || placement.node == id
                            || cluster.operations.emptying(placement.node) != nil
                    } ?? 0
                guard wanted > left else { continue }
                throw DatabaseError(
                    .refused,
                    "operation \(running) moves the replicas of \(other.record.name), and without "
                        + "\(node.record.name) too few nodes are left for group \(group); add a "
                        + "node, or stop it with: kvctl ops cancel \(running)")
            }
        }
    }

    /// Throws if the plan rebuilds the replica on its old node, because that node is being emptied.
    private func checkLeaves(_ plan: Replacement) throws(DatabaseError) {
        guard plan.node == plan.old.node else { return }
        let name = cluster.name(plan.node)
        throw DatabaseError(
            .refused,
            "no other node can take over group \(plan.group) from \(name); to make a new replica "
                + "there: kvctl replace --group \(plan.group) --replica \(Shell.quote(name))")
    }

    /// Returns what `drain NODE` would do to each group of the node, or throws why it is refused.
    func planDrain(of name: String) throws(DatabaseError) -> [Replacement] {
        let node = try cluster.nodes.find(name)
        try cluster.checkUnoccupied(node)
        guard !node.groups.isEmpty || cluster.hasHintReplica(node.record.id) else {
            if let arrival = cluster.arrival(at: node) { throw arrival }
            throw DatabaseError(
                .refused,
                "\(name) holds no replica: there is nothing to drain; to keep replicas off it: "
                    + Shell.kvctl("node weight", name, "0") + "; to remove it once it is stopped: "
                    + Shell.kvctl("node remove", name)
            )
        }
        for group in node.groups {
            try cluster.checkFree(group)
            try cluster.checkMajority(of: cluster.find(group: group))
        }
        var plans: [Replacement] = []
        var placer = cluster.placer(now: now)
        for group in node.groups {
            guard let status = cluster.groups[group],
                let index = status.placementIndex(node: node.record.id)
            else { continue }
            let plan = try cluster.replacement(
                of: status.record.placements[index], in: group, .share, with: .none, .beyondReserve,
                among: placer
            ).get()
            try checkLeaves(plan)
            placer.reserve(plan.new, bytes: plan.bytes)
            plans.append(plan)
        }
        try checkOthersCanEnd(without: node)
        return plans
    }
}
