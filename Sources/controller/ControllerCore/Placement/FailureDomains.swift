import KVBase
import ShardCore

/// A zone or host, and the groups that would lose their quorum if it failed.
public struct DomainRisk: Hashable, Sendable {
    public var domain: FailureDomain
    /// Whether the cluster has nodes in enough domains for a safe layout, counting those that are down or drained.
    public var isAvoidable: Bool
    /// The groups at risk. `.none` stands for a group that is yet to be formed.
    public var groups: [GroupID]

    private static let namedMax = 8

    /// The groups as text, such as `groups 1, 2`.
    public var groupList: String {
        guard groups != [.none] else { return "the new group" }
        return (groups.count == 1 ? "group " : "groups ")
            + groups.prefix(Self.namedMax).map { "\($0)" }.joined(separator: ", ")
            + (groups.count > Self.namedMax ? " and \(groups.count - Self.namedMax) more" : "")
    }
}

/// Finds the zones and hosts whose loss would cost a group its quorum. Building it visits every node; no query does.
public struct FailureDomains: Sendable {
    public typealias Layout = (group: GroupID, nodes: [NodeID])

    /// The nodes grouped by zone, or by host. A node whose zone or host is unknown forms a part by itself.
    private struct Partition: Sendable {
        var parts: [(domain: FailureDomain?, nodes: Int)] = []
        /// Maps each node to its index in `parts`. Its iteration order is never used.
        var indices: [NodeID: Int] = [:]

        init(_ members: [(node: NodeID, domain: FailureDomain?)]) {
            var known: [FailureDomain: Int] = [:]
            for (node, domain) in members {
                let index = domain.flatMap { known[$0] } ?? parts.count
                if index == parts.count { parts.append((domain, 0)) }
                if let domain { known[domain] = index }
                parts[index].nodes += 1
                indices[node] = index
            }
        }

        /// Returns the domains whose loss would leave a group on `nodes` without a quorum. There are none in
        /// a cluster within one domain, or for a group that tolerates no failure anyway.
        func criticalDomains(of nodes: [NodeID]) -> [(domain: FailureDomain, isAvoidable: Bool)] {
            let tolerated = (nodes.count - 1) / 2
            guard parts.count > 1, tolerated > 0 else { return [] }
            let own = nodes.compactMap { indices[$0] }
            return own.enumerated().compactMap { position, index in
                guard own.count(where: { $0 == index }) > tolerated,
                    own.firstIndex(of: index) == position, let domain = parts[index].domain
                else { return nil }
                let safeReplicas = parts.prefix(nodes.count).reduce(0) {
                    $0 + min($1.nodes, tolerated)
                }
                return (domain, safeReplicas >= nodes.count)
            }
        }
    }

    private let zones: Partition
    private let hosts: Partition

    init(locations: [(node: NodeID, location: Location)]) {
        zones = Partition(locations.map { ($0.node, $0.location.domain(.zone)) })
        hosts = Partition(locations.map { ($0.node, $0.location.domain(.host)) })
    }

    public init(_ nodes: Nodes) {
        self.init(
            locations: nodes.elements.filter { $0.replicas > 0 || !$0.wasWiped }.map {
                ($0.record.id, $0.location)
            })
    }

    /// Returns a number for the node's zone or host, starting at 1. Nodes that share the domain get the same number,
    /// and an unknown node gets 0.
    func id(of kind: FailureDomain.Kind, at node: NodeID) -> Int {
        guard let zone = zones.indices[node], let host = hosts.indices[node] else { return 0 }
        if kind == .host { return host + 1 }
        // As in `Location.overlap`, or balancing could undo what repair has separated.
        return zones.parts[zone].domain == nil ? zones.parts.count + host + 1 : zone + 1
    }

    /// Returns the zones, and then the hosts, whose loss would leave some of these groups without a quorum if the
    /// groups were placed on the nodes in `layouts`.
    public func risks(of layouts: [Layout]) -> [DomainRisk] {
        var risks: [DomainRisk] = []
        // For look-up only.
        var positions: [DomainRisk: Int] = [:]
        for partition in [zones, hosts] {
            for (group, nodes) in layouts {
                for (domain, isAvoidable) in partition.criticalDomains(of: nodes) {
                    let key = DomainRisk(domain: domain, isAvoidable: isAvoidable, groups: [])
                    let position = positions[key] ?? risks.count
                    if position == risks.count { risks.append(key) }
                    positions[key] = position
                    risks[position].groups.append(group)
                }
            }
        }
        return risks
    }

    public func risks(in groups: Groups) -> [DomainRisk] {
        risks(of: groups.elements.map { ($0.record.id, $0.record.placements.map(\.node)) })
    }

    /// Returns the zones and hosts whose loss would leave a group that `plans` change without a quorum, once all the
    /// plans are carried out.
    public func risks(after plans: [Replacement], in groups: Groups) -> [DomainRisk] {
        var layouts = SortedRecords<GroupID, Layout>()
        for plan in plans {
            let before =
                layouts[plan.group]?.nodes ?? groups[plan.group]?.record.placements.map(\.node)
            let kept = (before ?? []).filter { $0 != plan.old.node }
            layouts.set((plan.group, kept + [plan.node]), for: plan.group)
        }
        return risks(of: Array(layouts.elements))
    }
}

extension [DomainRisk] {
    /// The warning for a plan with these risks, or nil if there are none.
    public var warning: String? {
        guard !isEmpty else { return nil }
        let named = prefix(3).map { "losing \($0.domain.description) would stop \($0.groupList)" }
        return "one failure domain will hold a majority of the replicas: "
            + named.joined(separator: "; ")
            + (count > named.count ? "; and \(count - named.count) more" : "") + " (RK036)"
    }
}
