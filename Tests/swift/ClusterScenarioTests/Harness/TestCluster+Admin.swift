// What an operator sees and does, through the admin API.

import AdminAPI
import ClusterSimulator
import ControllerCore
import KVBase
import Testing

/// The nodes of a group, sorted by name.
struct Members {
    let group: UInt32
    let leader: String
    let all: [String]

    var followers: [String] { all.filter { $0 != leader } }
}

extension TestCluster {
    @discardableResult func admin<Request: APIRequest>(_ request: Request) throws
        -> Request.Response
    {
        try simulation.admin(request)
    }

    func plan<Request: PlannableRequest>(_ request: Request) throws -> Request.Plan {
        var result: Result<Request.Plan, DatabaseError>?
        simulation.adminConnection.plan(request) { result = $0 }
        try wait("the plan") { result != nil }
        return try #require(result).get()
    }

    func set(_ name: String, _ value: String) throws {
        try admin(API.SetSetting(name: name, value: value))
    }

    /// With a `step`, returns as soon as the operation or a child of it has committed that step.
    func begin(_ request: some APIRequest, until step: OperationRecord.Step? = nil) throws
        -> TrackedOperation
    {
        try TrackedOperation(request, in: self, until: step)
    }

    @discardableResult func complete(_ request: some APIRequest) throws -> TrackedOperation {
        let operation = try begin(request)
        try operation.waitForEnd()
        return operation
    }

    func shards(of table: String = "t") throws -> [ShardView] {
        try admin(API.ListShards(table: table)).shards.sorted { $0.start < $1.start }
    }

    /// The sorted nodes of each group.
    func placement() throws -> [UInt32: [String]] {
        try Dictionary(
            uniqueKeysWithValues: groups().map { ($0.id, $0.replicas.map(\.node).sorted()) })
    }

    /// A group with the same engine.
    func otherGroup(than id: UInt32) throws -> UInt32 {
        let groups = try groups()
        let engine = groups.first { $0.id == id }?.engine
        return try #require(groups.first { $0.id != id && $0.engine == engine }).id
    }

    /// Of the group with the table's first shard.
    func members(of table: String = "t") throws -> Members {
        try members(ofGroup: shards(of: table)[0].group)
    }

    /// Waits until the controller reports the actual leader.
    func members(ofGroup id: UInt32) throws -> Members {
        var members: Members?
        try poll("a leader of group \(id)") {
            guard let group = try groups().first(where: { $0.id == id }),
                let leader = group.leader.value
            else { return false }
            members = Members(group: id, leader: leader, all: group.replicas.map(\.node).sorted())
            return leader == simulation.leader(of: GroupID(id))?.name
        }
        return try #require(members)
    }

    func makeLeader(_ node: String, of table: String = "t") throws {
        let before = try members(of: table)
        if before.leader != node {
            try complete(API.TransferLeader(group: before.group, node: node))
        }
        try #require(members(of: table).leader == node)
    }

    /// Waits until every replica has its leader's whole log. Clients must be idle.
    func waitUntilReplicated() throws {
        // Reports lag by a heartbeat.
        try run(for: .milliseconds(300))
        try poll("replicas without lag", every: .milliseconds(150)) {
            try groups().allSatisfy {
                $0.leader.value != nil
                    && $0.replicas.allSatisfy { $0.state == "active" && $0.lag == 0 }
            }
        }
    }

    func waitUntilHealthy() throws {
        try poll("a healthy cluster", every: .milliseconds(500)) {
            try admin(API.Status()).verdict == "healthy"
        }
    }

    private func groups() throws -> [GroupView] { try admin(API.ListGroups()).groups }
}
