// Turns the planner's steps into plans, which pass the same checks as an operator's.

import BalanceCore
import KVBase
import ShardCore

extension ClusterView {
    /// Turns a step of the balancing planner into an executable plan, or throws if the step is not possible now.
    /// `target` overrides the step's destination for a shard. `known` is an existing `ReplicaPlacer` to reuse.
    func plan(_ step: GoalStep, to target: MoveTarget? = nil, among known: ReplicaPlacer? = nil)
        throws(DatabaseError) -> RebalanceStep
    {
        var reason = step.reason
        if let node = step.relieved {
            let isMember = groups[step.group]?.placementIndex(node: node.id) != nil
            reason =
                describe(node) + (isMember ? "" : ", and this step prepares to reduce its load")
        }
        let target = target ?? step.target
        var planned: ShardPlan
        switch step.action {
        case .transferLeader(let id, let node):
            guard let group = groups[id], let from = group.placementIndex(node: group.leader.node),
                let to = group.placementIndex(node: node), canTakeOver(to, in: group)
            else { throw DatabaseError(.refused, "\(name(node)) is not ready to lead group \(id)") }
            return .leader(
                id, from: group.record.placements[from], to: group.record.placements[to],
                reason: reason)
        case .moveReplica(let id, let from, let to):
            guard let old = groups[id]?.record.placements.first(where: { $0.node == from }) else {
                throw DatabaseError(.refused, "\(name(from)) holds no replica of group \(id)")
            }
            var placer = known ?? placer(now: now)
            let disks = step.goal == .space ? step.disks : space.disks(on: to, for: id, from: from)
            if !disks.isEmpty { placer.restrict(to, toDisks: disks) }
            return .replica(
                try replacement(of: old, in: id, .share, with: to, among: placer).get(),
                reason: reason)
        case .moveShard(let id, _):
            planned = try shardPlanner.plan(moveOf: id, to: target ?? .any, now: now)
        case .split(let id, let key), .splitAndMove(let id, let key, _, _):
            guard let table = shards[id].flatMap({ tables[$0.table] }) else {
                throw DatabaseError(.refused, "there is no shard \(id)")
            }
            var request = SplitRequest(
                table: table.name, shard: id, at: key.isEmpty ? nil : key, to: target)
            if step.goal == .space, table.partitioning == .range {
                request.at = shards.reports[id]?.middle
            }
            if case .splitAndMove(_, _, let side, _) = step.action {
                request.movesLower = side == .lower
            }
            planned = try shardPlanner.plan(split: request, now: now)
            if step.goal == .groupRate,
                let pattern = loads.shards[id]?.pattern(in: table.partitioning)
            {
                let part = pattern == .writesInOrder ? "newest keys" : "hot key"
                planned.grounds = "this separates the \(part) from other requests"
            }
        }
        guard [.cost, .space, .nodeBytes].contains(step.goal) else {
            return .shard(planned, reason: reason)
        }
        if let objection = keyspace.objection(to: planned.work) {
            throw DatabaseError(.refused, objection)
        }
        if step.goal == .space {
            planned.grounds = "the target's disks have room"
        } else if step.goal == .nodeBytes {
            planned.grounds = "the target's nodes hold less data"
        } else {
            planned.grounds =
                planned.moves
                ? describeShift(of: step) : "this step prepares a move and copies no data"
        }
        return .shard(planned, reason: reason)
    }

    /// Returns text that says what percentage of the relieved node's load the step moves. A request count alone would
    /// hide a few expensive requests, such as scripts.
    private func describeShift(of step: GoalStep) -> String {
        let whole = max(1, step.load.leader, step.relieved?.cost ?? 0)
        let requests = groupedDigits(UInt64(clamping: step.load.requests))
        return "this shifts about \(max(1, step.load.leader * 100 / whole)) % of the node's load"
            + (step.load.requests > 0 ? ", in \(requests) requests/s" : "")
    }

    /// Returns text such as `node-1 carries 290 % of its share of the load`.
    func describe(_ load: NodeLoad) -> String {
        "\(name(load.id)) carries \(load.imbalance / 10) % of its share of the load"
    }
}

extension GoalStep {
    /// Where the step moves a shard, or nil if it moves none.
    var target: MoveTarget? {
        switch action {
        case .moveShard(_, let destination), .splitAndMove(_, _, _, let destination):
            switch destination {
            case .group(let id): .found(id)
            case .newGroup(let members, let leader):
                .newOn(leader == .none ? [] : [leader] + members.filter { $0 != leader })
            }
        case .transferLeader, .moveReplica, .split: nil
        }
    }
}
