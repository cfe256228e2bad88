import ControllerCore
import ShardCore

/// How well a group serves its shards; raw values index `ControllerMetrics.shardHealths` and
/// `groupHealths`.
public enum GroupHealth: Int {
    case healthy = 0
    case underReplicated = 1
    case unavailable = 2

    public var name: String {
        switch self {
        case .healthy: "healthy"
        case .underReplicated: "under_replicated"
        case .unavailable: "unavailable"
        }
    }
}

extension GroupStatus {
    /// Returns whether enough of the group's nodes are live to elect a leader.
    public func hasLiveMajority(in controller: Controller) -> Bool {
        let live = record.placements.count { controller.nodes[$0.node]?.isLive == true }
        return live > record.placements.count / 2
    }

    /// Returns whether two replicas share a zone although one of the live `zones` holds none.
    public func isMisplaced(in controller: Controller, zones: Set<String>) -> Bool {
        guard zones.count > 1 else { return false }
        let own = record.placements.compactMap { controller.nodes[$0.node]?.record.zone }
        let distinct = Set(own)
        return distinct.count < own.count && !zones.isSubset(of: distinct)
    }

    public func health(in controller: Controller) -> GroupHealth {
        guard controller.records.serves(self), controller.records.canBeRead(self) else {
            return .unavailable
        }
        guard lacking == 0 else { return .underReplicated }
        for (index, placement) in record.placements.enumerated() {
            guard controller.nodes.isLive(placement.node),
                reports[index]?.state == .active, controller.records.isUpToDate(placement.replica)
            else { return .underReplicated }
        }
        return .healthy
    }
}
