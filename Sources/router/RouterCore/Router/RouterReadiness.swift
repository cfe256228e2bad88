import KVBase
import ShardCore

/// Decides for `KV.READY` and `/readyz` whether a router reaches enough of the cluster, from a snapshot of its
/// connections.
public struct RouterReadiness {
    /// The router's connection to one node.
    public struct Link {
        let isOpen: Bool
        let silence: Nanoseconds

        /// Describes a connection to a node. `silence` is the time since the node last answered a ping.
        public init(isOpen: Bool, silence: Nanoseconds) {
            self.isOpen = isOpen
            self.silence = silence
        }
    }

    /// Why requests for a group cannot be served.
    public enum Problem: Equatable, CustomStringConvertible {
        case noQuorum(GroupID, reached: Int, of: Int)
        case noLeader(GroupID)
        case leaderDisconnected(GroupID, name: String)
        case leaderSilent(GroupID, name: String)
        case inMinority(GroupID)

        public var description: String {
            switch self {
            case .noQuorum(let group, let reached, let count):
                "only \(reached) of \(count) nodes of group \(group) (quorum tables) respond"
            case .noLeader(let group): "group \(group) has no leader"
            case .leaderDisconnected(let group, let name):
                "no connection to \(name), which leads group \(group)"
            case .leaderSilent(let group, let name):
                "no answer from \(name), which leads group \(group)"
            case .inMinority(let group):
                "most nodes of group \(group) do not answer, and no active controller is reachable"
            }
        }
    }

    /// The longest time that a node may go without answering a ping before it counts as unreachable.
    public static let silenceMax = Nanoseconds.seconds(1)

    private let map: ClusterMap
    /// The connections by node. The dictionary is never iterated.
    private let links: [NodeID: Link]
    private let reachesActiveController: Bool

    public init(map: ClusterMap, links: [NodeID: Link], reachesActiveController: Bool) {
        self.map = map
        self.links = links
        self.reachesActiveController = reachesActiveController
    }

    /// The reason why clients should use another router; nil if there is none. There is a reason if this router has no
    /// map, or gets answers from fewer than half of the nodes that lead groups. One failed node, or a group without a
    /// leader, affects all routers alike and is no reason.
    public var reasonToAvoid: String? {
        guard map.revision != .none else { return "no cluster map yet" }
        var (leaders, served): (Set<NodeID>, Set<NodeID>) = ([], [])
        for group in map.groups.elements {
            guard let leader = leader(of: group) else { continue }
            leaders.insert(leader)
            // A node whose connection broke just now may have led everything, and is being replaced.
            if answers(leader), !isInMinority(of: group) { served.insert(leader) }
        }
        guard 2 * served.count < leaders.count else { return nil }
        return
            "\(leaders.count - served.count) of \(leaders.count) nodes that lead groups do not answer"
    }

    /// The reasons why groups cannot be served, at most one for each.
    public var problems: [Problem] { map.groups.elements.compactMap(problem) }

    private func problem(of group: Group) -> Problem? {
        guard group.isRaftGroup else {
            let reached = group.placements.count { isOpen($0.node) && answers($0.node) }
            return 2 * reached > group.placements.count
                ? nil : .noQuorum(group.id, reached: reached, of: group.placements.count)
        }
        guard let leader = leader(of: group) else { return .noLeader(group.id) }
        let name = map.nodes[leader]?.name ?? "\(leader)"
        guard isOpen(leader) else { return .leaderDisconnected(group.id, name: name) }
        guard answers(leader) else { return .leaderSilent(group.id, name: name) }
        return isInMinority(of: group) ? .inMinority(group.id) : nil
    }

    /// Returns whether the router seems to be on the minority side of a network partition: it reaches no active
    /// controller, and at most half of the group's nodes answer. A deposed leader may still respond there.
    private func isInMinority(of group: Group) -> Bool {
        !reachesActiveController
            && 2 * group.placements.count { answers($0.node) } <= group.placements.count
    }

    private func leader(of group: Group) -> NodeID? {
        map.leader(of: group.id).flatMap { $0.node == NodeID.none ? nil : $0.node }
    }

    private func isOpen(_ node: NodeID) -> Bool { links[node]?.isOpen ?? false }

    private func answers(_ node: NodeID) -> Bool {
        links[node].map { $0.silence <= Self.silenceMax } ?? false
    }
}
