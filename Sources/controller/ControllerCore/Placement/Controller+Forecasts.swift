// What groups and nodes have now, and what they would have once a plan is carried out.

import KVBase
import ShardCore

extension Controller {
    /// Fills in the load of the plan's groups and their nodes, before and after. Load that is not
    /// known to move is assumed to stay.
    func forecast(_ plan: inout ShardPlan) {
        func group(_ id: GroupID) -> GroupForecast {
            GroupForecast(
                group: id, operations: loads.operations(of: id), bytes: shards.bytes(in: id),
                shards: shards.count(in: id))
        }
        let source = plan.work.source
        plan.groupsBefore = [group(source)]
        if plan.moves, plan.work.target != .none {
            plan.groupsBefore.append(group(plan.work.target))
        }
        var after = plan.groupsBefore
        if plan.kind == .split { after[0].shards += 1 }
        if plan.moves {
            if plan.work.target == .none { after.append(group(.none)) }
            let bytes = min(plan.bytes ?? 0, after[0].bytes)
            let operations = min(plan.operations ?? 0, after[0].operations)
            after[0].shards -= 1
            after[0].bytes -= bytes
            after[0].operations -= operations
            after[1].shards += 1
            after[1].bytes += bytes
            after[1].operations += operations
        }
        if plan.kind == .merge { after[after.count - 1].shards -= 1 }
        plan.groupsAfter = after
        forecastNodes(&plan)
    }

    private func forecastNodes(_ plan: inout ShardPlan) {
        let involved = plan.groupsAfter.flatMap { placements(of: $0.group, plan).map(\.node) }
        plan.nodesBefore = Set(involved).sorted().map { load(ofNode: $0) }
        plan.nodesAfter = plan.nodesBefore
        for after in plan.groupsAfter {
            let before = plan.groupsBefore.first { $0.group == after.group }
            let placements = placements(of: after.group, plan)
            let leader =
                groups[after.group]?.leader.node
                ?? (plan.choosesLeader
                    ? placements.first?.node : likelyLeader(on: placements.map(\.node)))
            for index in plan.nodesAfter.indices {
                let node = plan.nodesAfter[index].node
                guard placements.contains(where: { $0.node == node }) else { continue }
                plan.nodesAfter[index].bytes += after.bytes
                plan.nodesAfter[index].bytes -= before?.bytes ?? 0
                guard node == leader else { continue }
                plan.nodesAfter[index].operations += after.operations
                plan.nodesAfter[index].operations -= before?.operations ?? 0
            }
        }
    }

    private func placements(of group: GroupID, _ plan: ShardPlan) -> [Placement] {
        groups[group]?.record.placements ?? plan.formsOn
    }

    /// Returns the node's load, counting all groups that have a replica on it.
    public func load(ofNode id: NodeID) -> NodeForecast {
        let bytes = (nodes[id]?.groups ?? []).reduce(0) { $0 + shards.bytes(in: $1) }
        return NodeForecast(node: id, operations: rate(ofNode: id), bytes: bytes)
    }

    /// Requests per second of the groups that a node leads.
    func rate(ofNode id: NodeID) -> UInt64 {
        (nodes[id]?.groups ?? []).reduce(0) { total, group in
            groups[group]?.leader.node == id
                ? total + loads.operations(of: group) : total
        }
    }

    /// Predicts the first nominee: of the nodes with a complete replica, the one that leads the
    /// fewest groups. `chosen` lists the leaders predicted for the plan's other groups.
    public func likelyLeader(on places: [NodeID], after chosen: [NodeID] = []) -> NodeID? {
        func rank(_ node: NodeID) -> (Int, Int, NodeID) {
            (
                nodes[node]?.isInMaintenance == true ? 1 : 0,
                (nodes[node]?.expectedLeaders ?? 0) + chosen.count(where: { $0 == node }), node
            )
        }
        return places.min { rank($0) < rank($1) }
    }
}
