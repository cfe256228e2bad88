// The plans of dry runs, and the cluster state on which each is based.

import AdminAPI
import ControllerCore
import KVBase
import ShardCore

extension ClusterViews {
    /// Returns the dry-run plan of a request, or throws the error with which it would be refused. It changes nothing.
    ///
    /// - Precondition: The request is of a kind that supports dry runs.
    public func plan(_ request: OperationRequest) throws(DatabaseError) -> PlanDocument {
        switch request {
        case .replace(let node, let group?, let with, let isNamed):
            let plan = try controller.records.replicaPlanner.planReplacement(
                of: node, in: group, with: with, isNamed: isNamed, now: now)
            let call = API.Replace(
                node: node, group: group.rawValue, with: nodeName(plan.node),
                chosen: with != nil && isNamed ? nil : true)
            return document(
                call, [plan],
                "replaces the replica of group \(group) on \(node) by one on "
                    + nodeName(plan.node))
        case .replace(let node, nil, let with, _):
            let plans = try controller.records.planReplacements(of: node, with: with, now: now)
            let call = API.Replace(node: node, with: with)
            return document(
                call, plans,
                "replaces \(node) in \(count(plans.count, "group"))")
        case .addReplica(let group, let node, let isNamed):
            let plan = try controller.records.replicaPlanner.planAddition(
                to: group, on: node, isNamed: isNamed, now: now)
            let call = API.AddReplica(
                group: group.rawValue, node: nodeName(plan.node),
                chosen: node != nil && isNamed ? nil : true)
            let known = controller.groups[group]
            return document(
                call, [plan],
                "adds a replica on \(nodeName(plan.node)) to group \(group), which has "
                    + "\(known?.record.placements.count ?? 0) of \(known?.wanted ?? 0)")
        case .revive(let group, let node)
        where controller.groups[group]?.record.isRaftGroup == false:
            return document(try controller.records.planOwnerLoss(of: group, from: node, now: now))
        case .revive(let group, let node):
            return document(
                try controller.records.planQuorumRecovery(of: group, from: node, now: now))
        case .drain(let node):
            let plans = try controller.records.planDrain(of: node, now: now)
            let call = API.Drain(node: node)
            return document(
                call, plans,
                "moves the replicas of \(count(plans.count, "group")) off \(node) and places no new ones on it"
            )
        case .transfer(let group, let node):
            return try planTransfer(of: group, to: node)
        case .rebalance:
            return document(try controller.records.rebalancePlanner.planRebalance(now: now))
        case .split(let split):
            return document(
                try controller.records.shardPlanner.plan(split: split, now: now), to: split.to)
        case .move(let shard, let target, let forcesCopy):
            let plan = try controller.records.shardPlanner.plan(
                moveOf: shard, to: target, forcesCopy: forcesCopy, now: now)
            return document(plan, to: target)
        case .merge(let shard, let forcesCopy):
            let plan = try controller.records.shardPlanner.plan(
                mergeOf: shard, forcesCopy: forcesCopy, now: now)
            return document(plan, to: nil)
        case .swapTables(let name, let other):
            return document(try SwapPlan(name, with: other, in: controller.records))
        case .alterTables(let wanted):
            return document(try AlterationPlan(wanted, in: controller.records, now: now))
        default: preconditionFailure("internal error: cannot plan \(request)")
        }
    }

    /// Returns the current state of the shards and groups that a plan's `basis` names.
    public func current(_ basis: PlanBasis) -> PlanBasis {
        let shards = basis.shards.compactMap { controller.shards[ShardID($0.id)] }
        let groups = basis.groups.compactMap { group in
            controller.groups[GroupID(group.id)].map {
                (status: $0, hasLeader: group.leader != nil)
            }
        }
        return PlanBasis(
            cluster: hex(controller.cluster), shards: shards.compactMap(state),
            groups: groups.map { state($0.status, withLeader: $0.hasLeader) })
    }

    // MARK: Tables

    private func document(_ plan: SwapPlan) -> PlanDocument {
        let (first, second) = (plan.swap.first, plan.swap.second)
        let shards = [first, second].map { table in plan.shards.filter { $0.table == table.id } }
        let sizes = plan.recordCounts.map {
            $0.map { "about " + count(Int(clamping: $0), "record") } ?? "not counted yet"
        }
        let groups = shards.map { Set($0.map(\.group)) }
        return PlanDocument(
            request: API.SwapTables(table: first.name, with: second.name),
            // One shard identifies each table, so the plan cannot be applied twice.
            basis: PlanBasis(
                cluster: hex(controller.cluster),
                shards: shards.compactMap(\.first).compactMap(state)),
            madeAt: wallClock,
            summary: "exchanges the names of tables \(first.name) and \(second.name)",
            warning: first.quorum == nil && groups[0].count == 1 && groups[0] != groups[1]
                ? "\(first.name) will be in other groups, and a transaction cannot span groups"
                : nil,
            steps: [
                "requests to both tables wait in the routers",
                "table \(second.id) (\(sizes[1])) becomes \(first.name), and "
                    + "table \(first.id) (\(sizes[0])) becomes \(second.name)",
                "the requests continue by name; permissions and quotas stay with the names",
            ], pause: "one write in each group of the tables, and one to the metadata", bytes: 0,
            seconds: 0)
    }

    // MARK: Replicas

    private func document(
        _ call: some PlannableRequest, _ plans: [Replacement],
        _ summary: String
    ) -> PlanDocument {
        var basis = PlanBasis(cluster: hex(controller.cluster))
        var steps: [String] = []
        var isLeader = false
        var heirs: [NodeID] = []
        var nodes = SortedRecords<NodeID, ForecastView>()
        func concern(_ node: NodeID) {
            guard nodes[node] == nil else { return }
            let figures = self.figures(of: node)
            nodes.set(
                ForecastView(node: nodeName(node), before: figures, after: figures), for: node)
        }
        for plan in plans {
            guard let group = controller.groups[plan.group] else { continue }
            basis.groups.append(state(group, withLeader: false))
            basis.places.append(
                PlanBasis.Place(
                    group: plan.group.rawValue, node: nodeName(plan.node), disk: plan.disk))
            steps.append(
                "group \(plan.group): a new replica on \(nodeName(plan.node)) catches up, then "
                    + (plan.isAddition
                        ? "becomes a voter"
                        : "takes the place of the one on \(nodeName(plan.old.node))"))
            for node in plan.isAddition ? [plan.node] : [plan.old.node, plan.node] { concern(node) }
            nodes.update(plan.node) { $0.after.bytes.value? += plan.bytes }
            nodes.update(plan.old.node) { $0.after.bytes.reduce(by: plan.bytes) }
            if group.leader.node == plan.old.node {
                isLeader = true
                let load = controller.loads.operations(of: plan.group)
                nodes.update(plan.old.node) { $0.after.operations.reduce(by: load) }
                let next = group.record.placements.map(\.node).filter { $0 != plan.old.node }
                if let heir = controller.records.likelyLeader(on: next + [plan.node], after: heirs)
                {
                    heirs.append(heir)
                    concern(heir)
                    nodes.update(heir) { $0.after.operations.value? += load }
                }
            }
        }
        if plans.contains(where: { !$0.isAddition }) {
            steps.append("the old replicas are deleted")
        }
        let bytes = plans.reduce(0) { $0 + $1.bytes }
        return PlanDocument(
            request: call, basis: basis,
            madeAt: wallClock, summary: summary,
            warning: domains.risks(after: plans, in: controller.groups).warning, steps: steps,
            pause: isLeader
                ? "about 10 ms, while the leader hands over to another of the group's nodes"
                : "none",
            bytes: bytes, seconds: controller.records.secondsToCopy(replicas: plans),
            replacements: replacements(plans),
            nodes: Array(nodes.elements))
    }

    private func replacements(_ plans: [Replacement]) -> [ReplacementView] {
        plans.map { plan in
            ReplacementView(
                group: plan.group.rawValue,
                from: plan.isAddition ? nil : nodeName(plan.old.node), to: nodeName(plan.node),
                disk: plan.disk, bytes: plan.bytes, freeBytes: plan.freeBytes,
                skipped: plan.skipped.map {
                    SkippedView(node: nodeName($0.node), reason: $0.reason)
                })
        }
    }

    private func planTransfer(
        of id: GroupID, to node: String
    ) throws(DatabaseError) -> PlanDocument {
        let (leader, next) = try controller.records.planTransfer(of: id, to: node)
        let call = API.TransferLeader(group: id.rawValue, node: node)
        let basis = basis(of: id, withLeader: true)
        let load = controller.loads.operations(of: id)
        var nodes = [leader.node, next.node].map { node in
            let figures = figures(of: node)
            return ForecastView(node: nodeName(node), before: figures, after: figures)
        }
        if leader.node != next.node {
            nodes[0].after.operations.reduce(by: load)
            nodes[1].after.operations.value? += load
        }
        var document = PlanDocument(
            request: call, basis: basis,
            madeAt: wallClock,
            summary: "moves the leader of group \(id) from \(nodeName(leader.node)) to \(node)",
            steps: ["\(nodeName(leader.node)) transfers leadership once \(node) has caught up"],
            pause: "about 10 ms", bytes: 0, seconds: 0, nodes: nodes)
        document.warning = controller.nodes[next.node]?.leadershipWarning(disk: next.disk)
        return document
    }

    private func document(_ plan: QuorumRecoveryPlan) -> PlanDocument {
        let call = API.RecoverGroup(group: plan.group.rawValue, node: nodeName(plan.chosen.node))
        let basis = basis(of: plan.group, withLeader: true)
        let lost = nodeNames(
            plan.replicas.filter { !$0.isLeft && !$0.isLacking }.map(\.member.node))
        let lacking = nodeNames(plan.replicas.filter(\.isLacking).map(\.member.node))
        let entries = plan.replicas.map { replica in
            let state = replica.isLeft ? "left" : replica.isLacking ? "writes missing" : "lost"
            return "\(nodeName(replica.member.node)) (\(state)): "
                + (replica.lastIndex.map { "entry \($0)" } ?? "not known")
        }
        let loss =
            plan.lostEntries > 0
            ? "\(plan.lostEntries) known entries, and any later ones"
            : lacking.isEmpty
                ? "no known entries, but possibly unreported ones"
                : "an unknown amount; writes are missing on \(lacking)"
        return PlanDocument(
            request: call, basis: basis,
            madeAt: wallClock,
            summary:
                "recovers group \(plan.group) from its replica on \(nodeName(plan.chosen.node))",
            grounds: "the logs end at " + entries.joined(separator: ", "),
            steps: (lost.isEmpty ? [] : [Self.caution(lost)]) + [
                "the group loses the writes that "
                    + (lost.isEmpty ? "this replica lacks" : "only \(lost) had") + ": \(loss)",
                "shards that were created, split, merged or moved in the lost entries "
                    + "continue from the newest copy in any group, or empty if there is none",
                "a lost replica that returns is deleted, or kept and shown by doctor when it has "
                    + "writes that the group lacks",
                "repair adds replicas until the group reaches its replication factor",
            ], pause: "none: no node serves the group", bytes: 0, seconds: 0)
    }

    private func document(_ plan: OwnerLoss) -> PlanDocument {
        let call = API.RecoverGroup(group: plan.group.rawValue)
        let basis = basis(of: plan.group, withLeader: false)
        let lost = nodeNames(plan.lost.map(\.node))
        return PlanDocument(
            request: call, basis: basis,
            madeAt: wallClock,
            summary:
                "recovers group \(plan.group) from its replicas on \(nodeNames(plan.left.map(\.node)))",
            grounds: "\(lost) \(plan.lost.count == 1 ? "is" : "are") lost",
            steps: [
                Self.caution(lost),
                plan.tables.isEmpty
                    ? "no acknowledged write is lost: each has a surviving replica"
                    : "writes that only \(lost) had are lost in the tables "
                        + plan.tables.map(\.name).joined(separator: ", "),
                "a lost replica that returns is kept and shown by doctor, as it may have writes that the "
                    + "group lacks",
                "repair adds replicas until the group reaches its replication factor",
            ], pause: "none: reads and writes of the group fail until then", bytes: 0, seconds: 0)
    }

    private static func caution(_ lost: String) -> String {
        "make sure that \(lost) are stopped: a partitioned node may keep serving the group, and "
            + "the writes that it accepts will be lost"
    }

    // MARK: Records

    private func basis(of id: GroupID, withLeader: Bool) -> PlanBasis {
        PlanBasis(
            cluster: hex(controller.cluster),
            groups: controller.groups[id].map { [state($0, withLeader: withLeader)] } ?? [])
    }

    /// Returns the size of a node's replicas, and the request rate of the groups that it leads.
    private func figures(of node: NodeID) -> ForecastView.Figures {
        let load = controller.records.load(ofNode: node)
        return ForecastView.Figures(
            operations: Nullable(load.operations), bytes: Nullable(load.bytes))
    }

    func state(_ shard: Shard) -> PlanBasis.ShardState? {
        guard let table = controller.tables[shard.table] else { return nil }
        return PlanBasis.ShardState(
            id: shard.id.rawValue, table: table.name,
            start: KeyText.bound(shard.range.start, of: table.partitioning),
            end: shard.range.end.map { KeyText.bound($0, of: table.partitioning) },
            group: shard.group.rawValue, epoch: shard.epoch.rawValue, state: "\(shard.state)")
    }

    func state(_ group: GroupStatus, withLeader: Bool) -> PlanBasis.GroupState {
        PlanBasis.GroupState(
            id: group.record.id.rawValue,
            nodes: group.record.placements.map { nodeName($0.node) }.sorted(),
            leader: withLeader && group.hasLeader ? nodeName(group.leader.node) : nil)
    }

    public func count(_ count: Int, _ noun: String) -> String {
        "\(count) \(noun)\(count == 1 ? "" : "s")"
    }
}

extension Nullable<UInt64> {
    /// Subtracts `amount` from a known value, and stops at zero.
    fileprivate mutating func reduce(by amount: UInt64) {
        value = value.map { $0 - min(amount, $0) }
    }
}
