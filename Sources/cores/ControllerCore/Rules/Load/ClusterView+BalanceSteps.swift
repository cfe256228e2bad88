// Turns the balancer's steps into plans, which pass the same checks as an operator's.

import BalanceCore
import KVBase
import ShardCore

extension ClusterView {
    /// The steps that balance the load as last reported. Moving averages would lag behind the steps already taken.
    func requestedBalanceSteps(_ limits: RebalanceLimits) -> [BalanceStep] {
        // An operator who turns `split.hot` off wants neither splits nor new groups.
        let scope = min(CopyScope(self), mode(of: .hotShard) == .off ? .wholeShards : .everything)
        let input = BalanceInput(self, scope: scope, requested: limits)
        let snapshot = input.snapshot
        var balancer = Balancer(firstCheckID: 0)
        _ = balancer.evaluate(snapshot, shards: input, now: now)
        return balancer.preview(snapshot, shards: input, now: now)
    }

    /// `target` says where a shard goes, if not to the step's destination.
    func plan(_ step: BalanceStep, to target: MoveTarget? = nil) throws(DatabaseError)
        -> RebalanceStep
    {
        let isMember = groups[step.group]?.placementIndex(node: step.node.id) != nil
        let reason =
            describe(step.node) + (isMember ? "" : ", and this step prepares to reduce its load")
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
            return .replica(
                try replacement(of: old, in: id, .share, with: to, among: places(now: now)).get(),
                reason: reason)
        case .moveShard(let id, _): planned = try plan(moveOf: id, to: target ?? .any, now: now)
        case .split(let id, let key), .splitAndMove(let id, let key, _, _):
            guard let table = shards[id].flatMap({ tables[$0.table] }) else {
                throw DatabaseError(.refused, "there is no shard \(id)")
            }
            var request = SplitRequest(table: table.name, shard: id, at: key, to: target)
            if case .splitAndMove(_, _, let side, _) = step.action {
                request.movesLower = side == .lower
            }
            planned = try plan(split: request, now: now)
        }
        if let objection = balancingKeyspace.objection(to: planned.work) {
            throw DatabaseError(.refused, objection)
        }
        planned.grounds =
            planned.moves
            ? "this shifts about \(Controller.counted(UInt64(clamping: step.load.requests))) requests/s"
            : "this step prepares a move and copies no data"
        return .shard(planned, reason: reason)
    }

    /// `node-1 carries 290 % of its share of the load`.
    func describe(_ load: NodeLoad) -> String {
        "\(name(load.id)) carries \(load.imbalance / 10) % of its share of the load"
    }
}

extension BalanceStep {
    /// Nil if no shard moves.
    var target: MoveTarget? {
        switch action {
        case .moveShard(_, let destination), .splitAndMove(_, _, _, let destination):
            switch destination {
            case .group(let id): .found(id)
            case .newGroup(let members, let leader):
                .newOn([leader] + members.filter { $0 != leader })
            }
        case .transferLeader, .moveReplica, .split: nil
        }
    }
}
