/// Decides whether a cluster keeps serving while some daemons restart.
///
/// The controller makes a similar check when a node enters maintenance, but cannot replace this one. It judges
/// one node at the present time, whereas a plan asks about several nodes and assumes that
/// impaired ones have recovered.
public enum Tolerance {
    public enum Obstacle: Equatable, Sendable, CustomStringConvertible {
        case noActiveController
        case controllerQuorum(left: Int, members: Int)
        case groupQuorum(group: UInt32, left: Int, needed: Int, unavailable: [String])
        case noLeader(group: UInt32)
        case lastRouter

        public var description: String {
            switch self {
            case .noActiveController: "no controller is active"
            case .controllerQuorum(let left, let members):
                "only \(left) of \(members) controllers would remain"
            case .groupQuorum(let group, let left, let needed, let unavailable):
                "group \(group) would keep \(left) of the \(needed) replicas that it needs"
                    + (unavailable.isEmpty ? "" : " (\(unavailable.joined(separator: ", ")))")
            case .noLeader(let group): "group \(group) has no leader"
            case .lastRouter: "no other router is connected"
            }
        }
    }

    /// The most metadata log entries by which a standby controller may lag and still count as healthy.
    static let controllerLagMax: UInt64 = 16

    /// Returns why `targets` cannot stop together, or nil if they can. `recovering` daemons count as healthy.
    ///
    /// A cluster's only router may restart, because its socket queues connections. A controller may restart in a
    /// cluster with fewer than three, because nodes and routers serve without controllers.
    public static func obstacle(
        toStopping targets: [RolloutTarget], in cluster: ClusterFacts?, routerCount: Int,
        recovering: [RolloutTarget] = []
    ) -> Obstacle? {
        guard let cluster else { return .noActiveController }
        func names(_ list: [RolloutTarget], _ role: DaemonRole) -> Set<String> {
            Set(list.filter { $0.role == role }.map(\.name))
        }
        let routers = names(targets, .router)
        if routerCount > 1, !routers.isDisjoint(with: cluster.routers),
            names(recovering, .router).union(cluster.routers).isSubset(of: routers)
        {
            return .lastRouter
        }
        return controllers(names(targets, .controller), names(recovering, .controller), cluster)
            ?? groups(names(targets, .node), names(recovering, .node), cluster)
    }

    private static func controllers(
        _ stopping: Set<String>, _ recovering: Set<String>, _ cluster: ClusterFacts
    ) -> Obstacle? {
        let members = cluster.controllers.filter(\.isMember)
        guard members.contains(where: { stopping.contains($0.name) && $0.isReachable }) else {
            return nil
        }
        let left = members.count {
            !stopping.contains($0.name)
                && (recovering.contains($0.name) || $0.isReachable && $0.lag <= controllerLagMax)
        }
        return left >= min(members.count / 2 + 1, members.count - 1)
            ? nil : .controllerQuorum(left: left, members: members.count)
    }

    private static func groups(
        _ stopping: Set<String>, _ recovering: Set<String>, _ cluster: ClusterFacts
    ) -> Obstacle? {
        let inMaintenance = Set(cluster.nodes.filter(\.isInMaintenance).map(\.name))
        // A stopping replica counts even if it is reported as unreachable, because all are after a controller failover.
        for group in cluster.groups
        where group.voters.contains(where: { stopping.contains($0.node) && $0.state != .failed }) {
            let others = group.voters.filter { !stopping.contains($0.node) }
            let unavailable = others.compactMap { replica -> String? in
                if recovering.contains(replica.node) { return nil }
                if inMaintenance.contains(replica.node) { return "\(replica.node): in maintenance" }
                return replica.state == .active ? nil : "\(replica.node): \(replica.state)"
            }
            let left = others.count - unavailable.count
            if left < group.quorum {
                return .groupQuorum(
                    group: group.id, left: left, needed: group.quorum, unavailable: unavailable)
            }
            if group.leader == nil, !group.isLeaderless, recovering.isEmpty {
                return .noLeader(group: group.id)
            }
        }
        return nil
    }
}
