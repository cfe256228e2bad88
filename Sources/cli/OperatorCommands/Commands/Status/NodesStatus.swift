import HealthCore
import KVBase
import OperatorClient
import ShardCore

/// Builds a `status` response from the nodes' own records, for use without a controller.
struct NodesStatus {
    private let census: NodeCensus
    private let verdict: String
    /// Why the status does not come from a controller.
    private let reason: String

    /// Returns nil if no node has responded.
    init?(_ census: NodeCensus, _ verdict: String, reason: String) {
        guard !census.inventories.isEmpty else { return nil }
        (self.census, self.verdict, self.reason) = (census, verdict, reason)
    }

    func reply() throws(Failure) -> APIReply<StatusView> {
        try failing(APIReply(json))
    }

    private var json: JSONValue {
        let groups = self.groups
        var findings = [reason + "; queried the nodes directly"]
        findings += nodes.filter { inventory(of: $0.id) == nil }.map {
            "\($0.name) does not respond"
        }
        findings += groups.filter { $0["leader"] == .null && $0["leaderless"] != true }.map {
            "group \($0["id"].text) has no leader"
        }
        return [
            "health": .string(HealthState.unknown.name),
            "verdict": .string(verdict), "findings": .texts(findings),
            "cluster": .string(hex(newest.cluster)),
            "revision": .unsigned(newest.mapRevision.rawValue),
            "controllers": [], "routers": [],
            "nodes": .array(nodes.map(describe)), "groups": .array(groups),
            "tables": .count(newest.tables.count),
        ]
    }

    /// The report of the responding node whose cluster map has the highest revision.
    private var newest: NodeInventory {
        census.inventories.max { $0.mapRevision < $1.mapRevision }!
    }

    private var nodes: [Node] { newest.nodes.sorted { $0.id < $1.id } }

    private func inventory(of node: NodeID) -> NodeInventory? {
        census.inventories.first { $0.node.id == node }
    }

    private func describe(_ node: Node) -> JSONValue {
        let inventory = inventory(of: node.id)
        let state = inventory == nil ? "unreachable" : node.isSpare ? "spare" : "up"
        return [
            "name": .string(node.name), "id": .count(node.id.rawValue),
            "state": .string(state), "zone": .string(node.zone),
            "rpc": .string(node.rpcAddress), "admin": .string(node.adminAddress),
            "replicas": Self.count(inventory?.replicas.count),
            "leaders": Self.count(inventory?.replicas.count { $0.isServing }),
        ]
    }

    private static func count(_ count: Int?) -> JSONValue {
        count.map { .count($0) } ?? .null
    }

    /// The status JSON of each group that has a replica on a responding node. A group is described by its leader's
    /// report or, if it has no leader, by the report of the replica with the highest applied index.
    private var groups: [JSONValue] {
        let replicas = census.inventories.flatMap { inventory in
            inventory.replicas.map { (node: inventory.node, report: $0) }
        }
        return Set(replicas.map(\.report.group)).sorted().map { group in
            let members = replicas.filter { $0.report.group == group }
            if members.contains(where: \.report.isLeaderless) {
                return Self.leaderless(group, members)
            }
            let leader = members.filter(\.report.isServing).max {
                $0.report.term < $1.report.term
            }
            let (_, view) = leader ?? members.max { $0.report.applied < $1.report.applied }!
            let voters = view.voters.map { voter -> JSONValue in
                let present = members.contains { $0.report.replica == voter.replica }
                let name = nodes.first { $0.id == voter.node }?.name
                return [
                    "node": .string(name ?? "node \(voter.node)"),
                    "replica": .count(voter.replica.rawValue),
                    "state": present ? "active" : "unreachable",
                ]
            }
            return [
                "id": .count(group.rawValue), "engine": .string("\(view.engine)"),
                "state": leader == nil ? "unavailable" : "active",
                "term": .unsigned(view.term.rawValue),
                "leader": leader.map { .string($0.node.name) } ?? .null,
                "replicas": .array(voters),
            ]
        }
    }
    /// Returns the status JSON of a group of quorum tables. Its replicas do not know each other, so only the `members`
    /// on responding nodes are listed.
    private static func leaderless(
        _ group: GroupID, _ members: [(node: Node, report: ReplicaInventory)]
    ) -> JSONValue {
        [
            "id": .count(group.rawValue),
            "engine": .string("\(members[0].report.engine)"),
            "state": "active", "term": 0, "leader": .null, "leaderless": true,
            "replicas": .array(
                members.map { node, inventory in
                    [
                        "node": .string(node.name),
                        "replica": .count(inventory.replica.rawValue), "role": "owner",
                        "state": "active",
                    ]
                }),
        ]
    }
}
