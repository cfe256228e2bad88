import AdminAPI
import ClusterReports
import ControllerCore
import KVBase
import ShardCore

/// A call that starts an operation, and whose plan can be saved and applied later.
protocol PlacementRequest: PlannableRequest where Response == StartedView, Plan == PlanDocument {
    func operation(in views: ClusterViews) throws(DatabaseError) -> OperationRequest
}

extension API.Replace: PlacementRequest {
    func operation(in views: ClusterViews) -> OperationRequest {
        .replace(node: node, group: group.map { GroupID($0) }, with: with, isNamed: chosen != true)
    }
}

extension API.AddReplica: PlacementRequest {
    func operation(in views: ClusterViews) -> OperationRequest {
        .addReplica(GroupID(group), on: node, isNamed: chosen != true)
    }
}

extension API.RecoverGroup: PlacementRequest {
    func operation(in views: ClusterViews) -> OperationRequest {
        .revive(GroupID(group), from: node)
    }
}

extension API.Drain: PlacementRequest {
    func operation(in views: ClusterViews) -> OperationRequest {
        .drain(node: node)
    }
}

extension API.Rebalance: PlacementRequest {
    func operation(in views: ClusterViews) -> OperationRequest {
        .rebalance
    }
}

extension API.TransferLeader: PlacementRequest {
    func operation(in views: ClusterViews) -> OperationRequest {
        .transfer(GroupID(group), node: node)
    }
}

extension API.Move: PlacementRequest {
    func operation(in views: ClusterViews) throws(DatabaseError) -> OperationRequest {
        .move(ShardID(shard), to: try moveTarget(to, chosen: chosen), forcesCopy: copy == true)
    }
}

extension API.SwapTables: PlacementRequest {
    func operation(in views: ClusterViews) -> OperationRequest {
        .swapTables(table, with)
    }
}

extension API.AlterTables: PlacementRequest {
    func operation(in views: ClusterViews) throws(DatabaseError) -> OperationRequest {
        var request = AlterationRequest(tables: names, replicas: replicas)
        if let engine { request.engine = try EngineKind(argument: engine) }
        return .alterTables(request)
    }
}

extension API.Merge: PlacementRequest {
    func operation(in views: ClusterViews) -> OperationRequest {
        .merge(ShardID(shard), forcesCopy: copy == true)
    }
}

extension API.Split: PlacementRequest {
    func operation(in views: ClusterViews) throws(DatabaseError) -> OperationRequest {
        let table = try views.findTable(table)
        var split = SplitRequest(table: table.name, shard: shard.map { ShardID($0) })
        if let at { split.at = try KeyText.cut(at, of: table.partitioning) }
        split.to = to == "none" ? nil : try moveTarget(to, chosen: chosen)
        split.forcesCopy = copy == true
        return .split(split)
    }
}

private func moveTarget(_ text: String?, chosen: Bool?) throws(DatabaseError) -> MoveTarget {
    switch text ?? "any" {
    case "any": return .any
    case "new": return .new
    case let text:
        guard let number = UInt32(text), number > 0 else {
            throw DatabaseError(
                .invalidRequest, "the argument 'to' must be a group ID or new, not '\(text)'")
        }
        return chosen == true ? .found(GroupID(number)) : .group(GroupID(number))
    }
}
